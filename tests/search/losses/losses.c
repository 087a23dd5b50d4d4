/* Every sequence of calls around a restore or a recovery, on the real state machine, with the real
 * choice of the new log's first index. Each step passes through a snapshot.
 *
 * Alice and Bob call. At some point the state is saved: a snapshot, or a survivor's last entry.
 * What follows is lost, but its callers remember their answers. A second loss goes back to the same
 * saved state, or to a later one. The rules are those of docs/protocol.md and docs/backup.md:
 *
 *   - P5: the tokens of a key grow.
 *   - With BY_HAND: an origin is above all that were opened before, also in a lost log.
 *   - P13: a release that Alice has given up ends no lease that she was granted or renewed later.
 *     It carries the index of her last reply, as over HTTP, or a channel, which she closes.
 *   - 1.3, "All keys": renew_all names each lease that Alice has lost, or says list_again.
 *   - 1.3, "Grace": nobody adopts a key within the grace period after a loss.
 *   - A recovery or restore keeps each lease, with token and a full TTL.
 *
 * The table alone cannot refuse a channel of the lost log, so a sidecar drops those writes itself
 * (node.c). One row finds that limit.
 *
 * Assumed: the wall clock gives a token floor above all earlier tokens, and a second passes between
 * two losses. With BY_HAND the floor is just above the last token that a command has shown to the
 * operator. A late release arrives within DELAY_ENTRIES_MAX entries.
 * Left out: the files (tests/raft/recovery), terms and the Redis port's counts (tests/cluster),
 * settles, permits and queues; release_all and purge; late calls other than a release of one key.
 * Each row bounds the calls before the save, in the lost log, and after a loss. */
#include <stdio.h>
#include <string.h>

#include "fsm/base/check.h"
#include "raft/recovery/log_gap.h"
#include "tests/search/losses/table.h"
#include "tests/search/search.h"

#define TTL_MS            2000u
#define GRACE_MS          1000u
#define TICK_MS           1500u /* two of them end a lease */
#define AGE_MS            100000000u
#define TOKENS_PER_S      1024000u
#define DELAY_ENTRIES_MAX 1000000u
#define KEY_COUNT         2u

#define BY_HAND (1u << STEP_COUNT) /* among the steps of a row: the operator gives the floor */

#define RULE_LATE         "a late release ends no later lease"
#define RULE_LATE_CHANNEL "a channel that was opened in the lost log stays closed"

enum step {
    STEP_CLAIM_K,
    STEP_CLAIM_L,
    STEP_RELEASE,
    STEP_RENEW_ALL,
    STEP_REESTABLISH,
    STEP_BOB_TAKES,
    STEP_BOB_DESTROYS,
    STEP_BOB_RELEASES,
    STEP_BOB_ADOPTS,
    STEP_TICK,
    STEP_AGE,
    STEP_GIVE_UP_INDEXED,
    STEP_GIVE_UP_CHANNEL,
    STEP_ARRIVE, /* from here on, steps do not count as calls */
    STEP_SAVE,
    STEP_RECOVER,
    STEP_RESTORE,
    STEP_COUNT,
};

static const struct call {
    const char *text;
    const char *owner;
    enum op_kind kind;
    unsigned key_idx;
} calls[STEP_COUNT] = {
    [STEP_CLAIM_K] = {"Alice claims k", "alice", OP_KIND_CLAIM, 0},
    [STEP_CLAIM_L] = {"Alice claims l", "alice", OP_KIND_CLAIM, 1},
    [STEP_RELEASE] = {"Alice releases k", "alice", OP_KIND_RELEASE, 0},
    [STEP_RENEW_ALL] = {.text = "Alice renews all"},
    [STEP_REESTABLISH] = {"Alice re-establishes k", "alice", OP_KIND_RENEW, 0},
    [STEP_BOB_TAKES] = {"Bob takes k", "bob", OP_KIND_TAKE, 0},
    [STEP_BOB_DESTROYS] = {"Bob claims k to destroy it", "bob", OP_KIND_CLAIM, 0},
    [STEP_BOB_RELEASES] = {"Bob releases k", "bob", OP_KIND_RELEASE, 0},
    [STEP_BOB_ADOPTS] = {"Bob adopts l", "bob", OP_KIND_CLAIM, 1},
    [STEP_TICK] = {.text = "most of a TTL passes"},
    [STEP_AGE] = {.text = "all retentions pass"},
    [STEP_GIVE_UP_INDEXED] = {.text = "Alice gives up a release of k that has her last index"},
    [STEP_GIVE_UP_CHANNEL] = {.text = "Alice gives up a release of k, and closes its channel"},
    [STEP_ARRIVE] = {.text = "the release arrives"},
    [STEP_SAVE] = {.text = "the state is saved"},
    [STEP_RECOVER] = {.text = "the saved state is recovered"},
    [STEP_RESTORE] = {.text = "the saved state is restored"},
};

