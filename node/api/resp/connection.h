/* The Redis commands that concern the connection or the server, and no key: what clients send when
 * they connect. Each function takes the arguments after the command's name, whose number commands.c
 * has checked, and writes the reply to caller->writer. This module does no I/O. */
#ifndef NODE_API_RESP_CONNECTION_H_
#define NODE_API_RESP_CONNECTION_H_

#include "node/api/resp/commands.h"

void resp_hello(struct resp_caller *caller, const struct slice *args, uint32_t count);
void resp_auth(struct resp_caller *caller, const struct slice *args, uint32_t count);
void resp_select(struct resp_caller *caller, const struct slice *args, uint32_t count);
void resp_ping(struct resp_caller *caller, const struct slice *args, uint32_t count);
void resp_quit(struct resp_caller *caller, const struct slice *args, uint32_t count);
void resp_client(struct resp_caller *caller, const struct slice *args, uint32_t count);
void resp_config_get(struct resp_caller *caller, const struct slice *args, uint32_t count);
void resp_cluster(struct resp_caller *caller, const struct slice *args, uint32_t count);
void resp_wait(struct resp_caller *caller, const struct slice *args, uint32_t count);
void resp_info(struct resp_caller *caller, const struct slice *args, uint32_t count);
void resp_role(struct resp_caller *caller, const struct slice *args, uint32_t count);

#endif
