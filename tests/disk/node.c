/* See the header. */
#include "tests/disk/node.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <uv.h>

#include "fsm/base/alloc.h"
#include "fsm/base/units.h"
#include "raft/disk/disk.h"
#include "raft/guard/status_map.h"
#include "tests/disk/failures.h"
#include "tests/disk/own_files.h"
#include "tests/disk/pool.h"
#include "tests/disk/power.h"
#include "tests/disk/world.h"

/* A close needs a few turns of the loop for its handles. After this many without any job, it hangs.
 */
#define CLOSE_IDLE_TURNS_MAX 10u

static struct {
    uv_loop_t loop;
    struct disk *disk;
    struct guard *guard;
    struct raft raft;
    struct raft_fsm fsm;
    void (*on_send)(const struct raft_message *message);
    /* Copies, with the functions that load_and_check() and append_and_record() replace. */
    struct raft_io disk_io;
    struct raft_io guard_io;
    raft_index verified_last; /* Where raft/fsck says that the log ends. */

    /* The term and the vote in messages that wait until those are stored. */
    raft_term unsent_term;
    raft_id unsent_vote;
    raft_index counted_commit;

    /* The buffer of a snapshot that is still being encoded; NULL if there is none. */
    struct raft_buffer *unfilled;
    raft_index unfilled_index;
    struct raft_io_snapshot_put rewrite;
    struct raft_snapshot rewritten;
    struct raft_io_snapshot_get read;
    raft_index read_index_min; /* The oldest snapshot that the read may bring; 0 if none runs. */
    struct raft_change change;
    bool changing;
    bool has_raft; /* True once raft_init() has succeeded. */
    bool has_failed_start;
    bool closing;
    bool closed;
} node;

/* --- the state machine, whose state is the index and the term of its last entry --------------- */

static int on_apply(struct raft_fsm *, const struct raft_buffer *buf, void **out_result)
{
    reference_check_committed(buf, node.raft.last_applied + 1);
    *out_result = nullptr;
    return 0;
}

static void fill_snapshot(void)
{
    raft_index index = node.unfilled_index;
    *node.unfilled = command_create(index, reference_latest()->entries[index].term);
    node.unfilled = nullptr;
}

/* Like the product's, it may leave the buffer empty for some turns. */
static int on_snapshot(struct raft_fsm *, struct raft_buffer *out_bufs[], unsigned *out_count)
{
    say("  takes a snapshot at %llu", node.raft.last_applied);
    world->events[EVENT_SNAPSHOT_TAKEN]++;
    raft_set_snapshot_threshold(&node.raft, UINT_MAX);
    node.unfilled = raft_calloc(1, sizeof *node.unfilled);
    node.unfilled_index = node.raft.last_applied;
    *out_bufs = node.unfilled;
    *out_count = 1;
    if (chance(700)) {
        fill_snapshot();
    }
    return 0;
}

static int on_restore(struct raft_fsm *, struct raft_buffer *buf)
{
    reference_check_committed(buf, command_index(buf));
    raft_free(buf->base);
    return 0;
}

/* --- what the reference learns ---------------------------------------------------------------- */

static int load_and_check(struct raft_io *io, raft_term *term, raft_id *vote,
                          struct raft_snapshot **snapshot, raft_index *first,
                          struct raft_entry *entries[], size_t *count)
{
    int code = node.disk_io.load(io, term, vote, snapshot, first, entries, count);
    if (code != 0) {
        return code;
    }
    raft_index last = *first + *count - 1;
    say("  loads term %llu, the snapshot at %llu, entries %llu to %llu", *term,
        *snapshot != nullptr ? (*snapshot)->index : 0, *first, last);
    reference_check_loaded(&(struct loaded){.term = *term,
                                            .vote = *vote,
                                            .snapshot = *snapshot,
                                            .first = *first,
                                            .entries = *entries,
                                            .count = *count});
    expect(last == node.verified_last, "libraft's log ends at %llu, and that of fsck at %llu", last,
           node.verified_last);
    return 0;
}

