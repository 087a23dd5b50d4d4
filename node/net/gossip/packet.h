/* Encodes and decodes gossip packets and member tables. Does no I/O.
 *
 *   packet   type, number, subject, then rumours up to the end; at most PACKET_LEN_MAX bytes, so
 *            that it fits one datagram of 1,400 bytes once encrypted
 *   table    rumours up to the end: all that a node knows, sent over a peer link
 *   rumour   [state, member, incarnation, by, age in seconds, about]
 *   about    [address, name, version, zone, preference, min and max format, isolated, listed,
 *            voter since, lent at]; isolated and listed are 0 or 1, and zeros among the last four
 *            are left out at the end. Nil where nothing new is said of the member itself. Later
 *            versions may add numbers, which older ones do not pass on
 *
 * MessagePack as written by fsm/base/mp_codec.h. Decoding trusts nothing: one invalid rumour fails
 * the whole packet. */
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
    /* Probes a member, which replies with an ACK that repeats the probe's number. */
    PACKET_TYPE_PING = 1,
    /* Asks the receiver to probe another member (packet.subject_id) on the sender's behalf. */
    PACKET_TYPE_ASK = 2,
    /* Reports that the probed member (packet.subject_id) is alive. */
    PACKET_TYPE_ACK = 3,
    /* Carries only rumours (updates about members' states), and is no part of a probe. */
    PACKET_TYPE_NEWS = 4,
};

/* A member's state in SWIM. The values are part of the gossip protocol. */
enum member_state {
    MEMBER_STATE_ALIVE = 1,
    MEMBER_STATE_SUSPECT = 2,
    MEMBER_STATE_DEAD = 3,
};

/* A member's preference for its own role. The values are part of the gossip protocol. */
enum member_preference {
    MEMBER_PREFERENCE_ANY = 0,
    MEMBER_PREFERENCE_NO_VOTE = 1,
    MEMBER_PREFERENCE_LEAVE = 2,
};

#define VOTER_SINCE_NEVER UINT64_MAX

/* A member's title to a vote (node/cluster/seniority.h). Both numbers are log indexes. */
struct voter_record {
    /* When the member got the vote that it has or has lent. VOTER_SINCE_NEVER: it has none. 0: it
     * does not say, since it may not vote. */
    uint64_t since;
    uint64_t lent_at; /* when it began the stop at which it lent its vote; 0: it has lent none */
};

static inline bool voter_record_equal(struct voter_record a, struct voter_record b)
{
    return a.since == b.since && a.lent_at == b.lent_at;
}

/* What a member announces about itself. Only the member may change it, by raising its incarnation.
 * The strings are printable ASCII without spaces. */
struct member_about {
    char address[MEMBER_ADDRESS_LEN_MAX + 1]; /* host:port */
    /* The node's name. It may be empty, and so may the `version` string. */
    char name[MEMBER_NAME_LEN_MAX + 1];
    char version[MEMBER_VERSION_LEN_MAX + 1];
    /* The member's failure zone: members of one zone may fail together. Empty if it has none. */
    char zone[MEMBER_ZONE_LEN_MAX + 1];
    enum member_preference preference;
    /* The lowest and highest format version of entries, snapshots and frames that the member
     * reads. */
    uint16_t format_min;
    uint16_t format_max;
    bool isolated; /* the member reaches fewer than half of the other live members */
    /* True if the member was started with --bootstrap-expect (to form a new cluster) and its own
     * --join list includes it. */
    bool listed;
    struct voter_record voter;
};

/* Returns true if the member announces a release with which this node does not link. */
bool member_is_too_old(const struct member_about *about);

struct rumour {
    enum member_state state;
    uint64_t member_id;
    uint64_t incarnation;
    /* The id of the node that suspected the member or declared it dead. In a rumour that the member
     * is alive, the member's own id. */
    uint64_t by_id;
    uint32_t age_s; /* seconds since the member died; 0 in other states */
    bool has_about;
    struct member_about about;
};

struct packet {
    enum packet_type type;
    uint32_t number;
    /* The id of the member being probed; 0 in a packet that carries only rumours. */
    uint64_t subject_id;
};

/* Appends a packet's header. The rumours follow it. */
void packet_write(const struct packet *packet, struct buf *out);

/* Appends a rumour. Returns false, and appends nothing, if `out` has no room for it. */
bool packet_write_rumour(const struct rumour *rumour, struct buf *out);

/* Reads a packet's header, which precedes the rumours. Returns STATUS_MALFORMED if it is
 * invalid. */
[[nodiscard]] enum status packet_read(struct mp_reader *reader, struct packet *out_packet);

/* Reads the next rumour. Returns false at the end of the input, or if the rumour is malformed, in
 * which case reader->failed is set. */
[[nodiscard]] bool packet_read_rumour(struct mp_reader *reader, struct rumour *out_rumour);

/* Returns true if the rest of the input consists of valid rumours. Callers check this first, so
 * that no part of a truncated packet is applied. */
bool packet_is_valid(struct mp_reader reader);

#endif
