/* A connection between two nodes, over TLS (tls/session.h) or in plaintext. It wraps conn.h for the
 * links.
 *
 * Output is held back until the other end is authenticated. All output of a loop turn is encrypted
 * at once, in channel_flush(). Input is passed to the owner as soon as it is decrypted, and what
 * the owner does not consume is kept. Nothing from an unauthenticated peer is passed on, except
 * from a joining node, which presents no certificate and asks for one: its channel_peer_id() is 0.
 *
 * The callbacks are those of conn.h. Positions count the bytes on the wire. Unconsumed input counts
 * towards the pool's limit, but a full pool does not stop a member from sending more: the owner
 * bounds the size of messages. A failed TLS session ends with STATUS_DENIED, STATUS_MALFORMED or
 * STATUS_INCOMPATIBLE (the other end uses plaintext), and channel_why() gives the reason. In the
 * first two cases the other end has been notified. */
#ifndef NODE_NET_LINK_CHANNEL_H_
#define NODE_NET_LINK_CHANNEL_H_

#include "node/net/tls/session.h"
#include "node/os/conn.h"

struct channel;

/* Limits the time that the TLS handshakes of many channels take in one turn of the event loop.
 * Without it, a leader that many nodes dial at once misses its heartbeats. The owner initializes
 * `waiting`, and zeroes `spent_ns` after each turn. */
struct channel_pacer {
    uint64_t spent_ns;
    struct list waiting; /* channels whose handshake is deferred, oldest first */
};

/* Continues the deferred handshakes that fit this turn, at least one. Calls their callbacks. */
void channel_pacer_resume(struct channel_pacer *pacer);

/* Makes the channel's handshake share the time of `pacer`, which is borrowed. */
void channel_pace(struct channel *channel, struct channel_pacer *pacer);

/* Creates a channel that uses `tls`, or plaintext if that is NULL. `dialled` is true if this node
 * opens the connection. */
struct channel *channel_create(struct conn_pool *pool, struct tls *tls, bool dialled,
                               const struct conn_callbacks *callbacks, void *ctx);

/* Lets a TLS channel fall back to plaintext if the first byte received is not TLS. Call before
 * channel_start(). */
void channel_allow_plaintext(struct channel *channel);

/* Enables authentication by a shared secret; see tls_session_use_secret(). Call before
 * channel_start(). */
void channel_use_secret(struct channel *channel, const struct tls_secret *secret);

/* Returns true if the other end has proved that it knows the shared secret. */
bool channel_proves_secret(const struct channel *channel);

/* Makes the TLS handshake notify the dialled node that the cluster `cluster_id` expects a member at
 * its address. Does nothing in plaintext. */
void channel_claim(struct channel *channel, const uint8_t cluster_id[CLUSTER_ID_LEN]);

/* Returns true, and the cluster's id, if the dialling node announced in its TLS handshake that its
 * cluster expects a member at this address. Returns false in plaintext. */
bool channel_claimed(const struct channel *channel, uint8_t out_cluster_id[CLUSTER_ID_LEN]);

/* See tls_session_is_of_client(). Returns false in plaintext. */
bool channel_is_of_client(const struct channel *channel);

/* Returns true if the TLS handshake failed because the other end's certificate names another
 * cluster. Returns false in plaintext. */
bool channel_met_other_cluster(const struct channel *channel);

/* Returns true if the channel uses TLS. After channel_allow_plaintext() the result is final only
 * once the first bytes have arrived. */
bool channel_uses_tls(const struct channel *channel);

/* Returns the libuv stream, for uv_accept(), uv_tcp_connect() and socket options. */
struct uv_stream_s *channel_stream(struct channel *channel);

/* Starts reading from the connected socket; the dialling end also begins the TLS handshake. May
 * call on_written and on_end, as channel_flush() may. */
void channel_start(struct channel *channel);

/* Queues a copy of the bytes for channel_flush(). Never refuses, so the owner must keep
 * channel_output_len() bounded. */
void channel_send(struct channel *channel, struct slice bytes);
void channel_flush(struct channel *channel);

/* Returns the number of queued bytes that the kernel has not accepted yet. */
size_t channel_output_len(const struct channel *channel);

/* Returns true while output that the kernel did not accept at once is still being written. During
 * that time channel_flush() does nothing. */
bool channel_writing(const struct channel *channel);

/* Returns the node id in the other end's verified certificate, even if the session has failed
 * since. Returns 0 in plaintext, or if the other end has no certificate. */
uint64_t channel_peer_id(const struct channel *channel);

/* See tls_session_is_trusted(). Returns true in plaintext. */
bool channel_is_trusted(const struct channel *channel, const struct tls *tls);

/* Returns the reason why the TLS session failed, or "" if it has not failed. */
const char *channel_why(const struct channel *channel);

/* Switches to plaintext after the TLS session failed because the other end does not speak TLS
 * (STATUS_INCOMPATIBLE), so that the owner can send a refusal that the other end can read. on_end
 * may be called once more. */
void channel_use_plaintext(struct channel *channel);

/* Closes the connection; the channel frees itself and then calls on_closed. May be called more than
 * once before that. */
void channel_close(struct channel *channel);

#endif
