# The only folder that knows libraft. Everything that links `raft-side` gets libraft's archive,
# libuv, lz4 and liburing with it.
tenure_library(raft-side SOURCES
    batch.c
    change_rules.c
    cluster_clock.c
    crc32.c
    disk.c
    disk_check.c
    disk_check_list.c
    disk_check_log.c
    disk_cut.c
    disk_files.c
    disk_old.c
    disk_retry.c
    disk_shelf.c
    disk_snapshot.c
    disk_trace.c
    disk_watch.c
    file_calls.c
    fsm_adapter.c
    guard.c
    guard_election.c
    guard_log.c
    guard_progress.c
    guard_receive.c
    guard_send.c
    guard_snapshots.c
    log_audit.c
    log_history.c
    log_write.c
    message_codec.c
    read_index.c
    recovery.c
    replica.c
    replica_entries.c
    replica_links.c
    replica_members.c
    replica_reads.c
    replica_snapshots.c
    replica_turn.c
    snapshot_transfer.c
    status_map.c
    LIBS fsm Tenure::raft
)
