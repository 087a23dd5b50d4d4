/* Frames of the peer links <-> structs: the header of every frame, and the link's own frames. Pure.
 *
 *   header   u32 length of the payload, u8 type, u8 flags (0), u16 reserved (0)
 *   HELLO, WELCOME
 *            "TNRL", u16 lowest and u16 highest protocol version, 16 bytes cluster id, u64
 *            generation, u64 generation's random part, u64 node id, u64 instance, u8 length and
 *            bytes of the address where the sender is reached; then, but for the first release,
 *            u64 nanoseconds for which the sender has run; then, only in a HELLO that claims its
 *            receiver (claims_peer in links.h), u8 1
 *   REFUSED  "TNRL", u8 code, u16 length and bytes of a sentence
 *   PING, REST
 *            nothing
 *   TWIN     u8 kind, u64 node id, u8 length and bytes of an address; the last two are 0 and empty
 *            but in a notice
 *   JOIN, JOIN_REPLY
 *            see peer_frame.h
 *
 * All numbers are little-endian. Bytes behind the last field of HELLO, WELCOME, REFUSED and TWIN
 * are ignored, so that a later version may add some and still be told apart by its version numbers.
 * Decoding trusts nothing. */
#ifndef NODE_NET_LINK_LINK_FRAME_H_
#define NODE_NET_LINK_LINK_FRAME_H_

#include "fsm/base/buf.h"
#include "fsm/types.h"
#include "node/net/transport.h"

#define LINK_FRAME_HEADER_LEN      8u
#define LINK_FRAME_VERSION_MIN     1u
#define LINK_FRAME_VERSION_MAX     1u
#define LINK_FRAME_HELLO_LEN_MAX   1024u /* a stranger may send no more than one of these */
#define LINK_FRAME_ADDRESS_LEN_MAX 63u
#define LINK_FRAME_WHY_LEN_MAX     400u

enum link_frame_verdict {
    LINK_FRAME_VERDICT_WHOLE,
    LINK_FRAME_VERDICT_MORE,
    LINK_FRAME_VERDICT_REFUSED,
};

struct link_frame {
    enum frame_type type;
    struct slice payload; /* borrowed from the input */
};

/* The longest payload of that type; 0 for types that may have none and for unknown ones. */
size_t link_frame_len_max(enum frame_type type);

/* True for the types that the owner of the links gets to see. */
bool link_frame_for_owner(enum frame_type type);

/* Look at the front of the stream; *out_frame and *out_len (header included) where WHOLE. A length
 * beyond the type's maximum is refused as soon as the header is there. */
enum link_frame_verdict link_frame_scan(struct slice bytes, struct link_frame *out_frame,
                                        size_t *out_len);

/* Append a header; the payload follows. */
void link_frame_head(enum frame_type type, size_t payload_len, struct buf *out);

struct link_hello {
    uint16_t version_min;
    uint16_t version_max;
    struct cluster_identity identity; /* all zero: in no cluster yet */
    uint64_t node_id;                 /* 0: none yet */
    uint64_t instance;                /* random, drawn at each start */
    char address[LINK_FRAME_ADDRESS_LEN_MAX + 1];
    bool has_uptime;
    uint64_t uptime_ns; /* 0 where there is none */
    bool claims;        /* only with an uptime */
};

/* Append a whole frame; `type` is HELLO or WELCOME. */
void link_frame_write_hello(enum frame_type type, const struct link_hello *hello, struct buf *out);

/* STATUS_MALFORMED. The address is printable ASCII, nothing else is promised of it. */
NODISCARD enum status link_frame_read_hello(struct slice payload, struct link_hello *out_hello);

/* Why a greeting was refused. The values are part of the peer protocol. */
enum link_refusal {
    LINK_REFUSAL_VERSION = 1,
    LINK_REFUSAL_CLUSTER = 2,       /* another one; of another generation of ours: WELCOME */
    LINK_REFUSAL_UNINITIALISED = 3, /* the refuser is in no cluster yet */
    LINK_REFUSAL_DUPLICATE = 4,     /* another connection of the pair stays */
    LINK_REFUSAL_SELF = 5,          /* both ends are the same node */
    LINK_REFUSAL_MALFORMED = 6,
    LINK_REFUSAL_BUSY = 7, /* no room for another peer */
    LINK_REFUSAL_TLS = 8,  /* one of the two speaks with TLS, the other one without */
    LINK_REFUSAL_TWIN = 9, /* an older process of the refused node lives: stop */
};

struct link_refused {
    enum link_refusal code;               /* may be a number of a later version */
    char why[LINK_FRAME_WHY_LEN_MAX + 1]; /* printable ASCII */
};

void link_frame_refuse(enum link_refusal code, const char *why, struct buf *out);
NODISCARD enum status link_frame_read_refused(struct slice payload,
                                              struct link_refused *out_refused);

/* The values are part of the peer protocol; a kind of a later version is ignored. */
enum link_twin_kind {
    LINK_TWIN_CHALLENGE = 1, /* answer, to show that you live */
    LINK_TWIN_RESPONSE = 2,
    LINK_TWIN_NOTICE = 3, /* a second process of that node was seen, with that address */
};

struct link_twin_frame {
    enum link_twin_kind kind;
    uint64_t node_id;
    char address[LINK_FRAME_ADDRESS_LEN_MAX + 1]; /* printable ASCII */
};

void link_frame_twin(const struct link_twin_frame *frame, struct buf *out);
NODISCARD enum status link_frame_read_twin(struct slice payload, struct link_twin_frame *out_frame);

/* A cluster's identity for people: 32 hexadecimal digits, '.', generation, '.', 16 digits. */
#define LINK_IDENTITY_TEXT_LEN 96u
void link_identity_text(const struct cluster_identity *identity,
                        char out_text[LINK_IDENTITY_TEXT_LEN]);
bool link_identity_equal(const struct cluster_identity *a, const struct cluster_identity *b);
bool link_identity_none(const struct cluster_identity *identity);

#endif
