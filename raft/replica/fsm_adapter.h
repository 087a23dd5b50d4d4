/* libraft's view of the state machine: raft_fsm on top of fsm/.
 *
 * Decodes each committed entry, applies it, hands its results to whoever waits for them, takes and
 * restores snapshots. Two things must never happen here: an entry skipped (this replica would
 * differ from the others for ever), and a failure answered to libraft (it would apply the entry
 * again). So apply always answers 0, and what can't be decoded ends the node by `on_fatal`; after
 * that nothing is applied any more.
 *
 * Driven by libraft inside its steps; nothing here calls libraft. */
#ifndef RAFT_REPLICA_FSM_ADAPTER_H_
#define RAFT_REPLICA_FSM_ADAPTER_H_

#include <raft.h>

#include "fsm/base/buf.h"
#include "fsm/command_codec.h"
#include "fsm/fsm.h"
#include "fsm/snapshot.h"
#include "raft/replica/table_copy.h"

struct fsm_adapter_hooks {
    void *ctx;
    /* The entry at this index is about to be applied: its results will follow. True when somebody
     * here waits for them. */
    bool (*on_begin)(void *ctx, uint64_t index);
    fsm_result_cb on_result;
    /* It has been applied. */
    void (*on_applied)(void *ctx, uint64_t index, const struct entry *entry);
    /* The whole state was replaced by a snapshot. */
    void (*on_restored)(void *ctx);
    /* Called once. `detail` is valid during the call. */
    void (*on_fatal)(void *ctx, enum status status, const char *detail);
};

/* A snapshot that was loaded to verify it, so that restoring it need not do that again. */
struct loaded_snapshot {
    struct fsm *fsm;   /* owned; NULL: there is none */
    uint64_t checksum; /* snapshot_checksum() */
};

struct fsm_adapter {
    struct raft_fsm raft_fsm; /* what raft_init gets */
    struct raft *raft;        /* borrowed; its fields are read, none of its functions called */
    struct fsm *fsm;          /* owned; replaced by a restore */
    struct command_decoder *decoder;
    struct hash_key hash_key;
    struct fsm_adapter_hooks hooks;
    struct table_copies copies;
    struct table_copy *snapshot; /* owned; libraft borrows its bytes until they are on disk */
    struct raft_buffer snapshot_buffer; /* empty until it is complete */
    size_t snapshot_len;                /* of the last one that was taken or restored */
    struct loaded_snapshot prepared;    /* the one that is about to be restored */
    bool failed;
    uint64_t bytes_applied;
    /* Since the last snapshot, for the threshold. */
    uint64_t entries_since_snapshot;
    uint64_t bytes_since_snapshot;
    uint64_t snapshots_taken; /* begun, whether or not they were stored */
};

/* `raft` is the instance that will get raft_fsm. */
void fsm_adapter_init(struct fsm_adapter *adapter, struct raft *raft,
                      const struct replica_config *config, const struct fsm_adapter_hooks *hooks);

/* At the end of each turn, before the guard's: goes on with the snapshots that are being encoded.
 */
void fsm_adapter_turn(struct fsm_adapter *adapter, uint64_t now_ns);

/* Before libraft gets a peer's snapshot of the log up to `index`: loads it, so that the restore
 * can't fail after the log is gone. NULL if it may be installed, else a static sentence. An intact
 * snapshot of a newer format may: the restore ends the node, which an upgrade starts again. */
const char *fsm_adapter_prepare_restore(struct fsm_adapter *adapter,
                                        const struct raft_buffer *bytes, uint64_t index);

/* Libraft does not install it. */
void fsm_adapter_cancel_restore(struct fsm_adapter *adapter);

/* When libraft is closed, or was never started. */
void fsm_adapter_deinit(struct fsm_adapter *adapter);

#endif
