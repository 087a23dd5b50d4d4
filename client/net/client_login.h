/* What a client logs in with, as read from the files that its URL names: the token, and the
 * certificates that it trusts. A login never changes, and threads share it by reference. */
#ifndef CLIENT_NET_CLIENT_LOGIN_H_
#define CLIENT_NET_CLIENT_LOGIN_H_

#include <stdatomic.h>

#include "client/net/client_tls.h"
#include "client/net/token_file.h"
#include "client/net/url.h"

#define CLIENT_LOGIN_WHY_LEN 256u

struct client_login {
    _Atomic unsigned references;
    uint64_t files_hash; /* a hash of both files' contents */
    uint8_t token[TOKEN_FILE_TOKEN_LEN];
    struct client_tls *tls; /* NULL for a unix socket */
    bool trusts_root;       /* true if `tls` trusts the cluster's root, and not a CA */
};

/* Reads the files, and returns a reference to their login. That is `known`, which may be NULL, if
 * they have not changed, or cannot be used at the moment, as while they are being replaced. Returns
 * NULL, with the reason in `out_why`, if they cannot be used and `known` is NULL. */
struct client_login *client_login_read(const struct url *url, struct client_login *known,
                                       char out_why[CLIENT_LOGIN_WHY_LEN]);

/* Take and drop a reference. Both accept NULL. */
struct client_login *client_login_share(struct client_login *login);
void client_login_drop(struct client_login *login);

/* Returns the name that the certificate of the node at `host` must have. */
const char *client_login_server_name(const struct client_login *login, const char *host);

#endif
