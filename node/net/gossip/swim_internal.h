/* The state and helpers that the swim*.c files share. Private to them. */
#ifndef NODE_NET_GOSSIP_SWIM_INTERNAL_H_
#define NODE_NET_GOSSIP_SWIM_INTERNAL_H_

#include "fsm/base/list.h"
#include "fsm/base/rng.h"
#include "fsm/base/units.h"
#include "node/net/gossip/swim.h"

/* The most nodes recorded as suspecting one member. More confirmations would not shorten the time
 * until it is declared dead. */
#define ACCUSERS_MAX 4u

#define PROBES_MAX  32u /* probes in progress, our own and those run for other members */
#define PARCELS_MAX 128u
#define HEALTH_MAX  3u

/* After this many missed probes in a row a member counts as not answering. Even a good network
 * loses some packets. */
#define MISSES_MAX 3u

/* The interval at which a random dead member is contacted, in case it is back. */
#define SWIM_REVIVE_NS (500 * NS_PER_MS)

/* A member, and this node's probing and gossip state for it. */
struct swim_entry {
    struct swim_member member;
    /* Links this entry into swim->news while a rumour about the member is being spread. */
    struct list news;
    uint8_t transmits_left;
    /* Links this entry into swim->changed, until swim_next_effect() has reported the member's
     * change to the caller. */
    struct list changed;
    struct list suspect; /* in swim->suspects while the member is suspect */
    uint64_t accusers[ACCUSERS_MAX];
    unsigned accuser_count;
    /* The id of the node that suspected this member or declared it dead, as named in the rumour
     * that this node spreads. */
    uint64_t by_id;
    uint64_t gone_ns; /* when the member is reported to have died; 0: no such report */
    bool unanswered;  /* our last probe of the member failed, directly and indirectly */
    unsigned misses;  /* consecutive direct probes that the member did not answer */
    /* True if other nodes suspect the member although this node is in contact with it. This node
     * passes the suspicion on to the member, so that the member can refute it. */
    bool accused;
    /* True if the member has acknowledged a packet that carried this node's current announcement
     * about itself. */
    bool knows_us;
    /* True if the member has itself sent its details (name, zone and so on) over its TCP link. */
    bool introduced;
    bool in_table;        /* the last table from a link showed the member alive */
    uint64_t received_ns; /* when the member's last packet arrived */
    /* The node that last reported reaching this member, or 0. It is asked first in an indirect
     * probe. */
    uint64_t voucher_id;
};

struct probe {
    uint32_t number; /* matches the ACK to this probe; 0: the slot is free */
    uint64_t subject_id;
    uint64_t for_id; /* the member that requested this probe; 0: it is our own */
    uint32_t for_number;
    bool asked_others;
    uint64_t start_ns;
};

struct parcel {
    uint64_t to_id;
    struct packet packet;
};

struct swim {
    struct swim_entry self;
    struct swim_entry **entries; /* all members but this node, sorted by id */
    uint32_t count;
    struct swim_entry **order; /* the members in probe order; shuffled for each round */
    uint32_t order_at;
    /* Alternates between probes. While true, the probe may go to the live member with the next
     * higher id instead of the next one in the random order. */
    bool successors_turn;
    uint64_t urgent_id; /* a member to probe next because its link broke; 0: none */

    struct probe probes[PROBES_MAX];
    uint32_t number_last;
    /* The ring buffer of packets to send. When it is full, new packets are dropped. */
    struct parcel parcels[PARCELS_MAX];
    uint32_t parcel_first;
    uint32_t parcel_count;
    struct list news; /* members with a rumour to spread, least recently sent first */
    struct list changed;
    struct list suspects;

    unsigned health;
    uint64_t stretch;     /* the factor that swim_set_timeout() asks for */
    uint64_t exchange_id; /* the member to exchange tables with now; 0: none */
    unsigned exchanges;   /* periodic table exchanges since this node started */
    uint64_t recheck_ns;  /* an exchange is due then, even after an earlier one */
    uint64_t tick_ns;     /* when swim_tick() last ran */
    /* When the next periodic probe is due. */
    uint64_t period_ns;
    uint64_t news_ns;
    uint64_t exchange_ns;
    uint64_t revive_ns;
    uint64_t isolation_checked_ns; /* when this node last checked whether it is isolated */
    /* For how long this node's announcement of whether it is isolated (reaches fewer than half of
     * the live members) has contradicted what it observes. */
    uint64_t wrong_for_ns;

    /* The encoded packet that swim_next_effect() last gave the caller to send. */
    struct buf bytes;
    struct rng rng;
    struct swim_stats stats;
};

/* --- swim_members.c: the table of members, and how rumours change it. */

void swim_members_init(struct swim *swim);
void swim_members_deinit(struct swim *swim);
struct swim_entry *swim_entry(const struct swim *swim, uint64_t id);

/* Returns the live member with the next higher id after this node's, wrapping around to the lowest.
 * Returns NULL if no other member is alive. */
struct swim_entry *swim_successor(const struct swim *swim);

/* Sets this node's incarnation and spreads a rumour with what it announces about itself. The rumour
 * goes into every packet to a member until that member answers, so that it reaches all members and
 * not just a random few. */
void swim_announce(struct swim *swim, uint64_t incarnation);

/* Applies a rumour to the table of members, unless it is outdated or implausible. */
void swim_believe(struct swim *swim, const struct rumour *rumour, uint64_t now_ns);

/* Stores the name, role preference, zone and format versions that a member has sent about itself
 * over its TCP link. UDP packets cannot override these afterwards. Call after swim_believe() for
 * the same rumour. */
void swim_introduce(struct swim *swim, const struct rumour *rumour);

/* Takes the word of a linked node, from its table, about a member with SWIM_LINK_INDIRECT: that it
 * is alive, and its name. Call after swim_believe() for the same rumour. */
void swim_take_word(struct swim *swim, const struct rumour *rumour, uint64_t now_ns);

/* Brings the next exchange of tables forward, to at most a second from now. */
void swim_exchange_soon(struct swim *swim);

/* Suspects a member because this node's probe of it has failed. */
void swim_accuse(struct swim *swim, struct swim_entry *entry, uint64_t now_ns);

/* Declares dead every suspect whose suspicion has timed out. */
void swim_expire_suspects(struct swim *swim, uint64_t now_ns);
uint64_t swim_next_expiry_ns(const struct swim *swim);

void swim_forget_old(struct swim *swim, uint64_t now_ns);

/* Returns the factor (not a duration) by which timeouts for this member are stretched: 1 + this
 * node's health score, but at least `stretch`. It is 1 if the member's link is down, which is
 * evidence enough. */
uint64_t swim_timeout_factor(const struct swim *swim, const struct swim_entry *entry);

/* Returns true if the member's link is up or a packet from it arrived recently. Other nodes'
 * suspicions of it are then not believed. */
bool swim_has_recent_contact(const struct swim_entry *entry, uint64_t now_ns);

struct rumour swim_rumour_of(const struct swim_entry *entry, bool with_about, uint64_t now_ns);

/* Queues the member's current state as a rumour, at the front, so that the next packet carries
 * it. */
void swim_disseminate(struct swim *swim, struct swim_entry *entry);

/* Queues a packet; drops it if the queue is full. */
void swim_send(struct swim *swim, uint64_t to_id, enum packet_type type, uint32_t number,
               uint64_t subject_id);

/* In swim_isolation.c: checks whether this node reaches at least half of the live members, and
 * announces a lasting change. */
void swim_check_isolation(struct swim *swim, uint64_t now_ns);

#endif
