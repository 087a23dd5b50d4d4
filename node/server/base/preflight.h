/* Read-only checks of a node's files and paths. A node runs them before its first write, and for
 * --check-config. These calls block. */
#ifndef NODE_SERVER_BASE_PREFLIGHT_H_
#define NODE_SERVER_BASE_PREFLIGHT_H_

#include "node/config/config.h"
#include "node/log/log.h"

/* Returns 0 if this process can write to the directory or create it, else an errno value. */
int preflight_directory_error(const char *dir);

/* Looks in the data directory for a file of another user that this process cannot read and write,
 * as a start by root leaves. If there is one, returns true and writes advice that names the file,
 * both users and the cure. */
bool preflight_find_foreign_file(const char *dir, char out_advice[LOG_VALUE_LEN_MAX]);

/* Returns true if the data directory has no identity file and no Raft log, which means that its
 * node has never been in a cluster. */
bool preflight_is_new(const char *dir);

/* Returns true if a running node holds the lock of the data directory. */
bool preflight_is_locked(const char *dir);

/* Returns false, and logs why, if the paths of the data directory and the sockets cannot all be
 * created. Logs a warning for each address to listen on that the host does not have yet. */
bool preflight_check_config(const struct config *config, struct log *log);

#define PREFLIGHT_ADDRESSES_MAX 4u

struct preflight_option {
    const char *name;
    const char *value; /* borrowed from the configuration */
};

/* Lists the options that name an IP address to listen on which the host lacks now, and returns
 * their number. */
unsigned preflight_missing_addresses(const struct config *config,
                                     struct preflight_option out_missing[PREFLIGHT_ADDRESSES_MAX]);

#endif