/* Adds a leading node's entries to the reference. Libraft makes some by itself: the barrier of a
 * new term, and a promotion once the server has caught up. */
static int append_and_record(struct raft_io *io, struct raft_io_append *request,
                             const struct raft_entry entries[], unsigned count,
                             raft_io_append_cb cb)
{
    for (unsigned idx = 0; idx < count && node.raft.state == RAFT_LEADER; idx++) {
        struct log *log = reference_log(node.raft.current_term);
        bool is_change = entries[idx].type == RAFT_CHANGE;
        log_append(log, entries[idx].type,
                   is_change ? members_decode(&entries[idx].buf) : (struct members){0});
        say("  appends its own %s %llu", is_change ? "change" : "entry", log->last);
        world->events[EVENT_OWN_CHANGE] += is_change;
    }
    return node.guard_io.append(io, request, entries, count, cb);
}

static void on_guard_send(void *, const struct raft_message *message)
{
    if (node.unsent_term != node.raft.current_term) {
        node.unsent_term = node.raft.current_term;
        node.unsent_vote = 0;
    }
    const struct raft_append_entries_result *result = &message->append_entries_result;
    if (message->type == RAFT_APPEND_ENTRIES_RESULT && result->rejected == 0) {
        say("  acknowledges %llu in term %llu", result->last_log_index, result->term);
        reference_promise_entries(reference_log(result->term), result->last_log_index);
    } else if (message->type == RAFT_REQUEST_VOTE_RESULT &&
               message->request_vote_result.vote_granted) {
        node.unsent_vote = message->server_id;
    } else if (message->type == RAFT_APPEND_ENTRIES) {
        node.unsent_vote = NODE_ID;
    }
    node.on_send(message);
}

/* A leader sends no acknowledgement, but counts itself for the entries that it takes for stored. */
static void record_promises(void)
{
    const struct raft *raft = &node.raft;
    if (!guard_term_pending(node.guard)) {
        reference_promise_vote(node.unsent_term, node.unsent_vote);
    }
    if (!raft->snapshot.installing) {
        reference_promise_snapshot(raft->trail.snapshot.index);
    }
    if (raft->state == RAFT_LEADER) {
        reference_promise_entries(reference_log(raft->current_term), raft->last_stored);
        bool stored = raft->commit_index <= raft->last_stored;
        world->events[stored ? EVENT_COMMIT_WITH_DISK : EVENT_COMMIT_WITHOUT_DISK] +=
            raft->commit_index > node.counted_commit;
    }
    node.counted_commit = raft->commit_index;
}

/* The node's members must be those of the last configuration in its log. */
static void check_members(void)
{
    raft_index last = raft_last_index(&node.raft);
    if (last > 0 && !node.raft.snapshot.installing) {
        expect(
            members_from(&node.raft.configuration).roles == node_log()->entries[last].members.roles,
            "the node's members are not those of entry %llu", log_change_index(node_log(), last));
    }
}

/* --- start and close -------------------------------------------------------------------------- */

/* As in the product, a failed start is closed, and any later failure ends the process. */
static void on_fatal(void *, enum status status, const char *detail)
{
    if (!node.has_failed_start) {
        failures_check_stop(status, detail);
        world->events[EVENT_STOP]++;
        _exit(0);
    }
}

static void on_report(void *, const char *line)
{
    say("  %s", line);
}

static enum status start_disk(struct raft_io **out_io, struct disk_detail *detail)
{
    struct disk_state state;
    enum status status = disk_open(world->dir, &node.disk, detail);
    status = status == STATUS_OK ? own_files_start(node.disk, detail) : status;
    if (status == STATUS_OK) {
        status =
            disk_verify(node.disk, &(struct fsck_options){.on_report = on_report}, &state, detail);
    }
    status = status == STATUS_OK ? disk_owner_record(node.disk, detail) : status;
    if (status != STATUS_OK) {
        return status;
    }
    expect(world->may_be_torn || !disk_marked(node.disk, DISK_MARK_INCOMPLETE),
           "the log is marked as incomplete, although nothing was torn");
    node.verified_last = state.last_index;

