/* Who may see a page that shows keys and owners. Decides from two headers, and does nothing else.
 *
 * The Host header stops DNS rebinding: a foreign page that makes its own name resolve to this node
 * reaches it, but under that name. IP addresses and `localhost` can't be rebound, so they always
 * pass. The password is that of HTTP Basic authentication (RFC 7617), with any user name. */
#ifndef NODE_API_HTTP_GUARD_H_
#define NODE_API_HTTP_GUARD_H_

#include "node/config/password.h"

struct http_guard {
    struct password password; /* zeroed: none */
    bool is_loopback;         /* the server listens on this machine only */
    const char *hosts;        /* borrowed; further names, separated by commas */
};

enum guard_verdict {
    GUARD_VERDICT_ALLOWED,
    GUARD_VERDICT_FOREIGN_HOST,
    GUARD_VERDICT_NO_PASSWORD_SET, /* beyond loopback, where one is required */
    GUARD_VERDICT_WRONG_PASSWORD,  /* or none was given */
};

/* The values of the headers Host and Authorization; empty where one is absent. */
enum guard_verdict guard_validate(const struct http_guard *guard, struct slice host,
                                  struct slice authorization);

#endif
