/* Who a node is, and how it proves it to the others of its cluster.
 *
 * A cluster has an authority of its own: a key, and a certificate that the key has signed itself. A
 * node draws its key, which never leaves its disk, and sends a request; the authority answers with
 * a certificate that binds the key to the cluster and the node by one name,
 *
 *     tenure://CLUSTER/NODE     (32 and 16 hexadecimal digits)
 *
 * a URI among the subject's alternative names (RFC 5280, section 4.2.1.6). The name comes from the
 * authority's side; of a request nothing but the public key is believed. Generations are not in the
 * name: a recovery changes who may vote, not who belongs to the cluster.
 *
 * Keys are P-256. All texts are PEM. Times are the wall clock's, in seconds since 1970: they bound
 * who may speak, never how long a lease lives. */
#ifndef NODE_NET_TLS_CERTIFICATE_H_
#define NODE_NET_TLS_CERTIFICATE_H_

#include "fsm/base/buf.h"
#include "fsm/base/status.h"
#include "fsm/types.h"

#define CERTIFICATE_TEXT_LEN_MAX    8192u /* also of several behind each other */
#define CERTIFICATE_FINGERPRINT_LEN 32u

#define CERTIFICATE_LIFETIME_S (30ull * 24 * 3600)

/* What a CA that the cluster generates says of itself. Nodes ignore its dates: the clock may have
 * been wrong when it was made, and nothing renews a CA. The dates of an operator's CA count. */
#define CERTIFICATE_CA_LIFETIME_S (3650ull * 24 * 3600)

/* A certificate begins this long before it is made: clocks of other machines may be behind the one
 * that signs, by hours where somebody took the local time for the world's. Nobody gains by it,
 * since its key was not there before. */
#define CERTIFICATE_SKEW_S (2u * 24 * 3600)

/* A sentence for a person. */
struct certificate_why {
    char text[160];
};

struct certificate_about {
    bool is_ca;     /* it may sign others; the ids are zero where nobody named it */
    bool generated; /* a CA of certificate_found(): valid from 0 until UINT64_MAX */
    uint8_t cluster_id[CLUSTER_ID_LEN];
    uint64_t node_id;
    uint64_t from_s;
    uint64_t until_s;
};

/* What signs, and when. */
struct certificate_signer {
    struct slice key;
    struct slice certificate;
    uint64_t now_s;
};

/* Who is meant. */
struct certificate_subject {
    uint8_t cluster_id[CLUSTER_ID_LEN];
    uint64_t node_id;
};

/* Append a new key. */
void certificate_draw_key(struct buf *out_key);

/* Append the certificate of a new authority for the cluster. STATUS_MALFORMED: that is no key. */
NODISCARD enum status certificate_found(struct slice key, const uint8_t cluster_id[CLUSTER_ID_LEN],
                                        uint64_t now_s, struct buf *out_certificate);

/* Append a request for a certificate for that key. STATUS_MALFORMED. */
NODISCARD enum status certificate_request(struct slice key, struct buf *out_request);

/* The id of the node that has the key of this request: the beginning of the key's hash. So nobody
 * can ask to be a node that is there already. STATUS_MALFORMED. */
NODISCARD enum status certificate_node_id(struct slice request, uint64_t *out_node_id);

/* Append a certificate that says: whoever has the key of this request is that node of that cluster.
 * It lives CERTIFICATE_LIFETIME_S, or as long as its signer. STATUS_MALFORMED (the request),
 * STATUS_CORRUPT (the signer is none), each with *out_why. */
NODISCARD enum status certificate_sign(const struct certificate_signer *signer,
                                       struct slice request,
                                       const struct certificate_subject *subject,
                                       struct buf *out_certificate,
                                       struct certificate_why *out_why);

/* What the first certificate of a text says. STATUS_MALFORMED: there is none, or it is neither an
 * authority's nor a node's. */
NODISCARD enum status certificate_read(struct slice text, struct certificate_about *out_about);

/* SHA-256 of the first certificate of a text: what a join token knows an authority by.
 * STATUS_MALFORMED. */
NODISCARD enum status certificate_fingerprint(struct slice text,
                                              uint8_t out_hash[CERTIFICATE_FINGERPRINT_LEN]);

/* True when that is the key that the first certificate of the text was made for. */
bool certificate_has_key(struct slice text, struct slice key);

/* True when that authority has signed the first certificate of the text. */
bool certificate_is_signed_by(struct slice text, struct slice ca);

/* When a node should ask for the next one: at two thirds of its life. */
uint64_t certificate_renewal_s(const struct certificate_about *about);

#endif