    struct disk_options options;
    disk_options_init(&options);
    options.reserve_len = power_may_fail() ? 0 : 4096; /* its rename can replace a file */
    options.on_failure = on_fatal;
    options.on_report = on_report;
    status = disk_start(node.disk, &node.loop, &options, out_io, detail);
    if (status == STATUS_OK) {
        node.disk_io = **out_io;
        (*out_io)->load = load_and_check;
    }
    return status;
}

static struct raft_io *start_guard(struct raft_io *backend)
{
    struct guard_options options;
    guard_options_init(&options);
    options.on_send = on_guard_send;
    options.on_fatal = on_fatal;
    options.owner_ticks = true;
    options.snapshot_pause_ms = 0;
    options.committed_index = disk_watermark(node.disk);
    node.guard = guard_create(backend, &options);
    struct raft_io *io = guard_io(node.guard);
    node.guard_io = *io;
    io->append = append_and_record;
    return io;
}

/* Returns libraft's error code. */
static int start_raft(struct raft_io *io)
{
    struct raft *raft = &node.raft;
    node.fsm = (struct raft_fsm){
        .version = 1, .apply = on_apply, .snapshot = on_snapshot, .restore = on_restore};
    int code = raft_init(raft, io, &node.fsm, NODE_ID, address_of(NODE_ID));
    if (code != 0) {
        return code;
    }
    node.has_raft = true;
    raft->tracer = nullptr;
    raft_seed(raft, 1);
    raft_set_pre_vote(raft, true);
    raft_set_capacity_threshold(raft, 0);
    raft_set_max_inflight_entries(raft, chance(500) ? 2 : 32); /* logs are short here */
    raft_set_snapshot_threshold(raft, UINT_MAX);
    if (node.verified_last == 0 && !world->joins) {
        struct raft_configuration configuration;
        members_to(members_initial(), &configuration);
        code = raft_bootstrap(raft, &configuration);
        raft_configuration_close(&configuration);
        node.verified_last = 1;
    }
    code = code == 0 ? raft_start(raft) : code;
    raft_set_heartbeat_timeout(raft, 5);
    return code;
}

static enum status start(struct disk_detail *detail)
{
    struct raft_io *backend = nullptr;
    enum status status = start_disk(&backend, detail);
    if (status != STATUS_OK) {
        return status;
    }
    int code = start_raft(start_guard(backend));
    if (code != 0) {
        const char *why = disk_failure(node.disk);
        (void)snprintf(detail->text, sizeof detail->text, "%s",
                       why != nullptr ? why : node.raft.errmsg);
        return status_from_raft(code);
    }
    check_members();
    if (!disk_marked(node.disk, DISK_MARK_INCOMPLETE)) {
        return STATUS_OK;
    }
    /* The reference has found nothing missing, as the replica's audit would. */
    world->events[EVENT_TORN_LOG]++;
    return disk_mark_store(node.disk, DISK_MARK_INCOMPLETE, false, detail);
}

bool node_start(void (*on_send)(const struct raft_message *message))
{
    node.on_send = on_send;
    CHECK(uv_loop_init(&node.loop) == 0);
    struct disk_detail detail = {""};
    enum status status = start(&detail);
    if (status != STATUS_OK) {
        failures_check_stop(status, detail.text);
        node.has_failed_start = true;
        return false;
    }
    world->may_be_torn = false;
    disk_tick(node.disk, ms_to_ns(world->now_ms), false);
    return true;
}

static void on_disk_closed(void *)
{
    expect(pool_is_empty(), "a job outlives the close");
    node.closed = true;
}

