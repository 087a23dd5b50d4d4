/* One real struct consistency serves all nodes: enter() loads a node's content into it, and leave()
 * stores the result. Equal contents are stored once, so that a node's state is a small number. */
#include "tests/search/digests/nodes.h"

#include <malloc.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/fsm.h"
#include "raft/timing/timeouts.h"
#include "tests/search/search.h"

#define MEMORIES_MAX   (1u << 22)
#define MEMORY_LEN_MAX 1536u
#define START_MS       1000u

#define DIGEST_SOUND 1u
#define DIGEST_WRONG 2u

struct memory {
    uint64_t words[MEMORY_LEN_MAX / sizeof(uint64_t)];
};

struct cluster cluster;

static struct consistency *live;
static unsigned self_idx;
static struct node *self;
static bool has_dropped;

static struct memory *memories[MEMORIES_MAX]; /* A hash table; slot 0 stays empty. */
static struct buf frame_bytes;

/* --- a node's memory -------------------------------------------------------------------------- */

static struct digest_vote *live_vote(void)
{
    return (struct digest_vote *)(uintptr_t)consistency_vote(live);
}

/* Copies the live struct to or from `memory`, except the slots for peers that do not exist here. */
static void copy_memory(struct memory *memory, bool is_saving)
{
    uint8_t *head = (uint8_t *)live;
    uint8_t *tail = (uint8_t *)&live_vote()->peers[DIGEST_VOTE_VOTERS_MAX];
    size_t head_len = (size_t)((uint8_t *)&live_vote()->peers[NODE_COUNT - 1] - head);
    size_t tail_len = malloc_usable_size(live) - (size_t)(tail - head);
    uint8_t *saved = (uint8_t *)memory;
    CHECK(head_len + tail_len <= sizeof *memory && live_vote()->peer_count < NODE_COUNT);
    memcpy(is_saving ? saved : head, is_saving ? head : saved, head_len);
    memcpy(is_saving ? saved + head_len : tail, is_saving ? tail : saved + head_len, tail_len);
}

/* Clears the padding, and what only `tenure status` and the log read. */
static void clear_reports(struct digest_vote *vote)
{
    struct digest_vote_finding finding = vote->finding;
    memset(&vote->finding, 0, sizeof vote->finding);
    vote->finding.verdict = finding.verdict;
    vote->finding.is_conclusive = finding.is_conclusive;
    vote->finding.index = finding.index;
    vote->finding.digest = finding.digest;
    vote->finding.reporters = finding.reporters;
    vote->comparisons = 0;
    vote->differing_id = 0;
    vote->differing_index = 0;
}

static uint32_t store_memory(void)
{
    struct memory memory = {0};
    clear_reports(live_vote());
    copy_memory(&memory, true);
    uint64_t hash = 0;
    for (size_t at = 0; at < sizeof memory.words / sizeof memory.words[0]; at++) {
        hash = (hash ^ hash >> 29) * 0x9e3779b97f4a7c15u + memory.words[at];
    }
    for (uint32_t probe = 0; probe < MEMORIES_MAX; probe++) {
        uint32_t slot = 1 + (uint32_t)(((hash >> 16) + probe) % (MEMORIES_MAX - 1));
        if (memories[slot] == nullptr) {
            memories[slot] = xcalloc(1, sizeof memory);
            *memories[slot] = memory;
        }
        if (memcmp(memories[slot], &memory, sizeof memory) == 0) {
            return slot;
        }
    }
    CHECK(false);
    return 0;
}

static void enter(unsigned idx)
{
    self_idx = idx;
    self = &cluster.nodes[idx];
    if (self->memory != 0) {
        copy_memory(memories[self->memory], false);
    }
}

