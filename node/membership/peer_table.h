/* The table of known nodes and their addresses, and the format of the `peers` file that stores it.
 *
 * A node's id never changes, but its address may. The address that a node reports on its own link
 * is authoritative; an address from other nodes is used only if none is known. A dead peer stays as
 * long as gossip remembers it. That time counts only while this node runs, so a long outage of the
 * whole cluster forgets no peer. The file is only a hint: with it a node finds its cluster again by
 * itself, and without it the node needs one seed address. Pure: the caller reads and writes the
 * file. */
#ifndef NODE_MEMBERSHIP_PEER_TABLE_H_
#define NODE_MEMBERSHIP_PEER_TABLE_H_

#include "fsm/base/buf.h"
#include "fsm/base/status.h"
#include "node/net/gossip/packet.h"
#include "node/net/transport.h"

#define PEER_TABLE_MAX 1024u

/* Most bytes in a peer's network address, including the final NUL. */
#define PEER_ADDRESS_LEN_MAX    128u
#define PEER_TABLE_FILE_LEN_MAX (512u * 1024u)

/* Largest valid boot counter, the number that tells a node's later starts from its earlier ones. It
 * corresponds to the wall clock in the year 2106, in 256ths of a second. */
#define PEER_TABLE_BOOT_COUNTER_MAX (1ull << 40)

struct peer {
    uint64_t id;
    char address[PEER_ADDRESS_LEN_MAX];
    bool self_reported;
    /* The peer's name as it gossips it; empty if unknown. The fields `version` and `zone` are
     * filled in the same way. */
    char name[MEMBER_NAME_LEN_MAX + 1];
    char version[MEMBER_VERSION_LEN_MAX + 1];
    char zone[MEMBER_ZONE_LEN_MAX + 1];
    /* The peer's role preference and range of log formats, as it gossips them; 0: unknown. */
    enum member_preference preference;
    uint16_t format_min;
    uint16_t format_max;
    /* How long the peer has been dead; 0: it was alive at the last update from gossip. */
    uint32_t gone_s;
    /* How far the peer's wall clock was ahead of this node's at its last report. This field and
     * those below are not stored in the `peers` file. */
    int64_t wall_ahead_ms;
    /* The peer's wall clock, in seconds, at the moment when this node's monotonic clock read 0.
     * Adding the monotonic time gives the peer's wall clock now. 0: unknown. */
    uint64_t wall_at_0_s;
    uint64_t trust_version; /* version of the cluster's keys that the peer last reported having */
    /* A frame to the peer was dropped. The peer will not ask for it, so this node has to send it
     * again. */
    bool missed;
    enum link_need need;
};

struct peer_table {
    /* The boot counter (which grows with each start of this node) of the process that wrote the
     * `peers` file; 0: unknown. */
    uint64_t boot_counter;
    struct peer *items; /* owned; sorted by id */
    uint32_t count;
    /* The address that this node last listened on, or "". */
    char self_address[PEER_ADDRESS_LEN_MAX];
};

void peer_table_init(struct peer_table *peers);
void peer_table_deinit(struct peer_table *peers);

/* Records a peer's address, adding the peer if it is new. A known address is replaced only if the
 * new one is `self_reported`. Returns true if a peer was added or its address changed. Ignores id
 * 0, an address that is malformed or too long, and a new peer beyond PEER_TABLE_MAX. */
bool peer_table_learn(struct peer_table *peers, uint64_t id, struct slice address,
                      bool self_reported);

/* Returns the peer with this id, or NULL. The pointer is valid until the next peer_table_learn() or
 * peer_table_forget(). */
const struct peer *peer_table_find(const struct peer_table *peers, uint64_t id);

/* Stores what gossip knows about a peer, except its address, and how long it has been dead. Does
 * nothing if the peer is unknown. */
void peer_table_describe(struct peer_table *peers, uint64_t id, const struct member_about *about,
                         uint32_t gone_s);

/* Converts a stored peer into gossip's description of a member, to seed gossip at startup. */
void peer_about(const struct peer *peer, struct member_about *out_about);

/* Records in the peer's `missed` flag that a frame to it was dropped and has to be sent again. Does
 * nothing if the peer is unknown. */
void peer_table_note_missed(struct peer_table *peers, uint64_t id);

void peer_table_forget(struct peer_table *peers, uint64_t id);

/* Appends the contents of the `peers` file to `out`. Ephemeral nodes are left out, since the live
 * ones will dial this node. */
void peer_table_encode(const struct peer_table *peers, struct buf *out);

/* Replaces the table with the contents of a `peers` file. Also reads version 1, which had only
 * addresses. Returns MALFORMED, and leaves the table unchanged, if the file cannot be parsed. */
[[nodiscard]] enum status peer_table_decode(struct peer_table *peers, struct slice text);

#endif