static void on_raft_closed(struct raft *)
{
    if (node.guard != nullptr) {
        guard_destroy(node.guard);
    }
    if (node.disk != nullptr) {
        disk_close(node.disk, on_disk_closed, nullptr);
    } else {
        node.closed = true;
    }
}

void node_close(void)
{
    node.closing = true;
    if (node.has_raft) {
        raft_close(&node.raft, on_raft_closed);
    } else {
        on_raft_closed(nullptr);
    }
    for (unsigned idle = 0; !node.closed; idle = pool_is_empty() ? idle + 1 : 0) {
        expect(idle < CLOSE_IDLE_TURNS_MAX, "the close hangs");
        node_run_pool();
        node_end_turn();
    }
    node_end_turn();
    expect(uv_loop_close(&node.loop) == 0, "a handle outlives the close");
    memset(&node, 0, sizeof node); /* or its pointers would hide a leak */
}

/* --- turns ------------------------------------------------------------------------------------ */

struct raft *node_raft(void)
{
    return &node.raft;
}

struct guard *node_guard(void)
{
    return node.guard;
}

const struct log *node_log(void)
{
    return reference_log(guard_entry_term(node.guard, raft_last_index(&node.raft)));
}

void node_receive(raft_id id, struct raft_message *message)
{
    message->server_id = id;
    message->server_address = address_of(id);
    (void)guard_receive(node.guard, message);
    check_members();
}

void node_end_turn(void)
{
    if (!node.closing) {
        if (node.unfilled != nullptr && chance(300)) {
            fill_snapshot();
        }
        (void)guard_notify_commit(node.guard);
        guard_end_turn(node.guard);
        record_promises();
        own_files_note(node.disk);
        check_members();
        if (!node.raft.snapshot.installing) {
            (void)disk_snapshot_lost(node.disk, node.raft.trail.snapshot.index);
        }
        disk_note_durable(node.disk, guard_durable_index(node.guard));
        disk_note_configuration(node.disk, node.raft.configuration_committed_index);
    }
    (void)uv_run(&node.loop, UV_RUN_NOWAIT);
}

static void run_jobs(bool hurry)
{
    pool_step();
    while (pool_run(hurry)) {
        if (chance(world->turn_per_mille)) {
            node_end_turn();
        }
    }
}

void node_run_pool(void)
{
    run_jobs(false);
}

void node_settle(void)
{
    say("the pool catches up");
    do {
        run_jobs(true);
        node_end_turn();
    } while (!pool_is_empty() || node.unfilled != nullptr);
    expect(!guard_term_pending(node.guard), "the write of the term hangs");
    expect(guard_pending_entries(node.guard) == 0, "a write of entries hangs");
    expect(!node.raft.legacy.snapshot_taking, "the write of a snapshot hangs");
    expect(!node.raft.snapshot.installing, "the installation of a snapshot hangs");
    expect(node.read_index_min == 0, "the read of a snapshot hangs");
}

/* A follower gets no tick, so that it campaigns only when followers.c lets it. */
void node_tick(void)
{
    node_end_turn();
    disk_tick(node.disk, ms_to_ns(world->now_ms), guard_pending_entries(node.guard) > 0);
    if (node.raft.state == RAFT_LEADER) {
        guard_tick(node.guard);
    }
}

void node_change_mark(void)
{
    own_files_change_mark(node.disk);
}

/* --- proposals -------------------------------------------------------------------------------- */

static bool may_propose(void)
{
    return node.raft.state == RAFT_LEADER && raft_last_index(&node.raft) < LOG_INDEX_MAX;
}

static void on_command_done(struct raft_apply *request, int, void *)
{
    free(request);
}