static const char *const keys[KEY_COUNT] = {"k", "l"};

/* The calls are bounded in each phase. */
enum phase { PHASE_KEPT, PHASE_LOST, PHASE_AFTER, PHASE_COUNT };

struct bounds {
    unsigned steps; /* a bit for each call that is tried */
    unsigned calls_max[PHASE_COUNT];
    unsigned losses_max;
    const char *limit; /* the rule of a stated limit that is checked too, or NULL */
};

/* All members have 64 bits, so that there is no padding. */
struct callers {
    uint64_t phase;
    uint64_t call_count; /* in this phase */
    uint64_t loss_count;
    uint64_t loss_ms;
    uint64_t origin;
    uint64_t sequence;
    uint64_t highest_origin;
    uint64_t highest_token[KEY_COUNT];
    uint64_t printed_token; /* by the last recovery or restore with a floor by hand */

    /* What Alice has been told. */
    uint64_t believed_token[KEY_COUNT];
    uint64_t has_set_version;
    uint64_t set_version;
    uint64_t last_index;

    struct late_release {
        uint64_t step; /* the one that gave it up, or 0 if none is under way */
        uint64_t index;
        uint64_t channel_ms;
        uint64_t is_overtaken;    /* Alice has been answered a later write of k */
        uint64_t is_channel_lost; /* its channel is not older than a state that was brought back */
        uint64_t loss_count;      /* when it was given up */
    } late;
};

static const struct bounds *bounds;
static struct {
    struct callers callers;
    struct table_image saved;
    struct table_image present;
} world;
static struct callers *const callers = &world.callers;

/* --- calls ------------------------------------------------------------------------------------ */

static struct op op_of(enum op_kind kind, const char *owner, const struct key_item *item)
{
    return (struct op){.kind = kind,
                       .ns = slice_text(TABLE_NAMESPACE),
                       .owner = slice_text(owner),
                       .keys = item,
                       .key_count = item != nullptr,
                       .ttl_ms = kind == OP_KIND_RELEASE ? 0 : TTL_MS};
}

static uint64_t token_of_alice(const struct table *table, unsigned key_idx)
{
    struct lease_view lease = table_lease(table->fsm, keys[key_idx]);
    return slice_equal(lease.owner, slice_text("alice")) ? lease.token : 0;
}

static void check_grant(const struct table *table, enum step step, const struct outcome *outcome)
{
    uint64_t *highest_token = &callers->highest_token[calls[step].key_idx];
    bool may_keep_token = step == STEP_BOB_DESTROYS && outcome->held_before;
    search_require(outcome->token > *highest_token || may_keep_token, "the tokens of a key grow");
    *highest_token = max_u64(*highest_token, outcome->token);
    if (step == STEP_BOB_ADOPTS && !outcome->held_before && callers->loss_count > 0) {
        search_require(fsm_clock_ms(table->fsm) >= callers->loss_ms + GRACE_MS,
                       "nobody adopts a key within the grace period after a loss");
        search_reach(true, "adopted");
    }
}

/* Alice has been granted k or has renewed it. A release that is under way must not end it now. */
static void note_write_of_k(void)
{
    if (callers->late.step != 0) {
        callers->late.is_overtaken = true;
    }
}

static void call_one_key(struct table *table, enum step step)
{
    const struct call *call = &calls[step];
    struct key_item item = {.key = slice_text(keys[call->key_idx])};
    struct op op = op_of(call->kind, call->owner, &item);
    op.destroy = step == STEP_BOB_DESTROYS;
    op.adopt = step == STEP_BOB_ADOPTS;
    op.grace_ms = op.adopt ? GRACE_MS : 0;
    op.reestablish = step == STEP_REESTABLISH;
    item.if_token = op.reestablish ? callers->believed_token[0] : 0;
    item.has_if_token = item.if_token != 0;

    const struct result *result = table_run(table, &op);
    CHECK(result->status == STATUS_OK);
    const struct outcome *outcome = &result->outcomes[0];
    if (outcome->kind == OUTCOME_KIND_GRANTED || outcome->kind == OUTCOME_KIND_REESTABLISHED) {
        check_grant(table, step, outcome);
    }
    search_reach(outcome->kind == OUTCOME_KIND_REESTABLISHED && callers->loss_count > 0,
                 "re-established");
    if (strcmp(call->owner, "alice") != 0) {
        return;
    }
    callers->believed_token[call->key_idx] = outcome->token;
    callers->last_index = result->position.index;
    if (call->key_idx == 0 && outcome->token != 0) {
        note_write_of_k();
    }
}

