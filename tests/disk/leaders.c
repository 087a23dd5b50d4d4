/* See the header. */
#include "tests/disk/leaders.h"

#include <string.h>

#include "fsm/base/units.h"
#include "tests/disk/node.h"
#include "tests/disk/world.h"

/* The longest entries of one message together must fit into a segment. */
#define MESSAGE_ENTRIES_MAX 12u

/* Returns a number up to `last` that is at most `distance` below it, and at least `min`. */
static uint64_t shortly_before(uint64_t last, uint64_t distance, uint64_t min)
{
    return between(max_u64(sub_or_zero_u64(last, distance), min), last);
}

/* Returns the latest leader's log if that is a peer's and has room, and otherwise NULL. */
static struct log *growing_log(void)
{
    struct log *log = reference_latest();
    return log->leader_id != NODE_ID && log->last < LOG_INDEX_MAX ? log : nullptr;
}

static void append_commands(uint64_t count)
{
    for (struct log *log; count > 0 && (log = growing_log()) != nullptr; count--) {
        log_append(log, RAFT_COMMAND, (struct members){0});
    }
}

static void request_vote(const struct log *log)
{
    struct raft_message message = {
        .type = RAFT_REQUEST_VOTE,
        .request_vote = {.version = 2,
                         .term = log->term,
                         .candidate_id = log->leader_id,
                         .last_log_index = log->last,
                         .last_log_term = log->entries[log->last].term,
                         .disrupt_leader = true},
    };
    node_receive(log->leader_id, &message);
}

void leaders_elect(void)
{
    const struct log *latest = reference_latest();
    if (latest->term == TERM_MAX) {
        return;
    }
    /* An earlier leader's log brings back entries that the node has truncated. */
    const struct log *source = reference_log(shortly_before(latest->term, 3, 1));
    if (chance(600) || !reference_may_lead(source, source->last)) {
        source = latest;
    }
    raft_index commit = reference_committed();
    raft_index last = shortly_before(source->last, chance(500) ? LOG_INDEX_MAX : 4, commit);
    struct log *log = reference_begin_term(between(STEADY_ID_FIRST, STEADY_ID_LAST), source, last);
    log->commit = chance(500) ? commit : between(1, commit);
    say("leader %llu has the log of leader %llu up to %llu", log->term, source->term, last);
    if (chance(300)) {
        request_vote(log);
    }
    append_commands(1);
}

void leaders_commit(void)
{
    const struct log *log = reference_latest();
    if (log->leader_id != NODE_ID) {
        reference_commit(chance(300) ? log->last : between(reference_committed(), log->last));
    }
}

void leaders_change_members(void)
{
    struct log *log = growing_log();
    if (log == nullptr || log_change_index(log, log->last) > log->commit ||
        log->entries[log->commit].term != log->term) {
        return;
    }
    struct members members = log->entries[log->last].members;
    if (members_role(members, NODE_ID) != RAFT_VOTER) {
        members = members_with(members, NODE_ID, RAFT_VOTER);
    } else if (chance(150)) {
        members = members_with(members, NODE_ID, RAFT_STANDBY);
    } else {
        raft_id id = between(STEADY_ID_LAST + 1, ID_MAX);
        int role = (members_role(members, id) + (int)between(1, ROLE_ABSENT)) % (ROLE_ABSENT + 1);
        members = members_with(members, id, role);
    }
    log_append(log, RAFT_CHANGE, members);
    say("leader %llu changes the members at %llu", log->term, log->last);
}

/* --- messages --------------------------------------------------------------------------------- */

/* Mostly returns the latest leader's log, and sometimes an earlier one's, whose message is late.
 * Returns NULL if the node led that term. */
static const struct log *choose_sender(void)
{
    raft_term latest = reference_latest()->term;
    const struct log *log = reference_log(chance(920) ? latest : shortly_before(latest, 2, 2));
    return log->leader_id != NODE_ID ? log : nullptr;
}

/* Returns how far the node's log agrees with `log`, which a real leader finds by probing. */
static raft_index match_index(const struct log *log)
{
    raft_index index = min_u64(raft_last_index(node_raft()), log->last);
    while (index > 1 && guard_entry_term(node_guard(), index) != log->entries[index].term) {
        index--;
    }
    return index;
}