static void leave(void)
{
    /* While no timer runs but that of the quiet minute, the time of day makes no difference. */
    if (consistency_next_timer_ns(live) > ms_to_ns(self->now_ms) + DIGEST_VOTE_TIMEOUT_NS) {
        self->now_ms = START_MS;
        live_vote()->quiet_since_ns = ms_to_ns(START_MS);
    }
    uint64_t timer_ns = consistency_next_timer_ns(live);
    self->timer_ms = timer_ns == UINT64_MAX ? TIMER_NONE : (uint32_t)(timer_ns / NS_PER_MS);
    search_require(self->timer_ms > self->now_ms, "a turn leaves no timer due");
    self->verdict = (uint8_t)live_vote()->finding.verdict;
    self->compared_index = (uint16_t)live_vote()->finding.index;
    self->is_ok = consistency_is_ok(live);
    if (self->is_ok && live_vote()->finding.is_conclusive) {
        self->agreed_index = self->compared_index;
    }
    self->is_jammed = self->is_jammed && !has_dropped;
    has_dropped = false;
    self->memory = store_memory();
}

/* --- events, as dispatch.c passes them on ----------------------------------------------------- */

static uint64_t id_of(unsigned idx)
{
    return idx + 1;
}

/* The dispatcher learns of new voters late in a turn. Only the timer asks for another turn. */
static void update_voters(void)
{
    consistency_update_voters(live);
    if (consistency_next_timer_ns(live) <= ms_to_ns(self->now_ms)) {
        consistency_turn(live);
    }
}

void node_start(unsigned idx)
{
    enter(idx);
    self->now_ms = START_MS;
    consistency_destroy(live);
    live = consistency_create(&(struct dispatch_deps){0});
    consistency_turn(live);
    update_voters();
    leave();
    for (unsigned peer_idx = 0; peer_idx < NODE_COUNT; peer_idx++) {
        if (peer_idx != idx && cluster.nodes[peer_idx].memory != 0) {
            enter(peer_idx);
            consistency_peer_up(live, id_of(idx));
            leave();
        }
    }
}

void node_stop(unsigned idx)
{
    const struct node old = cluster.nodes[idx];
    cluster.nodes[idx] = (struct node){
        .applied = old.applied,
        .loaded = old.applied > old.loaded ? old.applied : old.loaded,
        .snapshot = old.snapshot,
        .stored = old.stored,
        .is_wrong = old.is_wrong,
        .was_out = old.was_out,
    };
    for (unsigned peer_idx = 0; peer_idx < NODE_COUNT; peer_idx++) {
        cluster.nodes[peer_idx].inbox[idx] = 0;
    }
}

void node_apply(unsigned idx)
{
    enter(idx);
    const struct log_entry *entry = &cluster.log[++self->applied];
    if (!entry->is_change) {
        consistency_applied(live, entry->index, false);
    }
    consistency_turn(live);
    update_voters();
    leave();
}

void node_install(unsigned idx)
{
    enter(idx);
    self->applied = (uint8_t)cluster.log_len;
    self->snapshot = self->applied;
    consistency_applied(live, cluster.log[self->applied].index, true);
    consistency_turn(live);
    update_voters();
    leave();
}

void node_receive(unsigned idx, unsigned sender_idx)
{
    enter(idx);
    unsigned bit = (unsigned)__builtin_ctz(self->inbox[sender_idx]);
    self->inbox[sender_idx] &= (uint16_t) ~(1u << bit);
    struct frame_digest frame = {.index = cluster.log[bit / 2].index,
                                 .digest = bit % 2 == 0 ? DIGEST_SOUND : DIGEST_WRONG};
    frame_digest_encode(&frame, outbox_frame(nullptr));
    consistency_receive(live, id_of(sender_idx), buf_slice(&frame_bytes));
    consistency_turn(live);
    leave();
}

void node_fire_timer(unsigned idx)
{
    enter(idx);
    self->now_ms = self->timer_ms;
    consistency_turn(live);
    leave();
}

/* --- stand-ins for the replica and its table -------------------------------------------------- */

