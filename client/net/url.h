/* Parses the URL that stands in for a socket's path (docs/protocol.md, 3.2). It does no I/O.
 *
 *     tenure://a,b:7000,[::1]?token_file=PATH[&ca_file=PATH]
 *     tenure:///run/tenure/api.sock?token_file=PATH */
#ifndef CLIENT_NET_URL_H_
#define CLIENT_NET_URL_H_

#include <stdint.h>

#define URL_NODES_MAX      16u
#define URL_PORT_DEFAULT   7422u
#define URL_HOST_LEN_MAX   254u
#define URL_SOCKET_LEN_MAX 107u
#define URL_PATH_LEN_MAX   4095u

struct url_node {
    char host[URL_HOST_LEN_MAX + 1]; /* a name, or an IP address without brackets */
    uint16_t port;
};

struct url {
    struct url_node nodes[URL_NODES_MAX];
    unsigned node_count;                 /* 0 if the URL names a unix socket */
    char socket[URL_SOCKET_LEN_MAX + 1]; /* empty if the URL names nodes */
    char token_file[URL_PATH_LEN_MAX + 1];
    char ca_file[URL_PATH_LEN_MAX + 1]; /* empty if there is none */
};

/* Returns true if the caller must parse `text` as a URL, and false if it is a socket's path. Text
 * that starts with SCHEME:// is a URL. So is text that contains an access token ("tenure_" and 64
 * hex digits), because an error about a socket's path would print that secret. Such text is still a
 * path if it has a `/` and no `?`: a socket named after a SHA-256 can look like a token. */
bool url_is_meant(const char *text);

/* Returns NULL, or the rule that `text` breaks, a static string that repeats nothing of it. */
const char *url_parse(const char *text, struct url *out_url);

#endif
