/* How clients reach a development cluster: the addresses of its client ports, and the token file
 * for clients on other hosts. An address is IP:PORT with an IPv4 address. */
#ifndef CLIENT_CLI_COMMANDS_DEV_CLIENTS_H_
#define CLIENT_CLI_COMMANDS_DEV_CLIENTS_H_

#include "client/cli/cli.h"

/* Returns true if `ip` is one IPv4 address of this machine, on which a node can listen. */
bool dev_ip_is_local(const char *ip);

/* Returns true if `address` is a port of `ip`. */
bool dev_address_is_on(const char *address, const char *ip);

/* Returns true if `address` is a TCP port of `ip` that can be bound. */
bool dev_address_is_free(const char *address, const char *ip);

/* Gives the principal `dev` the role `take` in all namespaces, and writes a token for it to `path`.
 * Does nothing if that file exists. Retries until `until_ns` while the cluster is unavailable, and
 * prints an error if it fails. */
enum exit_code dev_token_make(struct cli *cli, struct tenure_client *client, const char *path,
                              uint64_t until_ns);

#endif