/* A node uses the last configuration in its log, even while it replays that log. */
static bool is_voter(unsigned idx)
{
    unsigned position = self->applied > self->loaded ? self->applied : self->loaded;
    return (cluster.log[position].voters >> idx & 1) != 0;
}

unsigned replica_members(const struct replica *, struct replica_member *out_members)
{
    for (unsigned idx = 0; idx < NODE_COUNT; idx++) {
        out_members[idx] = (struct replica_member){
            .id = id_of(idx), .role = is_voter(idx) ? ROLE_VOTER : ROLE_STANDBY};
    }
    return NODE_COUNT;
}

void replica_set_standing(struct replica *, enum replica_standing standing)
{
    self->standing = (uint8_t)standing;
}

void replica_store_standing(struct replica *, enum replica_standing standing)
{
    self->stored = (uint8_t)standing;
}

enum replica_standing replica_stored_standing(const struct replica *)
{
    return (enum replica_standing)self->stored;
}

bool replica_has_replayed(const struct replica *)
{
    return self->applied >= self->loaded;
}

const struct fsm *replica_fsm(const struct replica *)
{
    return (const void *)self;
}

uint64_t fsm_index(const struct fsm *)
{
    return cluster.log[self->applied].index;
}

uint64_t fsm_digest(const struct fsm *)
{
    return self->is_wrong ? DIGEST_WRONG : DIGEST_SOUND;
}

struct timeouts *replica_timeouts(const struct replica *)
{
    return nullptr;
}

uint64_t timeouts_ns(const struct timeouts *, enum timeout)
{
    return DIGEST_VOTE_TIMEOUT_NS;
}

/* --- stand-ins for the view ------------------------------------------------------------------- */

const struct replica_view *view_replica(const struct view *)
{
    static struct replica_view replica;
    replica.node_id = id_of(self_idx);
    replica.leader = is_voter(self_idx);
    replica.transferring = self->hands_over;
    return &replica;
}

uint64_t view_now_ns(const struct view *)
{
    return ms_to_ns(self->now_ms);
}

void view_invalidate(struct view *)
{
}

void view_sync(struct view *)
{
}

enum status view_transfer_leadership(struct view *, uint64_t target_id)
{
    search_require(target_id == 0 ||
                       (target_id != id_of(self_idx) && is_voter((unsigned)(target_id - id_of(0)))),
                   "leadership goes to another voter");
    self->hands_over = true;
    return STATUS_OK;
}

/* --- stand-ins for the links ------------------------------------------------------------------ */

struct buf *outbox_frame(struct outbox *)
{
    if (frame_bytes.len_max == 0) {
        buf_init(&frame_bytes, 64);
    }
    buf_clear(&frame_bytes);
    return &frame_bytes;
}

bool outbox_is_linked(const struct outbox *, uint64_t peer_id)
{
    return cluster.nodes[peer_id - id_of(0)].memory != 0;
}

bool outbox_send(struct outbox *outbox, uint64_t peer_id, enum frame_type type, bool)
{
    struct frame_digest frame;
    CHECK(type == FRAME_TYPE_DIGEST);
    CHECK(frame_digest_decode(buf_slice(&frame_bytes), &frame) == STATUS_OK);
    search_require(live_vote()->finding.verdict != DIGEST_VOTE_VERDICT_DIFFERS,
                   "a node that was found wrong sends no digest");
    if (!outbox_is_linked(outbox, peer_id)) {
        return false;
    }
    if (self->is_jammed) {
        has_dropped = true;
        return false;
    }
    unsigned position = 0;
    while (cluster.log[position].index != frame.index) {
        position++;
        CHECK(position <= cluster.log_len);
    }
    unsigned bit = 2 * position + (frame.digest == DIGEST_WRONG ? 1 : 0);
    cluster.nodes[peer_id - id_of(0)].inbox[self_idx] |= (uint16_t)(1u << bit);
    return true;
}
