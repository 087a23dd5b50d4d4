/* Gossip packets and tables <-> bytes. Pure.
 *
 *   packet   type, number, subject, then rumours up to the end; at most PACKET_LEN_MAX bytes, so
 *            that it fits one datagram of 1,400 bytes when it is sealed
 *   table    rumours up to the end: all that a node knows, sent over a peer link
 *   rumour   [state, member, incarnation, by, age in seconds, about]
 *   about    [address, name, version, zone, wish, lowest and highest format, isolated, listed];
 *            the last two are 0 or 1, and zeros at the end are left out. Nil where nothing new is
 *            said of the member itself. Later versions may add numbers, which older ones do not
 *            pass on
 *
 * MessagePack as written by fsm/base/mp_codec.h. Decoding trusts nothing: a rumour that could not
 * have been made fails the whole packet. */
#ifndef NODE_NET_GOSSIP_PACKET_H_
#define NODE_NET_GOSSIP_PACKET_H_

#include "fsm/base/mp_codec.h"
#include "fsm/base/status.h"

#define PACKET_LEN_MAX       1300u
#define PACKET_TABLE_LEN_MAX (256u * 1024u)

#define MEMBER_ADDRESS_LEN_MAX 63u
#define MEMBER_NAME_LEN_MAX    64u
#define MEMBER_VERSION_LEN_MAX 31u
#define MEMBER_ZONE_LEN_MAX    32u

enum packet_type {
    PACKET_TYPE_PING = 1, /* "subject, are you there?" Answered with the same number */
    PACKET_TYPE_ASK = 2,  /* "is the subject there?" Asked of somebody else */
    PACKET_TYPE_ACK = 3,  /* "the subject is there" */
    PACKET_TYPE_NEWS = 4, /* rumours only */
};

/* Values travel. */
enum member_state {
    MEMBER_STATE_ALIVE = 1,
    MEMBER_STATE_SUSPECT = 2,
    MEMBER_STATE_DEAD = 3,
};

/* What a member would like to be. Values travel. */
enum member_preference {
    MEMBER_PREFERENCE_ANY = 0,
    MEMBER_PREFERENCE_NO_VOTE = 1,
    MEMBER_PREFERENCE_LEAVE = 2,
};

/* What a member says of itself; only it may change that, with a new incarnation. Printable ASCII
 * without blanks. */
struct member_about {
    char address[MEMBER_ADDRESS_LEN_MAX + 1]; /* host:port */
    char name[MEMBER_NAME_LEN_MAX + 1];       /* may be empty, as the next */
    char version[MEMBER_VERSION_LEN_MAX + 1];
    char zone[MEMBER_ZONE_LEN_MAX + 1]; /* members of one zone may fail together; empty: of none */
    enum member_preference preference;
    uint16_t format_min; /* formats of entries, snapshots and frames that it understands */
    uint16_t format_max;
    bool isolated; /* it reaches fewer than half of the others itself */
    bool listed;   /* it runs with --bootstrap-expect, and its own --join list names it */
};

struct rumour {
    enum member_state state;
    uint64_t member_id;
    uint64_t incarnation;
    uint64_t by_id; /* who suspected it, or found it dead; the member itself where ALIVE */
    uint32_t age_s; /* since when it is in that state */
    bool has_about;
    struct member_about about;
};

struct packet {
    enum packet_type type;
    uint32_t number;
    uint64_t subject_id; /* 0 for NEWS */
};

/* Append what comes before the rumours. */
void packet_write(const struct packet *packet, struct buf *out);

/* False, and nothing appended, when `out` has no room left for it. */
bool packet_write_rumour(const struct rumour *rumour, struct buf *out);

/* Read what comes before the rumours. STATUS_MALFORMED. */
NODISCARD enum status packet_read(struct mp_reader *reader, struct packet *out_packet);

/* Read the next rumour; false at the end, and where the rest is malformed (reader->failed). */
NODISCARD bool packet_read_rumour(struct mp_reader *reader, struct rumour *out_rumour);

/* True when the whole rest consists of rumours: nothing is believed of a packet that is cut. */
bool packet_is_valid(struct mp_reader reader);

#endif
