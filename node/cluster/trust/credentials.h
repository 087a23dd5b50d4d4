/* What a node proves itself with and what it holds for its cluster, and the text that keeps it.
 *
 *   own      the key and the certificate of this node; never leave it
 *   trust    the authorities' certificates and the keys of gossip; every member has them
 *   signing  the key of the cluster's own authority: on voters and standbys, so that whoever leads
 *            can let others in. Empty elsewhere, and where people sign certificates themselves.
 *            With it the anchor (anchor.h), if that stems from an earlier authority
 *
 * The same text is the node's file, of mode 0600, and what one node hands another one over a link
 * that is sealed: then without `own`. It never gets into the log or a snapshot.
 *
 *   tenure-credentials 1
 *   trust 7
 *   authorities 612        a name, a length, a line end, so many bytes, a line end
 *   ...
 *   crc 1f2e3d4c           of everything before that line
 *
 * Trust has a version. Whoever has the higher one is right. Only the leader raises it, to one that
 * holds its term: two leaders never make the same. Pure: the wall clock is an argument.
 *
 * The gossip key and the authority change in the same three steps: a second one is accepted, then
 * used, then the first one counts no more. */
#ifndef NODE_CLUSTER_TRUST_CREDENTIALS_H_
#define NODE_CLUSTER_TRUST_CREDENTIALS_H_

#include "node/net/gossip/seal.h"
#include "node/net/tls/anchor.h"

#define CREDENTIALS_TEXT_LEN_MAX 65536u

enum credentials_part {
    CREDENTIALS_PART_OWN = 1 << 0,
    CREDENTIALS_PART_TRUST = 1 << 1,
    CREDENTIALS_PART_SIGNING = 1 << 2,
    CREDENTIALS_PART_ALL = 7,
};

/* From one gossip key to another without a packet that somebody can't read, and from one authority
 * to another without a certificate that somebody does not believe. */
enum credentials_rotation {
    CREDENTIALS_ROTATION_NONE,  /* there is one */
    CREDENTIALS_ROTATION_KNOWN, /* a second one is accepted */
    CREDENTIALS_ROTATION_USED,  /* and spoken or signed with; the first is still accepted */
};

/* Texts are PEM, and may be empty. */
struct credentials {
    struct buf key;
    struct buf certificate;
    struct buf ca_certs; /* the first one signs; while a next one is known it is the last */
    struct buf ca_key;   /* of the first; behind it, then, that of the last */
    struct buf anchor;   /* ANCHOR_LEN bytes; empty: derived from the key that signs */
    enum credentials_rotation ca_rotation;
    uint64_t trust_version;                     /* 0: there is no trust yet */
    struct seal_key gossip_keys[SEAL_KEYS_MAX]; /* speak with the first, understand all */
    unsigned gossip_key_count;
    enum credentials_rotation rotation;
    struct certificate_about own; /* what the certificate with that hash says */
    uint64_t own_hash;            /* 0: none was read yet */
};

void credentials_init(struct credentials *credentials);

/* Overwrites what was secret. */
void credentials_deinit(struct credentials *credentials);

/* The same for a text of them. */
void credentials_wipe(struct buf *text);

/* Who the node with this key is; draws it where there is none. It is kept for the node's life. */
uint64_t credentials_node_id(struct credentials *credentials);

/* Keep nothing but the node's key. */
void credentials_forget_cluster(struct credentials *credentials);

/* A new cluster: forget the old one, draw its authority and its first gossip key, and sign this
 * node. */
void credentials_found(struct credentials *credentials, const struct certificate_subject *self,
                       uint64_t now_s);

/* The same with an authority that there is already; those above it may follow its certificate.
 * STATUS_INVALID, with a reason: it can't sign nodes; then nothing is left but the node's key. */
NODISCARD enum status credentials_found_by(struct credentials *credentials,
                                           const struct certificate_subject *self,
                                           const struct certificate_signer *ca,
                                           struct certificate_why *out_why);

/* Append a request for a certificate; draws the node's key where there is none. */
void credentials_request(struct credentials *credentials, struct buf *out_request);

/* As certificate_sign(). STATUS_DENIED: this node does not sign. */
NODISCARD enum status credentials_sign(const struct credentials *credentials, struct slice request,
                                       const struct certificate_subject *subject, uint64_t now_s,
                                       struct buf *out_certificate);

/* Append the text with those parts: to an empty buffer, which never grows then. */
void credentials_write(const struct credentials *credentials, unsigned parts, struct buf *out);

/* Into empty credentials. STATUS_MALFORMED (also what could be read but not be used), and
 * STATUS_INCOMPATIBLE (of a later version). */
NODISCARD enum status credentials_read(struct slice text, struct credentials *out_credentials);

/* Take over what another member handed on: trust, if it is newer and vouches for this node as well,
 * and the signing key of the authority that is trusted. True when anything changed. Whose word
 * counts the caller decides. */
bool credentials_take(struct credentials *credentials, const struct credentials *theirs);

/* True when this node signs and could not any more after taking over that trust: it came without
 * its key, which may be lost for good. */
bool credentials_would_lose_key(const struct credentials *credentials,
                                const struct credentials *theirs);

/* As the leader of that term: repeat what is trusted as its own word. Before that, what another
 * leader said last may be on some nodes only. False: it is this leader's word already. */
bool credentials_claim(struct credentials *credentials, uint64_t term);

/* Take the next step from one gossip key to another. Only the leader does, and only when every
 * member has the trust of the step before. */
void credentials_rotate(struct credentials *credentials, uint64_t term);

/* The same from one authority to another, which is made for that cluster; only where this node
 * can sign. A member that is away counts, too: it would be shut out. */
void credentials_rotate_ca(struct credentials *credentials,
                           const uint8_t cluster_id[CLUSTER_ID_LEN], uint64_t now_s, uint64_t term);

/* The anchor's secret key. False: this node does not sign. */
NODISCARD bool credentials_anchor(const struct credentials *credentials,
                                  uint8_t out_secret[ANCHOR_LEN]);

/* Just before the step at which the next authority signs: whether the anchor stays what it is. */
void credentials_keep_anchor(struct credentials *credentials, bool keeps);

/* True while the node's certificate is still one of the authority that is about to go. */
bool credentials_is_superseded(const struct credentials *credentials);

/* True when, by that time, the node should have another certificate and would gain by it. */
bool credentials_is_due(struct credentials *credentials, uint64_t now_s);

#endif