/* Alice keeps her list by the departures, and reads it again when she is told to. */
static void renew_all(struct table *table)
{
    struct op op = op_of(OP_KIND_RENEW_ALL, "alice", nullptr);
    op.has_set_version = callers->has_set_version;
    op.set_version = callers->set_version;
    const struct result *result = table_run(table, &op);
    CHECK(result->status == STATUS_OK);
    search_reach(result->departure_count > 0 && callers->loss_count > 0, "departure named");
    for (unsigned i = 0; i < KEY_COUNT; i++) {
        uint64_t *believed_token = &callers->believed_token[i];
        for (uint32_t j = 0; j < result->departure_count; j++) {
            *believed_token = result->departures[j].token == *believed_token ? 0 : *believed_token;
        }
        if (result->list_again || !op.has_set_version) {
            search_reach(result->list_again && *believed_token != token_of_alice(table, i),
                         "listed again");
            *believed_token = token_of_alice(table, i);
        }
        search_require(*believed_token == 0 || token_of_alice(table, i) != 0,
                       "renew_all hides the loss of no lease");
    }
    if (token_of_alice(table, 0) != 0) {
        search_reach(callers->late.step != 0 && !callers->late.is_overtaken,
                     "overtaken by renew_all");
        note_write_of_k();
    }
    callers->has_set_version = true;
    callers->set_version = result->set_version;
    callers->last_index = result->position.index;
}

/* --- the late release ------------------------------------------------------------------------- */

static struct client_channel late_channel(void)
{
    return (struct client_channel){.id = 1, .opened_ms = callers->late.channel_ms};
}

static void give_up_release(struct table *table, enum step step)
{
    callers->believed_token[0] = 0;
    callers->late = (struct late_release){.step = step, .loss_count = callers->loss_count};
    if (step == STEP_GIVE_UP_INDEXED) {
        callers->late.index = callers->last_index;
        return;
    }
    callers->late.channel_ms = fsm_clock_ms(table->fsm);
    const struct op close = {.kind = OP_KIND_CLOSE_CHANNEL, .channel = late_channel()};
    CHECK(table_run(table, &close)->status == STATUS_OK);
}

/* The release comes at the worst moment: other callers have taken the log past its index. */
static void deliver_release(struct table *table)
{
    const struct late_release *late = &callers->late;
    const struct key_item item = {.key = slice_text(keys[0])};
    struct op op = op_of(OP_KIND_RELEASE, "alice", &item);
    op.remote = true;
    op.ordered = late->step == STEP_GIVE_UP_INDEXED;
    if (op.ordered) {
        op.seen = (struct position){.index = late->index, .place = POSITION_PLACE_END};
    } else {
        op.channel = late_channel();
    }
    uint64_t ahead = sub_or_zero_u64(late->index, fsm_index(table->fsm));
    if (ahead > 0 && ahead <= DELAY_ENTRIES_MAX) {
        table_advance(table, late->index, fsm_clock_ms(table->fsm));
    }
    uint64_t token = token_of_alice(table, 0);
    (void)table_run(table, &op);
    bool has_ended = token != token_of_alice(table, 0);

    const char *limit = late->is_channel_lost ? RULE_LATE_CHANNEL : nullptr;
    bool is_limit_checked =
        limit != nullptr && bounds->limit != nullptr && strcmp(limit, bounds->limit) == 0;
    if (late->is_overtaken && token != 0 && (limit == nullptr || is_limit_checked)) {
        search_require(!has_ended, limit != nullptr ? limit : RULE_LATE);
        search_reach(late->loss_count < callers->loss_count,
                     op.ordered ? "index refused" : "channel refused");
        search_reach(late->loss_count == 1 && callers->loss_count == 2, "refused after two losses");
    }
    search_reach(has_ended && late->loss_count > 0, "release served");
    callers->late = (struct late_release){0};
}

/* --- losses ----------------------------------------------------------------------------------- */

static void check_survivors(const struct fsm *after, bool is_restore)
{
    struct fsm *before = table_load(&world.saved);
    for (unsigned i = 0; i < KEY_COUNT; i++) {
        struct lease_view old = table_lease(before, keys[i]);
        struct lease_view lease = table_lease(after, keys[i]);
        if (old.token == 0) {
            search_require(lease.token == 0, "no lease comes back");
            continue;
        }
        search_require(lease.token == old.token && lease.state == old.state &&
                           slice_equal(lease.owner, old.owner) &&
                           lease.expiry_ms == fsm_clock_ms(after) + TTL_MS,
                       "a lease that survives is the same, and has a full TTL");
        search_reach(true, is_restore ? "lease restored" : "lease recovered");
    }
    fsm_destroy(before);
}

