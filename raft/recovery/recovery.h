/* A cluster out of what is left of one: recovery after the loss of a quorum, restore from a
 * snapshot. Both work on the directory of a node that does not run, and leave there a node that is
 * the only voter of its cluster; others join it as new.
 *
 * *Recovery* goes on with the same cluster under a higher generation. What was only in the lost
 * majority is lost, so it is for the survivor whose log is the most advanced: the one with the
 * highest (term, index) of recovery_look(). Every voter that is left behind must never start with
 * its old data again. Leases stay, each with a full TTL. The directory as it was is kept in
 * `before-generation-N`.
 *
 * *Restore* begins a new cluster with the table of a snapshot, in a directory that holds none.
 * Owners lose what they held and establish it again; teardown markers stay, with a full TTL.
 *
 * The token counter is raised to the floor, which must lie above every token that the old cluster
 * may have drawn: Unix milliseconds times 1,024. One that does not is refused.
 *
 * Whatever interrupts one of them, the directory starts as it was, or refuses to until the same has
 * been repeated. */
#ifndef RAFT_RECOVERY_RECOVERY_H_
#define RAFT_RECOVERY_RECOVERY_H_

#include "fsm/fsm.h"
#include "raft/fsck/fsck.h"

#define RECOVERY_VOTERS_MAX 64u

/* What a data directory holds. */
struct recovery_found {
    struct cluster_identity cluster;
    uint64_t node_id;
    uint64_t term;      /* of the last entry */
    uint64_t index;     /* likewise */
    uint64_t term_seen; /* the latest that it has voted in: says nothing of what it holds */
    uint64_t token;     /* the last one that was drawn */
    uint64_t leases;
    unsigned repairs; /* files that a start would have mended or removed, and that were */
    bool incomplete;  /* the log may lack entries that this node has acknowledged */
    bool member;      /* of its cluster, by the last configuration that it knows */
    unsigned voter_count;
    uint64_t voters[RECOVERY_VOTERS_MAX]; /* by the last configuration, committed or not */
};

struct recovery_options {
    uint64_t token_floor;
    uint8_t random[40]; /* drawn for this once: a restored cluster's id, ... */
};
#define RECOVERY_NODE_ID_AT 24u /* ..., and the id of its node */

/* STATUS_UNINITIALISED (of no cluster, or of one that was not born yet), STATUS_IN_USE, STATUS_BUSY
 * (a recovery was interrupted: repeat it), and what disk_verify() answers. */
NODISCARD enum status recovery_look(const char *dir, struct recovery_found *out_found,
                                    struct disk_detail *out_detail);

/* *out_found is what was there, or, where this has ended a recovery that was interrupted, what
 * there is. As recovery_look(); STATUS_DENIED: the cluster has removed this node and goes on;
 * STATUS_INVALID: the floor is no higher than the last token, or too high; STATUS_DISK_FULL;
 * STATUS_UNKNOWN: done, and perhaps not after a power cut. */
NODISCARD enum status recovery_recover(const char *dir, const struct recovery_options *options,
                                       struct recovery_found *out_found,
                                       struct disk_detail *out_detail);

/* `snapshot` as snapshot_encode() gives it. STATUS_BUSY: the directory belongs to a cluster.
 * STATUS_CORRUPT, STATUS_INCOMPATIBLE (the snapshot), STATUS_INVALID (the floor), STATUS_IO. */
NODISCARD enum status recovery_restore(const char *dir, struct slice snapshot,
                                       const struct recovery_options *options,
                                       struct recovery_found *out_found,
                                       struct disk_detail *out_detail);

#endif
