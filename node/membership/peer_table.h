/* Which nodes are known and where they are reached, and the file that remembers it.
 *
 * A node's id never changes, its address may. The address that a node says of itself on its own
 * link counts; what others say of it only fills a gap. Who is gone stays for as long as gossip
 * remembers it, counted while this node runs, so that a long outage of everybody forgets nobody.
 * The file is a hint and no more: without it a node needs one seed, with it it finds its cluster
 * again by itself. Pure: text in, text out. */
#ifndef NODE_MEMBERSHIP_PEER_TABLE_H_
#define NODE_MEMBERSHIP_PEER_TABLE_H_

#include "fsm/base/buf.h"
#include "fsm/base/status.h"
#include "node/net/gossip/packet.h"

#define PEER_TABLE_MAX              1024u
#define PEER_ADDRESS_LEN_MAX        128u /* with the NUL */
#define PEER_TABLE_FILE_LEN_MAX     (512u * 1024u)
#define PEER_TABLE_BOOT_COUNTER_MAX (1ull << 40) /* the wall clock's 256ths of a second in 2106 */

struct peer {
    uint64_t id;
    char address[PEER_ADDRESS_LEN_MAX];
    bool self_reported;
    char name[MEMBER_NAME_LEN_MAX + 1]; /* empty: not known, as the next two */
    char version[MEMBER_VERSION_LEN_MAX + 1];
    char zone[MEMBER_ZONE_LEN_MAX + 1];
    enum member_preference
        preference; /* this and the next two as in struct member_about; 0: not known */
    uint16_t format_min;
    uint16_t format_max;
    uint32_t gone_s;        /* for how long it has been dead; 0: it was alive */
    int64_t wall_ahead_ms;  /* its wall clock, as seen last; not in the file, as the next three */
    uint64_t wall_at_0_s;   /* what it showed when our loop's clock was 0; 0: not known */
    uint64_t trust_version; /* of the cluster's keys that it has taken over, as it said last */
    bool missed;            /* a frame to it was dropped that nobody will ask for */
};

struct peer_table {
    uint64_t boot_counter; /* number of the start that wrote this; 0: not known */
    struct peer *items;    /* owned, in the order of ids */
    uint32_t count;
    char self_address[PEER_ADDRESS_LEN_MAX]; /* where this node listened last; "" at first */
};

void peer_table_init(struct peer_table *peers);
void peer_table_deinit(struct peer_table *peers);

/* Learn an address. True when something changed. Refused (false) for id 0, for an address that is
 * too long, and for a new peer beyond PEER_TABLE_MAX. */
bool peer_table_learn(struct peer_table *peers, uint64_t id, struct slice address,
                      bool self_reported);

/* NULL when unknown. Valid until the next peer_table_learn or peer_table_forget. */
const struct peer *peer_table_find(const struct peer_table *peers, uint64_t id);

/* What gossip knows of a peer, beside its address. Nothing happens where the peer is unknown. */
void peer_table_describe(struct peer_table *peers, uint64_t id, const struct member_about *about,
                         uint32_t gone_s);

/* The other way round, for gossip to begin with. */
void peer_about(const struct peer *peer, struct member_about *out_about);

/* Sets `missed`. Nothing happens where the peer is unknown. */
void peer_table_note_missed(struct peer_table *peers, uint64_t id);

void peer_table_forget(struct peer_table *peers, uint64_t id);

/* The file's text. Ephemeral nodes are left out: those that live will dial this one. */
void peer_table_encode(const struct peer_table *peers, struct buf *out);

/* Take over what a file says, also one of the first version, which had nothing but addresses.
 * STATUS_MALFORMED leaves the peers as they were. */
NODISCARD enum status peer_table_decode(struct peer_table *peers, struct slice text);

#endif
