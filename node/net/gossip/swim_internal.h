/* What the files of swim share; nobody else includes it. */
#ifndef NODE_NET_GOSSIP_SWIM_INTERNAL_H_
#define NODE_NET_GOSSIP_SWIM_INTERNAL_H_

#include "fsm/base/list.h"
#include "fsm/base/rng.h"
#include "fsm/base/units.h"
#include "node/net/gossip/swim.h"

#define ACCUSERS_MAX 4u  /* more end no suspicion sooner */
#define PROBES_MAX   32u /* of this node's own and for others */
#define PARCELS_MAX  128u
#define HEALTH_MAX   3u
#define MISSES_MAX   3u /* some packets are lost on the best of networks */

#define SWIM_REVIVE_NS (500 * NS_PER_MS) /* between the dead who are asked whether they are */

/* A member and what this node does about it. */
struct swim_entry {
    struct swim_member member;
    struct list news; /* linked while there is something to tell of it */
    uint8_t transmits_left;
    struct list changed; /* linked until its CHANGED effect was taken */
    struct list suspect; /* linked while suspected */
    uint64_t accusers[ACCUSERS_MAX];
    unsigned accuser_count;
    uint64_t by_id;       /* who is named in the rumour about it */
    uint64_t gone_ns;     /* since when others say that it is dead; 0: they don't */
    bool unanswered;      /* this node has asked in vain */
    unsigned misses;      /* packets that asked it in vain, one after the other */
    bool accused;         /* others suspect this incarnation, we know better and tell it so */
    bool knows_us;        /* it has answered a packet that said who we are */
    bool introduced;      /* by itself, over its link */
    uint64_t received_ns; /* its last packet */
    uint64_t voucher_id;  /* who said last that it reaches it, and is asked again; 0: nobody */
};

struct probe {
    uint32_t number; /* 0: free */
    uint64_t subject_id;
    uint64_t for_id; /* on whose behalf; 0: our own */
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
    struct swim_entry **entries; /* all but this node, by id */
    uint32_t count;
    struct swim_entry **order; /* in which they are asked; shuffled each time around */
    uint32_t order_at;
    bool successors_turn; /* to be asked, in this period */
    uint64_t urgent_id;   /* to be asked next: its link broke */

    struct probe probes[PROBES_MAX];
    uint32_t number_last;
    struct parcel parcels[PARCELS_MAX]; /* a ring; what does not fit is lost, as packets are */
    uint32_t parcel_first;
    uint32_t parcel_count;
    struct list news; /* what was told least first */
    struct list changed;
    struct list suspects;

    unsigned health;
    uint64_t exchange_id; /* 0: none is due */
    unsigned exchanges;   /* since the start */
    uint64_t tick_ns;     /* the last one */
    uint64_t period_ns;   /* when the next member is asked; likewise the next four */
    uint64_t news_ns;
    uint64_t exchange_ns;
    uint64_t revive_ns;
    uint64_t isolation_checked_ns; /* when this node looked last whether it is isolated */
    uint64_t wrong_for_ns; /* for so long the others have been told the wrong thing of that */

    struct buf bytes; /* of the effect that was taken last */
    struct rng rng;
    struct swim_stats stats;
};

/* --- swim_members.c: who is known, and what is believed of them. */

void swim_members_init(struct swim *swim);
void swim_members_deinit(struct swim *swim);
struct swim_entry *swim_entry(const struct swim *swim, uint64_t id);

/* The next by id after this node that is alive, the lowest after the highest; NULL: none is. */
struct swim_entry *swim_successor(const struct swim *swim);

/* This node says something new of itself: that has to reach everybody, not only whom it is told to
 * by chance. */
void swim_announce(struct swim *swim, uint64_t incarnation);

/* Judge a rumour that came from a member or was found here. */
void swim_believe(struct swim *swim, const struct rumour *rumour, uint64_t now_ns);

/* What a member says of itself over its link, after swim_believe(). */
void swim_introduce(struct swim *swim, const struct rumour *rumour);

/* This node has asked in vain. */
void swim_accuse(struct swim *swim, struct swim_entry *entry, uint64_t now_ns);

/* Suspects whose time is over are dead. */
void swim_expire_suspects(struct swim *swim, uint64_t now_ns);
uint64_t swim_next_expiry_ns(const struct swim *swim);

void swim_forget_old(struct swim *swim, uint64_t now_ns);

/* How many times as long as usual to wait for a sign of it: longer while this node hears badly,
 * unless a broken link speaks for itself. */
uint64_t swim_suspicion_timeout_ns(const struct swim *swim, const struct swim_entry *entry);

/* It is heard by this node itself, so that others' doubts are theirs. */
bool swim_has_recent_contact(const struct swim_entry *entry, uint64_t now_ns);

struct rumour swim_rumour_of(const struct swim_entry *entry, bool with_about, uint64_t now_ns);

/* Tell everybody, beginning with whoever is written to next. */
void swim_disseminate(struct swim *swim, struct swim_entry *entry);

/* Queues a packet; drops it if the queue is full. */
void swim_send(struct swim *swim, uint64_t to_id, enum packet_type type, uint32_t number,
               uint64_t subject_id);

/* --- swim_isolation.c: look whether this node reaches the others, and tell them. */

void swim_check_isolation(struct swim *swim, uint64_t now_ns);

#endif
