/* TLS 1.2 and 1.3 for a port of clients, with a certificate that the operator provides: bytes in,
 * bytes out. Clients show no certificate. Links between nodes have their own rules (session.h). */
#ifndef NODE_NET_TLS_SERVER_TLS_H_
#define NODE_NET_TLS_SERVER_TLS_H_

#include "fsm/base/buf.h"

#define SERVER_TLS_WHY_LEN 320u

struct server_tls;
struct server_tls_session;

/* Reads a chain of certificates and its key, both PEM, and blocks meanwhile. The paths are
 * borrowed. NULL with a sentence. */
struct server_tls *server_tls_create(const char *certificate_path, const char *key_path,
                                     char out_why[SERVER_TLS_WHY_LEN]);
void server_tls_destroy(struct server_tls *tls);

enum server_tls_renewal {
    SERVER_TLS_RENEWAL_NONE,   /* the files are as they were last time */
    SERVER_TLS_RENEWAL_DONE,   /* new sessions get the new certificate */
    SERVER_TLS_RENEWAL_FAILED, /* they get the old one; see out_why */
};

/* Reads the files again if one of them has changed. */
enum server_tls_renewal server_tls_renew(struct server_tls *tls, char out_why[SERVER_TLS_WHY_LEN]);

struct server_tls_session *server_tls_accept(struct server_tls *tls);
void server_tls_session_destroy(struct server_tls_session *session);

/* True once the handshake is over. */
bool server_tls_ready(const struct server_tls_session *session);

/* Takes the client's bytes: what it said is appended to `out_plain`, what it must be answered to
 * `out`. False: the session is over, with a static reason or, after an orderly end, NULL. */
NODISCARD bool server_tls_receive(struct server_tls_session *session, struct slice bytes,
                                  struct buf *out_plain, struct buf *out, const char **out_why);

/* Seals bytes for the client, and with `last` the word that no more follow. False: it is over. */
NODISCARD bool server_tls_send(struct server_tls_session *session, struct slice plain, bool last,
                               struct buf *out);

#endif