void node_propose_command(void)
{
    struct raft *raft = &node.raft;
    if (may_propose()) {
        struct raft_buffer buf = command_create(raft_last_index(raft) + 1, raft->current_term);
        struct raft_apply *request = xcalloc(1, sizeof *request);
        expect(raft_apply(raft, request, &buf, 1, on_command_done) == 0, "a command is refused");
    }
}

static void on_change_done(struct raft_change *, int)
{
    node.changing = false;
}

void node_propose_change(void)
{
    struct raft *raft = &node.raft;
    if (!may_propose() || node.changing ||
        guard_entry_term(node.guard, raft->commit_index) != raft->current_term) {
        return;
    }
    raft_id id = between(STEADY_ID_LAST + 1, ID_MAX);
    int role = members_role(members_from(&raft->configuration), id);
    int wanted = (role + (int)between(1, ROLE_ABSENT)) % (ROLE_ABSENT + 1);
    int code = 0;
    if (role == ROLE_ABSENT) {
        code = raft_add(raft, &node.change, id, address_of(id), on_change_done);
    } else if (wanted == ROLE_ABSENT) {
        code = raft_remove(raft, &node.change, id, on_change_done);
    } else {
        code = guard_assign(node.guard, &node.change, id, wanted, on_change_done);
    }
    expect(code == 0, "a change is refused: %s", raft_strerror(code));
    node.changing = true;
}

/* --- snapshots -------------------------------------------------------------------------------- */

/* Libraft takes it at its next step. */
void node_take_snapshot(void)
{
    if (!node.raft.legacy.snapshot_taking && node.raft.commit_index > 1) {
        raft_set_snapshot_trailing(&node.raft, (unsigned)between(1, chance(500) ? 4 : 100));
        raft_set_snapshot_threshold(&node.raft, 1);
    }
}

static void snapshot_clear(struct raft_snapshot *snapshot)
{
    raft_configuration_close(&snapshot->configuration);
    raft_free(snapshot->bufs[0].base);
    raft_free(snapshot->bufs);
}

static void on_rewritten(struct raft_io_snapshot_put *, int status)
{
    world->events[EVENT_SNAPSHOT_REWRITTEN] += status == 0;
    snapshot_clear(&node.rewritten);
    node.raft.legacy.snapshot_taking = false;
}

void node_rewrite_snapshot(void)
{
    struct raft *raft = &node.raft;
    if (raft->legacy.snapshot_taking || raft->snapshot.installing ||
        raft->trail.snapshot.index == 0) {
        return;
    }
    say("rewrites its snapshot");
    struct raft_snapshot *snapshot = &node.rewritten;
    *snapshot = (struct raft_snapshot){.index = raft->commit_index,
                                       .term = guard_entry_term(node.guard, raft->commit_index),
                                       .configuration_index = raft->configuration_committed_index};
    members_to(members_from(&raft->configuration_committed), &snapshot->configuration);
    (void)on_snapshot(&node.fsm, &snapshot->bufs, &snapshot->n_bufs);
    raft->legacy.snapshot_taking = true;
    CHECK(raft->io->snapshot_put(raft->io, UINT_MAX, &node.rewrite, snapshot, on_rewritten) == 0);
}

static void on_read(struct raft_io_snapshot_get *, struct raft_snapshot *snapshot, int status)
{
    CHECK(status == 0);
    /* A read fails if its file is pruned meanwhile. The guard then makes up an empty snapshot. */
    if (snapshot->index != UINT64_MAX) {
        expect(snapshot->index >= node.read_index_min, "an outdated snapshot is read");
        reference_check_snapshot(snapshot);
    }
    node.read_index_min = 0;
    snapshot_clear(snapshot);
    raft_free(snapshot);
}

void node_read_snapshot(void)
{
    if (node.read_index_min == 0 && reference_promised_snapshot() != 0) {
        say("reads its snapshot");
        node.read_index_min = reference_promised_snapshot();
        CHECK(node.raft.io->snapshot_get(node.raft.io, &node.read, on_read) == 0);
    }
}
