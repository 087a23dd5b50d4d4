# The replicated state: `fsm-base` is what everything else may use, `fsm` the state machine. Neither
# knows libuv, libraft, a clock or a socket, and nothing here may be linked to one.
tenure_library(fsm-base SOURCES
    base/buf.c
    base/check.c
    base/duration.c
    base/hash.c
    base/heap.c
    base/mp_codec.c
    base/mp_scan.c
    base/rng.c
    base/status.c
    base/suggest.c
    base/tree.c
    base/utf8.c
    base/violation.c
    types.c
)
tenure_library(fsm SOURCES
    changes.c
    channels.c
    command.c
    command_codec.c
    expiry.c
    fsm.c
    fsm_admin.c
    fsm_describe.c
    fsm_forget.c
    fsm_keys.c
    fsm_lease.c
    fsm_permits.c
    fsm_query.c
    fsm_queue.c
    fsm_sets.c
    fsm_swap.c
    invariants.c
    invariants_permits.c
    invites.c
    key_index.c
    key_order.c
    lease_table.c
    marks.c
    operations.c
    origin_table.c
    owner_index.c
    policy.c
    result.c
    semaphores.c
    snapshot.c
    snapshot_load.c
    snapshot_permits.c
    snapshot_rows.c
    tally.c
    tickets.c
    LIBS fsm-base
)
