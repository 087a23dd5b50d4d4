# The replicated state: `fsm-base` is what everything else may use, `fsm` the state machine. Neither
# knows libuv, libraft, a clock or a socket, and nothing here may be linked to one.
tenure_library(fsm-base SOURCES
    base/buf.c
    base/check.c
    base/duration.c
    base/hash.c
    base/heap.c
    base/limit.c
    base/mp_codec.c
    base/mp_scan.c
    base/rng.c
    base/status.c
    base/suggest.c
    base/tree.c
    base/utf8.c
    base/violation.c
    codec/types.c
)
tenure_library(fsm SOURCES
    fsm.c
    fsm_admin.c
    fsm_describe.c
    fsm_forget.c
    fsm_keys.c
    fsm_lease.c
    fsm_order.c
    fsm_permits.c
    fsm_query.c
    fsm_queue.c
    fsm_sets.c
    fsm_swap.c
    codec/changes.c
    codec/command.c
    codec/command_codec.c
    codec/operations.c
    codec/policy.c
    codec/result.c
    snapshot/invariants.c
    snapshot/invariants_permits.c
    snapshot/snapshot.c
    snapshot/snapshot_load.c
    snapshot/snapshot_permits.c
    snapshot/snapshot_rows.c
    tables/channels.c
    tables/expiry.c
    tables/invites.c
    tables/key_index.c
    tables/key_order.c
    tables/lease_table.c
    tables/marks.c
    tables/origin_table.c
    tables/owner_index.c
    tables/semaphores.c
    tables/tally.c
    tables/tickets.c
    LIBS fsm-base
)
