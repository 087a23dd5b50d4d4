/* Membership and failure detection by gossip.
 *
 * SWIM (Das, Gupta and Motivala 2002) with suspicion, and with what Lifeguard found (Dadgar,
 * Phillips and Currey 2018): a node that is itself missing replies accuses others more slowly, and
 * several accusers end a suspicion sooner. This implementation adds:
 *
 *   - A node that is reached over its peer link is there, whatever becomes of its packets. The
 *     state of the links is reported (swim_link); a suspect has neither a reply nor a link.
 *   - A node without a log leaves the members that it has no link to (SWIM_LINK_INDIRECT) to the
 *     nodes that link to all. It probes such a member only if it is suspect, or if the last table
 *     from a link did not show it alive. Those tables also correct its name, and a wrong suspicion
 *     or death.
 *   - A node in contact with a member ignores rumours of its death, and sends them to it, so
 *     that it can refute them. One witness alone makes nobody dead.
 *   - Among many, every other probe goes to the successor in the ring of ids, so that chance
 *     does not decide how long a death goes unnoticed.
 *   - Any node with the gossip key can forge a packet, an ephemeral node too. So once a member has
 *     introduced itself over its link, only that link changes its preference, zone and formats.
 *     A known name, by which a node can be stopped or removed, also changes only over its link.
 *   - A node that has just started cannot tell old packets from new ones. So an unknown ephemeral
 *     node, whose death is soon forgotten, is learned of over a link or from a known member, never
 *     from its own packets; and only the answer to a probe confirms a member.
 *   - A rumour is kept with its member, one each: whatever happens, memory is that of the members.
 *   - A node that reaches fewer than half of the others itself says so: it lives, and is of little
 *     use to them (swim_isolation.c).
 *   - The dead are remembered for 72 hours and pinged now and then, so that an old rumour brings
 *     nobody back, and a cluster that was down reunites from any of its nodes.
 *
 * A member's incarnation orders what is said of it. Only the member raises it: at each start, and
 * to refute. Gossip informs and never decides: no lease, no vote and no term depends on it.
 *
 * Pure: events and the time go in, effects come out one after the other (swim_next_effect). The
 * caller authenticates the sender of each packet. */
#ifndef NODE_NET_GOSSIP_SWIM_H_
#define NODE_NET_GOSSIP_SWIM_H_

#include "node/net/gossip/packet.h"

/* The most members that the table holds, including this node and dead members. */
#define SWIM_MEMBERS_MAX 1024u

/* The protocol period in nanoseconds: this node probes one member per period, or less often while
 * all members have working TCP links. If a probe gets no reply within SWIM_DIRECT_NS, other members
 * are asked to probe that member, and have SWIM_INDIRECT_NS to do so. */
#define SWIM_PERIOD_NS   200000000ull
#define SWIM_DIRECT_NS   100000000ull
#define SWIM_INDIRECT_NS 150000000ull

/* The time until a suspected member is declared dead. The minimum applies when as many nodes as can
 * be expected have confirmed the suspicion, and SWIM_SUSPECT_NS_MAX when only one node suspects the
 * member. */
#define SWIM_SUSPECT_NS_MIN 500000000ull
#define SWIM_SUSPECT_NS_MAX 1000000000ull

/* The interval in nanoseconds between packets that are sent only to spread rumours (updates about
 * members). */
#define SWIM_NEWS_NS 100000000ull

#define SWIM_FORGET_S (72u * 3600u)

/* Seconds until a dead ephemeral node is forgotten. Such a node never restarts with the same id. */
#define SWIM_FORGET_EPHEMERAL_S 30u

/* With at least this many members, every other probe goes to the next member by id. In a smaller
 * cluster a round of probes is short enough without that. */
#define SWIM_RING_MEMBERS_MIN 12u

/* How many SWIM incarnation numbers (which a node raises to refute a suspicion) a node may use per
 * process start. The next start begins at a higher multiple of this. */
#define SWIM_INCARNATIONS (1ull << 20)

enum swim_link {
    SWIM_LINK_NONE, /* this node maintains no link to the member */
    SWIM_LINK_UP,
    SWIM_LINK_DOWN, /* a link is wanted, but is broken or silent */
    /* This node needs no link to the member, and is linked to a node that keeps one. */
    SWIM_LINK_INDIRECT,
};

