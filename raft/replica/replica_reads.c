/* Linearizable reads: rounds that confirm leadership, and waiting until an index is applied.
 *
 * What a read needs from libraft is read between its steps only: a voter's term when it asks or is
 * asked, the commit index when a round begins or a request arrives. A follower's own commit index
 * is never used, since it may go back (L1). */
#include "raft/replica/replica_internal.h"

#include "fsm/base/check.h"

/* Linearizable reads fail if no majority has confirmed this node's leadership within this many
 * election timeouts. Libraft's own check makes the leader step down in that time. */
#define ROUND_ELECTIONS_MAX 2u

static enum status read_refusal(const struct replica *replica);
static unsigned other_voters(const struct replica *replica, uint64_t *out_ids);
static struct read_point current_point(struct replica *replica);
static void begin_round(struct replica *replica, uint64_t now_ns);
static void ask(struct replica *replica, uint64_t now_ns);
static void end_round(struct replica *replica);
static void wait_applied(struct replica *replica, struct replica_read *read);
static void complete_applied(struct replica *replica);
static void complete_all(struct replica *replica, struct list *reads, enum status status);
static uint64_t round_end_ns(const struct replica *replica);
static struct replica_read *read_at(struct list *link);

enum status replica_read_start(struct replica *replica, struct replica_read *read)
{
    return replica_read_start_for(replica, read, 0, 0);
}

enum status replica_read_start_for(struct replica *replica, struct replica_read *read,
                                   uint64_t peer_id, uint64_t peer_term)
{
    enum status st = read_refusal(replica);
    if (st != STATUS_OK) {
        return st;
    }
    CHECK(read->cb != nullptr);
    list_init(&read->link);
    replica->stats.reads++;
    uint64_t voters[READ_INDEX_VOTERS_MAX];
    unsigned count = other_voters(replica, voters);
    if (read_index_request_confirms(peer_id, peer_term, replica->lead.term, voters, count)) {
        read->point = current_point(replica);
        wait_applied(replica, read);
    } else {
        read_index_add(&replica->reads, &read->link);
    }
    return STATUS_OK;
}

uint64_t replica_current_term(const struct replica *replica)
{
    return replica_running(replica) ? replica->raft.current_term : 0;
}

enum status replica_read_wait(struct replica *replica, struct replica_read *read)
{
    if (replica->closing || replica->state == REPLICA_STATE_CLOSED) {
        return STATUS_CLOSING;
    }
    if (!replica_running(replica)) {
        return replica->state == REPLICA_STATE_EMPTY ? STATUS_UNINITIALISED : STATUS_CLOSING;
    }
    if (replica->standing != REPLICA_STANDING_CONSISTENT) {
        return STATUS_QUARANTINED;
    }
    CHECK(read->cb != nullptr);
    list_init(&read->link);
    wait_applied(replica, read);
    return STATUS_OK;
}

void replica_read_cancel(struct replica *, struct replica_read *read)
{
    list_remove(&read->link);
}

void replica_reads_turn(struct replica *replica, uint64_t now_ns)
{
    if (!replica_running(replica)) {
        return;
    }
    if (replica_serving(replica)) {
        if (read_index_wants_round(&replica->reads)) {
            begin_round(replica, now_ns);
        }
        if (read_index_should_ask(&replica->reads, now_ns)) {
            ask(replica, now_ns);
        }
        if (read_index_confirmed(&replica->reads)) {
            end_round(replica);
        } else if (replica->reads.running && now_ns >= round_end_ns(replica)) {
            struct list reads;
            list_init(&reads);
            read_index_end(&replica->reads, &reads);
            complete_all(replica, &reads, STATUS_NO_QUORUM);
        }
    }
    complete_applied(replica);
}

uint64_t replica_reads_timer_ns(const struct replica *replica)
{
    if (read_index_wants_round(&replica->reads)) {
        return 0;
    }
    struct list *first = list_first(&replica->applied_waits);
    if (first != nullptr && read_at(first)->point.index <= replica->raft.last_applied) {
        return 0;
    }
    if (!replica->reads.running) {
        return UINT64_MAX;
    }
    return min_u64(replica->reads.ask_ns, round_end_ns(replica));
}

void replica_reads_drop_rounds(struct replica *replica, enum status status)
{
    struct list reads;
    list_init(&reads);
    read_index_drop(&replica->reads, &reads);
    complete_all(replica, &reads, status);
}

void replica_reads_drop_waits(struct replica *replica, enum status status)
{
    struct list reads;
    list_init(&reads);
    struct list *link;
    while ((link = list_pop(&replica->applied_waits)) != nullptr) {
        list_append(&reads, link);
    }
    complete_all(replica, &reads, status);
}

