/* A snapshot's length is known only at its end. The table's length, which is larger, stands in. */
#include "raft/replica/snapshot_slot.h"

#include "raft/replica/replica_internal.h"

#define SMALL_LEN_MAX (4 * MIB)
#define LONG_WAIT_NS  (3 * NS_PER_S)

static uint64_t table_len(const struct replica *replica)
{
    struct fsm_stats table;
    fsm_stats(replica->adapter.fsm, &table);
    return table.memory_len;
}

/* Returns true if there is room for the table and two snapshots, of `len` bytes each. */
static bool fits_two(const struct replica *replica, uint64_t len)
{
    return replica->memory.tables_len_max == 0 || 3 * len <= replica->memory.tables_len_max;
}

/* Returns true if a snapshot that has waited since `since_ns` may join another. */
static bool may_join(const struct replica *replica, uint64_t len, uint64_t since_ns)
{
    return fits_two(replica, len) &&
           (len <= SMALL_LEN_MAX || sub_or_zero_u64(replica->now_ns, since_ns) >= LONG_WAIT_NS);
}

static bool is_receiving(const struct replica *replica)
{
    return replica->raft.snapshot.installing || replica_links_receiving(replica);
}

bool snapshot_slot_take_for_own(struct replica *replica)
{
    struct table_copies *copies = &replica->adapter.copies;
    if (may_join(replica, table_len(replica), log_limit_full_ns(replica->log_limit))) {
        return true;
    }
    if (is_receiving(replica)) {
        return false;
    }
    if (table_copies_backup_state(copies) == BACKUP_STATE_SPARE ||
        log_limit_is_exhausted(replica->log_limit)) {
        table_copies_drop_backup(copies);
    }
    enum backup_state state = table_copies_backup_state(copies);
    return state == BACKUP_STATE_NONE ||
           (state == BACKUP_STATE_WAITING && log_limit_is_exhausted(replica->log_limit));
}

bool snapshot_slot_take_for_received(struct replica *replica, size_t len)
{
    uint64_t larger_len = max_u64(len, table_len(replica));
    if (may_join(replica, larger_len, UINT64_MAX)) {
        return true;
    }
    if (replica->adapter.snapshot != nullptr || replica->raft.snapshot.installing) {
        return false;
    }
    struct table_copies *copies = &replica->adapter.copies;
    if (table_copies_backup_state(copies) == BACKUP_STATE_SPARE || !fits_two(replica, larger_len)) {
        table_copies_drop_backup(copies);
    }
    return true;
}

bool snapshot_slot_allows_two_tables(const struct replica *replica)
{
    return may_join(replica, table_len(replica), UINT64_MAX);
}

void snapshot_slot_turn(struct replica *replica)
{
    struct fsm_adapter *adapter = &replica->adapter;
    struct table_copies *copies = &adapter->copies;
    bool is_awaited = log_limit_full_ns(replica->log_limit) != UINT64_MAX;
    if (table_copies_backup_state(copies) == BACKUP_STATE_WAITING) {
        bool is_free = adapter->snapshot == nullptr && !is_receiving(replica);
        if (is_free || may_join(replica, table_len(replica), table_copies_backup_ns(copies))) {
            table_copies_begin_backup(copies, adapter->fsm);
        } else {
            is_awaited = true;
        }
    }
    if (is_awaited && adapter->snapshot != nullptr) {
        table_copy_hurry(adapter->snapshot);
    }
}

struct table_copy *replica_copy_table(struct replica *replica)
{
    CHECK(replica_running(replica));
    struct table_copy *copy =
        table_copies_request_backup(&replica->adapter.copies, replica_now(replica));
    snapshot_slot_turn(replica);
    return copy;
}