/* Returns the entries after `prev` in one batch, as raft/wire decodes them. */
static struct raft_entry *encode_entries(const struct log *log, raft_index prev, unsigned count)
{
    struct raft_entry *entries = raft_calloc(count, sizeof *entries);
    size_t len = 0;
    for (unsigned idx = 0; idx < count; idx++) {
        struct entry entry = log->entries[prev + 1 + idx];
        entries[idx].term = entry.term;
        entries[idx].type = entry.type;
        entries[idx].buf = entry_encode(entry, prev + 1 + idx);
        len += entries[idx].buf.len;
    }
    uint8_t *batch = raft_malloc(len);
    uint8_t *at = batch;
    for (struct raft_entry *entry = entries; entry < entries + count; entry++) {
        memcpy(at, entry->buf.base, entry->buf.len);
        raft_free(entry->buf.base);
        entry->buf.base = at;
        entry->batch = batch;
        at += entry->buf.len;
    }
    return entries;
}

/* Delivers a message with the part of `log` from `first` to `last`, and counts what it truncates.
 */
static void deliver(const struct log *log, raft_index first, raft_index last,
                    struct raft_message *message)
{
    if (log->term >= node_raft()->current_term) {
        reference_allow_truncation(log, first, last);
    }
    raft_index old_last = raft_last_index(node_raft());
    const struct log *old = old_last > 0 ? node_log() : nullptr;
    node_receive(log->leader_id, message);
    if (old == nullptr || message->type != RAFT_APPEND_ENTRIES) {
        return;
    }
    raft_index kept = match_index(old);
    if (kept < old_last) {
        say("  truncates its log after %llu", kept);
        world->events[EVENT_TRUNCATION]++;
        world->events[EVENT_TRUNCATED_CHANGE] += log_change_index(old, old_last) > kept;
        world->events[EVENT_TRUNCATED_OWN_ENTRY] += old->leader_id == NODE_ID;
    }
}

void leaders_send_entries(void)
{
    append_commands(chance(800) ? between(1, 3) : between(0, MESSAGE_ENTRIES_MAX));
    const struct log *log = choose_sender();
    if (log == nullptr) {
        return;
    }
    raft_index prev = match_index(log);
    if (chance(150)) {
        /* A leader that has missed the answers repeats entries that the node may have compacted. */
        prev = shortly_before(min_u64(prev + 2, log->last), chance(800) ? 5 : LOG_INDEX_MAX, 0);
    }
    unsigned count =
        (unsigned)min_u64(log->last - prev, chance(300) ? between(0, 2) : MESSAGE_ENTRIES_MAX);
    say("leader %llu sends %u entries after %llu, commit %llu", log->term, count, prev,
        log->commit);
    struct raft_message message = {
        .type = RAFT_APPEND_ENTRIES,
        .append_entries = {.term = log->term,
                           .prev_log_index = prev,
                           .prev_log_term = log->entries[prev].term,
                           .leader_commit = log->commit,
                           .entries = count > 0 ? encode_entries(log, prev, count) : nullptr,
                           .n_entries = count},
    };
    deliver(log, prev + 1, prev + count, &message);
}

void leaders_send_snapshot(void)
{
    if (chance(700)) {
        append_commands(between(1, 8));
        leaders_commit();
    }
    const struct log *log = choose_sender();
    if (log == nullptr) {
        return;
    }
    raft_index index_min = max_u64(2, chance(900) ? match_index(log) + 1 : 0);
    if (index_min > log->commit) {
        return;
    }
    raft_index index = between(index_min, log->commit);
    struct entry entry = log->entries[index];
    say("leader %llu sends the snapshot at %llu", log->term, index);
    struct raft_message message = {
        .type = RAFT_INSTALL_SNAPSHOT,
        .install_snapshot = {.term = log->term,
                             .last_index = index,
                             .last_term = entry.term,
                             .conf_index = log_change_index(log, index),
                             .data = command_create(index, entry.term)},
    };
    members_to(entry.members, &message.install_snapshot.conf);
    bool was_installing = node_raft()->snapshot.installing;
    deliver(log, 1, index, &message);
    world->events[EVENT_SNAPSHOT_INSTALLED] += !was_installing && node_raft()->snapshot.installing;
}