/* Returns the status with which this node refuses to give a read point, or OK if it serves. */
static enum status read_refusal(const struct replica *replica)
{
    if (replica->closing || replica->state == REPLICA_STATE_CLOSED) {
        return STATUS_CLOSING;
    }
    if (!replica_running(replica) || replica->raft.state != RAFT_LEADER) {
        return STATUS_NOT_LEADER;
    }
    if (!replica_serving(replica)) {
        return replica->standing == REPLICA_STANDING_CONSISTENT ? STATUS_NOT_SERVING
                                                                : STATUS_QUARANTINED;
    }
    return STATUS_OK;
}

/* Stores the voters of the latest configuration except this node, and returns their number. */
static unsigned other_voters(const struct replica *replica, uint64_t *out_ids)
{
    const struct raft_configuration *configuration = &replica->raft.configuration;
    unsigned count = 0;
    for (unsigned i = 0; i < configuration->n; i++) {
        const struct raft_server *server = &configuration->servers[i];
        if (server->role == RAFT_VOTER && server->id != replica->raft.id) {
            CHECK(count < READ_INDEX_VOTERS_MAX);
            out_ids[count++] = server->id;
        }
    }
    return count;
}

static struct read_point current_point(struct replica *replica)
{
    CHECK(replica_serving(replica));
    return (struct read_point){
        .index = replica->raft.commit_index,
        .clock_ms = cluster_clock_stamp(&replica->lead.clock, replica_now(replica)),
    };
}

static void begin_round(struct replica *replica, uint64_t now_ns)
{
    uint64_t voters[READ_INDEX_VOTERS_MAX];
    unsigned count = other_voters(replica, voters);
    struct read_point point = current_point(replica);
    struct read_round round = {
        .term = replica->lead.term,
        .index = point.index,
        .clock_ms = point.clock_ms,
        .began_ns = now_ns,
    };
    read_index_begin(&replica->reads, &round, voters, count);
    replica->stats.read_rounds++;
}

static void ask(struct replica *replica, uint64_t now_ns)
{
    uint64_t ids[READ_INDEX_VOTERS_MAX];
    unsigned count = read_index_ask(&replica->reads, now_ns, ids);
    struct message message = {
        .kind = MESSAGE_KIND_READ_CONFIRM,
        .confirm = {.term = replica->reads.round.term, .nonce = replica->reads.nonce},
    };
    for (unsigned i = 0; i < count; i++) {
        replica_links_send(replica, ids[i], &message);
    }
}

static void end_round(struct replica *replica)
{
    CHECK(read_index_confirmed(&replica->reads));
    struct read_point point = {
        .index = replica->reads.round.index,
        .clock_ms = replica->reads.round.clock_ms,
    };
    struct list reads;
    list_init(&reads);
    read_index_end(&replica->reads, &reads);
    struct list *link;
    while ((link = list_pop(&reads)) != nullptr) {
        struct replica_read *read = read_at(link);
        read->point = point;
        wait_applied(replica, read);
    }
}

/* Queues the read until its log index is applied, in a list that is sorted by index. The search
 * starts at the end, since reads arrive nearly in order. */
static void wait_applied(struct replica *replica, struct replica_read *read)
{
    struct list *before = replica->applied_waits.prev;
    while (before != &replica->applied_waits && read_at(before)->point.index > read->point.index) {
        before = before->prev;
    }
    list_append(before->next, &read->link);
}

static void complete_applied(struct replica *replica)
{
    replica_enter(replica);
    struct list *link;
    while ((link = list_first(&replica->applied_waits)) != nullptr &&
           read_at(link)->point.index <= replica->raft.last_applied) {
        struct replica_read *read = read_at(link);
        list_remove(link);
        read->cb(read, STATUS_OK, read->point);
    }
    replica_leave(replica);
}

static void complete_all(struct replica *replica, struct list *reads, enum status status)
{
    replica_enter(replica);
    struct list *link;
    while ((link = list_pop(reads)) != nullptr) {
        struct replica_read *read = read_at(link);
        read->cb(read, status, (struct read_point){0});
    }
    replica_leave(replica);
}

static uint64_t round_end_ns(const struct replica *replica)
{
    return replica->reads.round.began_ns +
           ROUND_ELECTIONS_MAX * timeouts_ns(replica->timeouts, TIMEOUT_ELECTION);
}

static struct replica_read *read_at(struct list *link)
{
    return CONTAINER_OF(link, struct replica_read, link);
}
