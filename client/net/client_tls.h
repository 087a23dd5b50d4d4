/* The client's end of TLS 1.2 and 1.3. The caller does the socket I/O, so OpenSSL neither blocks
 * nor raises SIGPIPE. */
#ifndef CLIENT_NET_CLIENT_TLS_H_
#define CLIENT_NET_CLIENT_TLS_H_

#include "fsm/base/buf.h"

struct client_tls;
struct client_tls_session;

/* False once OpenSSL has cleaned itself up, as it does at exit if the application has started it.
 * No context or session can be created from then on. */
bool client_tls_is_available(void);

/* Trusts only the certificates in the PEM string `trusted`, or the system's CAs if that is absent.
 * Returns NULL if `trusted` has no certificate. Sessions may outlive the result. */
struct client_tls *client_tls_create(struct slice trusted);
void client_tls_destroy(struct client_tls *tls);

/* Starts a session with a server that must prove `name`, a host name or an IP address. Returns NULL
 * if it is neither, or if OpenSSL is not available. The first call of client_tls_receive(), with no
 * bytes, begins the handshake. */
struct client_tls_session *client_tls_connect(struct client_tls *tls, const char *name);
void client_tls_session_destroy(struct client_tls_session *session);

/* True once the handshake is over. */
bool client_tls_ready(const struct client_tls_session *session);

struct client_tls_failure {
    const char *why; /* a static string */
    bool untrusted;  /* the server's certificate was refused, which a retry will not change */
};

/* Processes bytes from the server. Appends the decrypted data to `out_plain`, and any bytes to send
 * back to `out`. Returns false if the session has ended. */
[[nodiscard]] bool client_tls_receive(struct client_tls_session *session, struct slice bytes,
                                      struct buf *out_plain, struct buf *out,
                                      struct client_tls_failure *out_failure);

/* Encrypts `plain`, which is not empty, and appends it to `out`. Returns false on failure. */
[[nodiscard]] bool client_tls_send(struct client_tls_session *session, struct slice plain,
                                   struct buf *out);

#endif
