/* Who sent a request. A front end keeps one of these for each connection, or for each HTTP request.
 * It holds credentials and no rights, so it stays correct when the access policy changes. */
#ifndef NODE_API_CALLER_H_
#define NODE_API_CALLER_H_

#include "client/protocol/methods.h"
#include "node/why/caller_process.h"

#define CALLER_HASH_LEN    32u
#define CALLER_ADDRESS_LEN 48u

struct caller {
    enum caller_kind kind;
    uint32_t uid; /* with `gid`, the peer credentials of a client of the local API's socket */
    uint32_t gid;

    /* True if the client has presented a token. Only that token's principal counts from then on,
     * and nothing is allowed once the token is revoked. */
    bool has_token;
    uint8_t token_hash[CALLER_HASH_LEN];

    /* The client's IP address without a port, or "uid N" on a unix socket. It is logged, and wrong
     * secrets are counted by it. */
    char address[CALLER_ADDRESS_LEN];

    struct caller_process process;
};

/* Initializes a caller without credentials, for the client on the socket `fd`. */
void caller_init(struct caller *caller, enum caller_kind kind, int fd);

/* Sets the address and the process of a client of a unix socket. The kernel gives the pid that the
 * client has in the node's own PID namespace, so `pid_namespace` is the node's, or 0 if unknown. */
void caller_set_local(struct caller *caller, uint32_t uid, int32_t pid, uint64_t pid_namespace);

/* Stores what a client says about its process. A pid that is known already stays, with its host. */
void caller_set_process(struct caller *caller, struct slice host, uint32_t pid,
                        uint64_t pid_namespace, struct slice program);

#endif
