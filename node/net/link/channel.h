/* A connection between two nodes, sealed by TLS (tls/session.h) or in clear: conn.h with that in
 * between, for the links.
 *
 * What is sent before the other end has proved who it is waits for that. All that a turn has sent
 * is sealed at once, in channel_flush(). What is received is given on as soon as it can be read,
 * and kept where the owner leaves it over; of a stranger nothing is given on, but for one that
 * showed no certificate and asks for one: its channel_peer_id() is 0.
 *
 * The callbacks are those of conn.h. Positions count the bytes on the wire. What is left over
 * counts for the pool, but a full one does not stop a member from sending more: the owner bounds
 * messages. A session that failed ends with STATUS_DENIED, STATUS_MALFORMED or STATUS_INCOMPATIBLE
 * (the other end speaks in clear), and channel_why() says why; but for the last, the other end has
 * been told. */
#ifndef NODE_NET_LINK_CHANNEL_H_
#define NODE_NET_LINK_CHANNEL_H_

#include "node/net/tls/session.h"
#include "node/os/conn.h"

struct channel;

/* `tls` NULL: in clear. `dialled`: by this end. */
struct channel *channel_create(struct conn_pool *pool, struct tls *tls, bool dialled,
                               const struct conn_callbacks *callbacks, void *ctx);

/* Before channel_start(): let the other end speak in clear as well, as its first byte says. */
void channel_allow_clear(struct channel *channel);

/* As tls_session_use_secret(), before channel_start(), and tls_session_proves_secret(). */
void channel_use_secret(struct channel *channel, const struct tls_secret *secret);
bool channel_proves_secret(const struct channel *channel);

/* As tls_session_claim(), tls_session_claimed() and tls_session_met_other_cluster(). In plaintext
 * the first does nothing and the others are false. */
void channel_claim(struct channel *channel, const uint8_t cluster_id[CLUSTER_ID_LEN]);
bool channel_claimed(const struct channel *channel, uint8_t out_cluster_id[CLUSTER_ID_LEN]);
bool channel_met_other_cluster(const struct channel *channel);

/* Whether what comes over it was sealed; known with the first bytes. */
bool channel_uses_tls(const struct channel *channel);

/* For uv_accept, uv_tcp_connect and options of the socket. */
struct uv_stream_s *channel_stream(struct channel *channel);

/* The connection is made: greet, and read. May call on_written and on_end, as channel_flush() may.
 */
void channel_start(struct channel *channel);

/* Copies. Never refuses: the owner bounds channel_output_len. */
void channel_send(struct channel *channel, struct slice bytes);
void channel_flush(struct channel *channel);

/* Bytes that the kernel has not taken. */
size_t channel_output_len(const struct channel *channel);

/* True while a leftover is being written; channel_flush does nothing until it is out. */
bool channel_writing(const struct channel *channel);

/* The node that the other end has proved to be, also when the session has failed since; 0: in
 * clear, or it has no certificate. */
uint64_t channel_peer_id(const struct channel *channel);

/* "" while nothing is wrong. */
const char *channel_why(const struct channel *channel);

/* After STATUS_INCOMPATIBLE: speak in clear from now on, to tell the other end why not.
 * on_end may come once more. */
void channel_unseal(struct channel *channel);

/* Any number of times. */
void channel_close(struct channel *channel);

#endif
