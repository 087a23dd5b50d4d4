/* What can be known of a node's files without opening or changing them. A node asks before its
 * first write, and for --check-config. These calls block. */
#ifndef NODE_SERVER_PREFLIGHT_H_
#define NODE_SERVER_PREFLIGHT_H_

#include <stdbool.h>

#include "node/config/config.h"
#include "node/os/log.h"

/* 0 if this process can write to the directory, or can create it; else an errno value. */
int preflight_directory_error(const char *dir);

/* True if it has no identity and no log: its node has never been in a cluster. */
bool preflight_is_new(const char *dir);

/* True if a running node has locked it. */
bool preflight_is_locked(const char *dir);

/* True if the path itself is a socket, whoever owns it. */
bool preflight_is_socket(const char *path);

/* Returns false, and logs why, if the paths of the data directory and the sockets cannot all be
 * created. Logs a warning for each address to listen on that the host does not have yet. */
bool preflight_check_config(const struct config *config, struct log *log);

#endif