/* Does to the saved table what raft/recovery does. */
static void lose_state(struct table *table, bool is_restore)
{
    fsm_destroy(table->fsm);
    *table = (struct table){.fsm = table_load(&world.saved)};
    uint64_t saved_ms = fsm_clock_ms(table->fsm);
    struct op op = {.kind = is_restore ? OP_KIND_RESTORE : OP_KIND_RECOVER,
                    .identity = *fsm_identity(table->fsm),
                    .token_floor = ++callers->loss_count * TOKENS_PER_S};
    if (is_restore) {
        op.identity.id[0]++;
    } else {
        op.identity.generation++;
    }
    bool is_by_hand = (bounds->steps & BY_HAND) != 0;
    uint64_t last_index = fsm_index(table->fsm);
    uint64_t last_token = fsm_token(table->fsm);
    uint64_t floor = is_by_hand ? max_u64(last_token, callers->printed_token) + 1 : op.token_floor;
    /* By hand, the clock is at the last token, where the gap is smallest. */
    op.token_floor = log_gap_token_floor(floor, is_by_hand ? last_token : floor, last_token);
    CHECK(table_run_at(table, log_gap_first_index(last_index, floor), &op)->status == STATUS_OK);
    callers->printed_token = is_by_hand ? fsm_token(table->fsm) : 0;
    check_survivors(table->fsm, is_restore);
    callers->loss_ms = fsm_clock_ms(table->fsm);

    struct late_release *late = &callers->late;
    if (late->step == STEP_GIVE_UP_CHANNEL && late->channel_ms >= saved_ms) {
        late->is_channel_lost = true;
    }
}

/* --- the world -------------------------------------------------------------------------------- */

static bool is_possible(enum step step)
{
    bool may_lose = callers->loss_count < bounds->losses_max;
    if (step == STEP_ARRIVE) {
        return callers->late.step != 0;
    }
    if (step == STEP_SAVE) {
        return may_lose && callers->phase != PHASE_LOST;
    }
    if (step == STEP_RECOVER || step == STEP_RESTORE) {
        return may_lose && callers->phase != PHASE_KEPT;
    }
    bool gives_up = step == STEP_GIVE_UP_INDEXED || step == STEP_GIVE_UP_CHANNEL;
    return (bounds->steps >> step & 1) != 0 && !(gives_up && callers->late.step != 0) &&
           callers->call_count < bounds->calls_max[callers->phase];
}

static void play(struct table *table, enum step step)
{
    if (calls[step].owner != nullptr) {
        call_one_key(table, step);
    } else if (step == STEP_RENEW_ALL) {
        renew_all(table);
    } else if (step == STEP_TICK || step == STEP_AGE) {
        table_advance(table, fsm_index(table->fsm) + 1,
                      fsm_clock_ms(table->fsm) + (step == STEP_TICK ? TICK_MS : AGE_MS));
        table->origin = step == STEP_AGE ? 0 : table->origin;
    } else if (step == STEP_GIVE_UP_INDEXED || step == STEP_GIVE_UP_CHANNEL) {
        give_up_release(table, step);
    } else if (step == STEP_ARRIVE) {
        deliver_release(table);
    } else if (step == STEP_SAVE) {
        world.saved = world.present;
    } else {
        lose_state(table, step == STEP_RESTORE);
    }
}

static void store(struct table *table)
{
    table_store(table->fsm, &world.present);
    fsm_destroy(table->fsm);
    if ((bounds->steps & BY_HAND) != 0 && callers->origin == 0 && table->origin != 0) {
        search_require(table->origin > callers->highest_origin, "an origin never repeats");
        search_reach(callers->highest_origin != 0 && callers->loss_count == 2, "origin reopened");
        callers->highest_origin = table->origin;
    }
    callers->origin = table->origin;
    callers->sequence = table->sequence;
}

static unsigned begin(const void *row_bounds)
{
    bounds = row_bounds;
    struct table table = {.fsm = fsm_create()};
    const struct op bootstrap = {.kind = OP_KIND_BOOTSTRAP,
                                 .identity = {.id = {1}, .generation = 1},
                                 .settings = settings_default(),
                                 .token_floor = 100};
    CHECK(table_run(&table, &bootstrap)->status == STATUS_OK);
    store(&table);
    return STEP_COUNT;
}