struct swim_member {
    uint64_t id;
    uint64_t incarnation;
    enum member_state state;
    /* When the member entered `state`. May be before the clock's zero, wrapped modulo 2^64. */
    uint64_t since_ns;
    enum swim_link link;
    bool contacted; /* a packet from the member has arrived since this node started */
    /* True if the member answers UDP probes. It becomes false after several missed probes or when
     * the member's link breaks, until the member answers again. */
    bool answers;
    /* When this node sent the oldest unanswered probe while the member's link was up; 0: there is
     * none. */
    uint64_t probed_ns;
    /* The member has answered a probe from this process, or has SWIM_LINK_INDIRECT and a table
     * showed it alive. A replayed packet can fake neither. */
    bool confirmed;
    struct member_about about;
};

struct swim_config {
    uint64_t self_id;
    /* This node's first SWIM incarnation number. It must be higher than any that the node used
     * before this start. */
    uint64_t incarnation;
    struct member_about about;
    uint64_t seed;
};

enum swim_effect_kind {
    SWIM_EFFECT_KIND_SEND, /* send `bytes` as a packet to the member's address */
    /* The caller must send the table of members (swim_write_table()) to the member over their TCP
     * link. The member replies with its own table. */
    SWIM_EFFECT_KIND_EXCHANGE,
    /* The member's state, or what it announces about itself, has changed. */
    SWIM_EFFECT_KIND_CHANGED,
};

struct swim_effect {
    enum swim_effect_kind kind;
    /* The member to send to, or whose state has changed. Valid until the next call into this
     * module. */
    const struct swim_member *member;
    /* The packet to send, for SWIM_EFFECT_KIND_SEND. Valid until the next call into this module. */
    struct slice bytes;
};

struct swim_stats {
    uint64_t refuted;   /* rumours that this node is suspect or dead, which it refuted */
    uint64_t refused;   /* packets and tables that were malformed or from an unknown sender */
    uint64_t suspected; /* times that this node's own probe made a member suspect */
    uint64_t died;      /* members that were found dead, here or elsewhere */
    /* Lifeguard's local health score, a gauge: 0 is healthy. This node's timeouts are multiplied by
     * 1 + health. */
    uint64_t health;
};

struct swim;

struct swim *swim_create(const struct swim_config *config, uint64_t now_ns);
void swim_destroy(struct swim *swim);

/* Adds a member remembered from before this start, with its last known address. It counts as alive
 * until it fails to answer. If it is declared dead, its death is backdated by `gone_s`, the seconds
 * for which it had already been dead (0: it was alive). */
void swim_know(struct swim *swim, uint64_t id, const struct member_about *about, uint32_t gone_s,
               uint64_t now_ns);

/* Updates what this node announces about itself. about->isolated is ignored, because this module
 * determines it. */
void swim_set_about(struct swim *swim, const struct member_about *about);

/* Gives a suspect about `timeout_ns` to refute, if that is more than SWIM_SUSPECT_NS_MIN, and
 * lengthens the probes alike. That does not apply to a member whose link is down. */
void swim_set_timeout(struct swim *swim, uint64_t timeout_ns);

/* Handles a decrypted packet from the authenticated sender `from_id`. */
void swim_receive(struct swim *swim, uint64_t from_id, struct slice bytes, uint64_t now_ns);

/* Reports the state of the peer link to a member. It is ignored for an unknown member, so report it
 * again when a CHANGED effect announces a new member. */
void swim_link(struct swim *swim, uint64_t id, enum swim_link link);

/* Probes the member now, because there is a hint that it has failed. Ignored unless it is known and
 * counts as alive. */
void swim_probe(struct swim *swim, uint64_t id, uint64_t now_ns);

/* Appends the whole table of members to `out`, for sending over a peer link. */
void swim_write_table(struct swim *swim, uint64_t now_ns, struct buf *out);

/* Merges a table of members that `from_id` sent over its peer link. */
void swim_read_table(struct swim *swim, uint64_t from_id, struct slice table, uint64_t now_ns);

/* Runs the timers that are due. Call it again at swim_next_timer_ns(). */
void swim_tick(struct swim *swim, uint64_t now_ns);
uint64_t swim_next_timer_ns(const struct swim *swim);

/* Takes the next action for the caller to carry out. Returns false if there is none. */
bool swim_next_effect(struct swim *swim, uint64_t now_ns, struct swim_effect *out_effect);

/* Returns the number of known members, including this node. swim_at() lists them by ascending
 * id. */
uint32_t swim_count(const struct swim *swim);
const struct swim_member *swim_at(const struct swim *swim, uint32_t idx);

/* Returns the member with this id, or NULL if it is unknown. */
const struct swim_member *swim_find(const struct swim *swim, uint64_t id);

/* Returns true if the member's link is up but UDP does not reach it. A missed probe alone does not
 * show that, because a distant member answers every probe late. */
bool swim_is_tcp_only(const struct swim_member *member, uint64_t now_ns);

void swim_stats(const struct swim *swim, struct swim_stats *out_stats);

#endif
