/* TLS 1.3 over any stream: bytes in, bytes out, and who is at the other end.
 *
 * No socket and no thread: the owner hands over what it has read, and writes what comes out. Both
 * ends show a certificate of their cluster (certificate.h); only a node that has none yet, and asks
 * for one, dials without. It knows the authority by its fingerprint alone, from its join token.
 *
 * The end that dials is through before the other one has judged its certificate: a connection is to
 * be believed when the first bytes in clear have come over it. Whoever is refused gets an alert
 * that says why: write what came out, then close.
 *
 * Two nodes that share a secret need no certificates: each proves that it has it, as an external
 * pre-shared key with a key exchange (RFC 8446, section 2.2). The secret itself never travels.
 *
 * Strangers are cheap: a first message of more than TLS_HANDSHAKE_LEN_MAX bytes, more than
 * TLS_UNAUTHENTICATED_LEN_MAX bytes before it is known who sends them, a key that is costly to read
 * (key_screen.h), and any attempt to agree on keys again end the session. */
#ifndef NODE_NET_TLS_SESSION_H_
#define NODE_NET_TLS_SESSION_H_

#include "node/net/tls/anchor.h"

#define TLS_HANDSHAKE_LEN_MAX       4096u
#define TLS_UNAUTHENTICATED_LEN_MAX 8192u

/* How long `len` bytes can get when they are sealed (RFC 8446, section 5.2), and how much can
 * become readable with `len` more of them: the rest of a record may have been all that was missing.
 */
#define TLS_CIPHERTEXT_LEN_MAX(len) ((len) + ((len) / 16384u + 1u) * 32u)
#define TLS_PLAIN_LEN_MAX(len)      ((len) + 32768u)

struct tls_options {
    uint8_t cluster_id[CLUSTER_ID_LEN];
    struct slice key; /* with `certificate`: who we are; empty: nobody yet */
    struct slice certificate;
    struct slice ca_certs;        /* one or more behind each other: whose word counts */
    const uint8_t *fingerprint;   /* where there is none of them: of the one that counts */
    const uint8_t *anchor;        /* or else the public key of anchor.h */
    const uint8_t *anchor_secret; /* to answer nodes that know only the anchor; NULL: not here */

    /* The time by which the other end's certificate is judged, in seconds since 1970; 0: not known,
     * so that it may be of any time. Without a function the machine's wall clock counts. */
    uint64_t (*now_s)(void *ctx);

    /* True if that node belongs to the cluster now. No date in its chain counts then: a clock may
     * have been wrong when it was signed, and a member needs a link to get a new certificate. Dates
     * are there to end the access of nodes that were removed. May be NULL. */
    bool (*is_member)(void *ctx, uint64_t node_id);
    void *now_ctx; /* for both */
};

/* A secret has two keys. `key` comes from its file's bytes, and is the only one that 0.2.0 knows.
 * `decoded_key` comes from the text in the file, and so is the same however the file was saved. The
 * accepting end takes both; the dialling end can offer only one in a handshake. */
struct tls_secret {
    uint8_t key[32];
    uint8_t decoded_key[32];
    bool offers_decoded;
};

/* From a text that is hard to guess: the hash is a fast one. */
void tls_secret_derive(struct slice text, struct tls_secret *out_secret);

/* Replaces `decoded_key`, which tls_secret_derive() sets to `key`. */
void tls_secret_derive_decoded(struct slice text, struct tls_secret *secret);

/* What the sessions of one node share. They keep it: to change keys or authorities destroy it and
 * make another one, for those that begin later. */
struct tls;

/* NULL with a reason: the texts are none or do not belong together, or OpenSSL's configuration
 * forbids what nodes use. */
struct tls *tls_create(const struct tls_options *options, struct certificate_why *out_why);
void tls_destroy(struct tls *tls);

/* Shows no certificate and trusts none: its sessions come about by a secret, or not at all. */
struct tls *tls_create_anonymous(void);

/* Have two ends with these options greet each other in memory. False with a reason: nodes that show
 * this certificate would not get a link. */
NODISCARD bool tls_try_handshake(const struct tls_options *options,
                                 struct certificate_why *out_why);

struct tls_session;

struct tls_session *tls_session_create(struct tls *tls, bool dialled);
void tls_session_destroy(struct tls_session *session);

/* Before the first bytes: the end that dialled offers the secret, the other one accepts it beside
 * certificates. Copies it. */
void tls_session_use_secret(struct tls_session *session, const struct tls_secret *secret);

/* The other end has proved that it has the secret. */
bool tls_session_proves_secret(const struct tls_session *session);

/* Before the first bytes of the end that dialled: tells the other end that this cluster expects a
 * member there. The claim is the server name, so it is in plaintext and proves nothing. */
void tls_session_claim(struct tls_session *session, const uint8_t cluster_id[CLUSTER_ID_LEN]);

/* True if the end that dialled has made a claim; also after the handshake has failed. */
bool tls_session_claimed(const struct tls_session *session, uint8_t out_cluster_id[CLUSTER_ID_LEN]);

/* True if the handshake failed because the other end's certificate names another cluster. */
bool tls_session_met_other_cluster(const struct tls_session *session);

/* The first bytes of the end that dialled. Where there are none, the first tls_session_receive()
 * says why. */
void tls_session_begin(struct tls_session *session, struct buf *out);

/* Take bytes of the other end. What it said is appended to `out_plain`, which must have room for
 * TLS_PLAIN_LEN_MAX(bytes.len) (CHECK), what it has to be answered to `out`. After anything but
 * STATUS_OK the session is over, see tls_session_why(): STATUS_DENIED (one of the two does not
 * accept who the other is), STATUS_INCOMPATIBLE (the first byte is none of TLS; nothing was
 * answered), STATUS_MALFORMED (no TLS 1.3, or damaged), STATUS_NOT_CONNECTED (the other end is
 * done). */
NODISCARD enum status tls_session_receive(struct tls_session *session, struct slice bytes,
                                          struct buf *out_plain, struct buf *out);

/* Seal bytes for the other end. Only once tls_session_ready(), and best all that there is at one
 * time: each call costs a record. */
void tls_session_send(struct tls_session *session, struct slice plain, struct buf *out);

/* Whether this end may send. */
bool tls_session_ready(const struct tls_session *session);

/* The node that the other end has proved to be; 0: it showed no certificate. */
uint64_t tls_session_peer_id(const struct tls_session *session);

const char *tls_session_why(const struct tls_session *session);

#endif