static bool take_step(unsigned number)
{
    enum step step = (enum step)number;
    if (!is_possible(step)) {
        return false;
    }
    struct table table = {.fsm = table_load(&world.present),
                          .origin = callers->origin,
                          .sequence = callers->sequence};
    play(&table, step);
    store(&table);
    if (step < STEP_ARRIVE) {
        callers->call_count++;
    } else if (step != STEP_ARRIVE) {
        callers->phase = step == STEP_SAVE ? PHASE_LOST : PHASE_AFTER;
        callers->call_count = 0;
    }
    if (callers->loss_count == bounds->losses_max) {
        world.saved = (struct table_image){0}; /* so that states merge */
    }
    return true;
}

static void describe(unsigned step)
{
    printf("%s", calls[step].text);
}

static void fingerprint(void)
{
    search_mix(callers, sizeof *callers);
    search_mix(world.present.bytes, world.present.len);
    search_mix(world.saved.bytes, world.saved.len);
}

/* Saves no more of the present image than it uses. */
static size_t save(uint8_t *out_bytes)
{
    size_t len = sizeof world - TABLE_LEN_MAX + world.present.len;
    memcpy(out_bytes, &world, len);
    return len;
}

static void load(const uint8_t *bytes, size_t len)
{
    memcpy(&world, bytes, len);
}

#define WITH(step) (1u << (step))
#define LEASES     (WITH(STEP_GIVE_UP_INDEXED) - 1)
#define ORDER      (WITH(STEP_CLAIM_K) | WITH(STEP_REESTABLISH) | WITH(STEP_TICK))
#define INDEXES    (WITH(STEP_CLAIM_K) | WITH(STEP_GIVE_UP_INDEXED))
#define CHANNELS   (WITH(STEP_CLAIM_K) | WITH(STEP_TICK) | WITH(STEP_GIVE_UP_CHANNEL))
#define DEPARTURES                                                                                 \
    (WITH(STEP_CLAIM_K) | WITH(STEP_RENEW_ALL) | WITH(STEP_BOB_TAKES) | WITH(STEP_TICK))
#define LEASE_SITUATIONS                                                                           \
    {                                                                                              \
        "adopted", "re-established", "listed again", "lease restored", "lease recovered"           \
    }
#define BOUNDS(...) (&(const struct bounds){__VA_ARGS__})

int main(int argc, char **argv)
{
    const struct search_row rows[] = {
        {"leases", SEARCH_TIER_CI, BOUNDS(LEASES, {2, 1, 2}, 1, nullptr), LEASE_SITUATIONS,
         nullptr},
        {"lost-leases", SEARCH_TIER_CI, BOUNDS(LEASES, {1, 2, 2}, 1, nullptr), LEASE_SITUATIONS,
         nullptr},
        {"departures",
         SEARCH_TIER_CI,
         BOUNDS(DEPARTURES, {1, 1, 4}, 1, nullptr),
         {"listed again", "departure named"},
         nullptr},
        {"late",
         SEARCH_TIER_CI,
         BOUNDS(ORDER | INDEXES | CHANNELS, {2, 3, 2}, 1, nullptr),
         {"index refused", "channel refused", "release served"},
         nullptr},
        {"late-renew-all",
         SEARCH_TIER_CI,
         BOUNDS(INDEXES | WITH(STEP_RENEW_ALL), {2, 2, 2}, 1, nullptr),
         {"overtaken by renew_all", "index refused"},
         nullptr},
        {"late-twice",
         SEARCH_TIER_CI,
         BOUNDS(INDEXES, {1, 2, 3}, 2, nullptr),
         {"refused after two losses", "release served"},
         nullptr},
        {"origins",
         SEARCH_TIER_CI,
         BOUNDS(BY_HAND | WITH(STEP_RELEASE) | WITH(STEP_AGE), {1, 5, 2}, 2, nullptr),
         {"origin reopened"},
         nullptr},
        {"limit-lost-channel",
         SEARCH_TIER_CI,
         BOUNDS(CHANNELS, {0, 2, 2}, 1, RULE_LATE_CHANNEL),
         {nullptr},
         RULE_LATE_CHANNEL},
        {"leases-deep", SEARCH_TIER_RELEASE, BOUNDS(LEASES, {2, 2, 2}, 1, nullptr),
         LEASE_SITUATIONS, nullptr},
        {"all-twice",
         SEARCH_TIER_RELEASE,
         BOUNDS(LEASES | INDEXES | CHANNELS, {1, 1, 1}, 2, nullptr),
         {"listed again", "refused after two losses"},
         nullptr},
        {0},
    };
    const struct search_world search = {begin, take_step, describe, fingerprint, save, load};
    return search_main(argc, argv, &search, rows);
}
