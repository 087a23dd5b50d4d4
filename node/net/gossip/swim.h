/* Who is there: membership and failure detection by gossip.
 *
 * SWIM (Das, Gupta and Motivala 2002) with suspicion, and with what Lifeguard found (Dadgar,
 * Phillips and Currey 2018): whoever hears badly itself accuses slowly, and several accusers end a
 * suspicion sooner. What is our own:
 *
 *   - A node that is reached over its peer link is there, whatever becomes of its packets. The
 *     state of the links is told (swim_link); no answer and no link together make a suspect.
 *   - Who hears a member itself does not believe that it is dead, but tells it what is said, so
 *     that it can refute that. One witness alone makes nobody dead.
 *   - Among many, every other question goes to the successor in the ring of ids, so that chance
 *     does not decide how long a death goes unnoticed.
 *   - Whoever has the cluster's key can forge a packet, an ephemeral node too. So once a member has
 *     introduced itself over its link, only that link changes its wish, zone and formats. A
 *     name, by which a node is stopped or loses its seat, changes only so from when it is known.
 *   - A node that has just started cannot tell old packets from new ones. So an unknown ephemeral
 *     node, whose death is soon forgotten, is learned of over a link or from a known member, never
 *     from its own packets; and only the answer to a probe confirms a member.
 *   - A rumour is kept with its member, one each: whatever happens, memory is that of the members.
 *   - A node that reaches fewer than half of the others itself says so: it lives, and is of little
 *     use to them (swim_isolation.c).
 *   - The dead are remembered for 72 hours and asked now and then, so that an old rumour brings
 *     nobody back, and a cluster that was down finds together from any of its nodes.
 *
 * A member's incarnation orders what is said of it. Only the member raises it: at each start, and
 * to refute. Gossip informs and never decides: no lease, no vote and no term depends on it.
 *
 * Pure: events and the time go in, effects come out one after the other (swim_next_effect). Whoever
 * gives it packets has authenticated their sender. */
#ifndef NODE_NET_GOSSIP_SWIM_H_
#define NODE_NET_GOSSIP_SWIM_H_

#include "node/net/gossip/packet.h"

#define SWIM_MEMBERS_MAX 1024u /* this node and the dead included */

/* One member is asked each period, and fewer while links speak for all; others are asked for it
 * after the first time-out. */
#define SWIM_PERIOD_NS          200000000ull
#define SWIM_DIRECT_NS          100000000ull
#define SWIM_INDIRECT_NS        150000000ull
#define SWIM_SUSPECT_NS_MIN     500000000ull  /* with as many accusers as can be expected */
#define SWIM_SUSPECT_NS_MAX     1000000000ull /* with one */
#define SWIM_NEWS_NS            100000000ull  /* between packets that carry nothing but news */
#define SWIM_FORGET_S           (72u * 3600u)
#define SWIM_FORGET_EPHEMERAL_S 30u /* such a node never starts again */

/* From so many on each watches its successor; among fewer a round is short enough. */
#define SWIM_RING_MEMBERS_MIN 12u

/* Incarnations that one life of a node may use; the next start begins with the next multiple. */
#define SWIM_INCARNATIONS (1ull << 20)

enum swim_link {
    SWIM_LINK_NONE, /* nobody keeps one */
    SWIM_LINK_UP,
    SWIM_LINK_DOWN, /* it should be there, and is not or is silent */
};

struct swim_member {
    uint64_t id;
    uint64_t incarnation;
    enum member_state state;
    uint64_t since_ns; /* in that state; may lie before the clock's beginning, modulo 2^64 */
    enum swim_link link;
    bool contacted; /* a packet of it has come since this node began */
    bool answers; /* packets; false after several in vain, and since its link broke until it does */
    bool confirmed; /* it has answered a probe of this process, which no old packet can do */
    struct member_about about;
};

struct swim_config {
    uint64_t self_id;
    uint64_t incarnation; /* above each one of this node's earlier lives */
    struct member_about about;
    uint64_t seed;
};

enum swim_effect_kind {
    SWIM_EFFECT_KIND_SEND,     /* `bytes` as a packet to the member's address */
    SWIM_EFFECT_KIND_EXCHANGE, /* swim_write_table() to the member over its link, which answers */
    SWIM_EFFECT_KIND_CHANGED,  /* the member's state or what it says of itself */
};

struct swim_effect {
    enum swim_effect_kind kind;
    const struct swim_member *member; /* borrowed until the next call, as is the next */
    struct slice bytes;
};

struct swim_stats {
    uint64_t refuted;   /* rumours about this node */
    uint64_t refused;   /* packets and tables that were malformed or came from nobody we know */
    uint64_t suspected; /* by this node itself */
    uint64_t died;      /* members that were found dead, here or elsewhere */
    uint64_t health;    /* gauge: 0 hears well; its time-outs are 1 + health times as long */
};

struct swim;

struct swim *swim_create(const struct swim_config *config, uint64_t now_ns);
void swim_destroy(struct swim *swim);

/* A node that was known before this start, at the address it had then. It counts as alive until it
 * does not answer; then it has been dead for `gone_s` longer than that (0: it was alive). */
void swim_know(struct swim *swim, uint64_t id, const struct member_about *about, uint32_t gone_s,
               uint64_t now_ns);

/* What this node says of itself has changed; whether it is isolated is found here. */
void swim_set_about(struct swim *swim, const struct member_about *about);

/* A packet of that member. */
void swim_receive(struct swim *swim, uint64_t from_id, struct slice bytes, uint64_t now_ns);

/* The state of the link to a member; of one that is unknown nothing is kept, so tell it again when
 * a new member comes (CHANGED). */
void swim_link(struct swim *swim, uint64_t id, enum swim_link link);

/* All that is known, for a peer link; and what came over one. */
void swim_write_table(struct swim *swim, uint64_t now_ns, struct buf *out);
void swim_read_table(struct swim *swim, uint64_t from_id, struct slice table, uint64_t now_ns);

/* Timers that are due. */
void swim_tick(struct swim *swim, uint64_t now_ns);
uint64_t swim_next_timer_ns(const struct swim *swim);

/* False: nothing to do now. */
bool swim_next_effect(struct swim *swim, uint64_t now_ns, struct swim_effect *out_effect);

/* In the order of their ids, this node included. */
uint32_t swim_count(const struct swim *swim);
const struct swim_member *swim_at(const struct swim *swim, uint32_t idx);
const struct swim_member *swim_find(const struct swim *swim, uint64_t id); /* NULL: unknown */

void swim_stats(const struct swim *swim, struct swim_stats *out_stats);

#endif
