/* Access control for the HTTP routes that show keys and owners. It decides from the Host and
 * Authorization headers alone, and has no side effects.
 *
 * The Host header stops DNS rebinding: a foreign page that makes its own name resolve to this node
 * reaches it, but under that name. IP addresses and `localhost` can't be rebound, so they always
 * pass. The password is that of HTTP Basic authentication (RFC 7617), with any user name. */
#ifndef NODE_API_HTTP_GUARD_H_
#define NODE_API_HTTP_GUARD_H_

#include "node/config/password.h"

struct http_guard {
    struct password password; /* zeroed if no password is configured */
    bool is_loopback;         /* the server listens on this machine only */
    bool admits_all_users;    /* the local API is open to every user of this machine */
    bool allows_plaintext;    /* access tokens may cross the network without TLS */
    const char *hosts;        /* borrowed; allowed host names besides localhost, comma-separated */
};

enum guard_verdict {
    GUARD_VERDICT_ALLOWED,
    GUARD_VERDICT_FOREIGN_HOST,
    GUARD_VERDICT_NO_PASSWORD_SET, /* the server needs a password but has none */
    GUARD_VERDICT_EXPOSED_TOKEN,  /* an access token came in plaintext; page_login.c decides that */
    GUARD_VERDICT_WRONG_PASSWORD, /* the request's password is wrong or missing */
};

#define GUARD_USER_LEN_MAX 256u

/* The name and secret of HTTP Basic authentication. The slices point into `bytes`. */
struct guard_basic {
    struct slice name;
    struct slice secret;
    uint8_t bytes[GUARD_USER_LEN_MAX + 1 + PASSWORD_LEN_MAX];
};

/* Decodes the value of an Authorization header. Name and secret are empty if it is of another kind,
 * or malformed. */
void guard_read_basic(struct slice authorization, struct guard_basic *out_basic);

/* Decides whether a request may see a protected page. `host` and `authorization` are the values of
 * its Host and Authorization headers, empty if a header is absent. */
enum guard_verdict guard_validate(const struct http_guard *guard, struct slice host,
                                  struct slice authorization);

/* Returns true if a browser made the request for a page of another site, or for one that has
 * rebound its name to this node. Only browsers send Origin or Sec-Fetch-Site, and a page cannot
 * forge them. The arguments are the values of the three headers, empty if a header is absent. */
bool guard_is_other_site(const struct http_guard *guard, struct slice host, struct slice origin,
                         struct slice fetch_site);

#endif
