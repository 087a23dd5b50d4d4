/* The real state machine for the search in http.c. A state holds only the log, which is short, so
 * each commit replays it on a new state machine. */
#include "fsm/fsm.h"
#include "tests/search/http/http_world.h"

#define STAMP_MS    1000u
#define TTL_MS      60000u
#define FIRST_INDEX (2u + ORIGIN_COUNT) /* of the entry that grants Alice the key */

static struct result_decoder *decoder;
static struct result result;
static struct effect effect;
static uint64_t origins[ORIGIN_COUNT];
static uint64_t token; /* of Alice's lease, for a heartbeat */

static void on_result(void *, uint32_t, struct slice bytes)
{
    CHECK(result_decode(decoder, bytes, &result) == STATUS_OK);
    enum outcome_kind kind = result.outcome_count > 0 ? result.outcomes[0].kind : 0;
    effect = (struct effect){
        .status = result.status,
        .index = result.position.index,
        .is_grant = result.status == STATUS_OK &&
                    (kind == OUTCOME_KIND_GRANTED || kind == OUTCOME_KIND_RENEWED ||
                     result.kind == OP_KIND_RENEW_ALL),
    };
}

static void apply(struct fsm *fsm, struct command command)
{
    const struct entry entry = {.stamp_ms = STAMP_MS, .commands = &command, .command_count = 1};
    fsm_apply(fsm, fsm_index(fsm) + 1, &entry, on_result, nullptr);
}

static struct lease_view lease_of(const struct fsm *fsm)
{
    struct lease_view lease = {0};
    (void)fsm_query_owner(fsm, slice_text("ns"), slice_text("key"), STAMP_MS, &lease);
    token = lease.token != 0 ? lease.token : token;
    return lease;
}

static struct fsm *replay(void)
{
    struct fsm *fsm = fsm_create();
    apply(fsm, (struct command){.op = {.kind = OP_KIND_BOOTSTRAP,
                                       .identity = {{1}, 1, 1},
                                       .settings = settings_default()}});
    for (unsigned i = 0; i < ORIGIN_COUNT; i++) {
        apply(fsm, (struct command){.op = {.kind = OP_KIND_OPEN_ORIGIN, .node_id = 1, .nonce = i}});
        origins[i] = result.origin;
    }
    struct command first = log_command((struct write){.verb = VERB_CLAIM, .sequence = 1});
    first.op.ttl_ms = 2 * TTL_MS;
    apply(fsm, first);
    CHECK(effect.is_grant && fsm_index(fsm) == FIRST_INDEX);
    for (unsigned i = 0; i < world.facts.log.count; i++) {
        (void)lease_of(fsm);
        apply(fsm, log_command(world.facts.log.writes[i]));
    }
    return fsm;
}

void log_begin(void)
{
    decoder = result_decoder_create();
    fsm_destroy(replay());
    world.facts.sequences[ORIGIN_AWAY] = 1;
}

uint8_t log_index(void)
{
    return (uint8_t)(FIRST_INDEX + world.facts.log.count);
}

/* The flags are those that json_api.c and the router's request_part_op() set. */
struct command log_command(struct write write)
{
    static const enum op_kind kinds[VERB_COUNT] = {
        OP_KIND_RELEASE, OP_KIND_RELEASE, OP_KIND_RELEASE_ALL, OP_KIND_TAKE,      OP_KIND_CLAIM,
        OP_KIND_CLAIM,   OP_KIND_ACQUIRE, OP_KIND_RENEW,       OP_KIND_HEARTBEAT, OP_KIND_RENEW_ALL,
    };
    static struct key_item keys[2];
    bool beats = write.verb == VERB_HEARTBEAT;
    keys[0] = (struct key_item){.key = slice_text("absent")};
    keys[1] = (struct key_item){
        .key = slice_text("key"), .has_if_token = beats, .if_token = beats ? token : 0};
    bool names_key = write.verb != VERB_RELEASE_ALL && write.verb != VERB_RENEW_ALL;
    bool releases = write.verb <= VERB_RELEASE_ALL;
    struct op op = {
        .kind = kinds[write.verb],
        .ns = slice_text("ns"),
        .owner = slice_text("alice"),
        .key_count = write.verb == VERB_RELEASE_TWO ? 2 : names_key,
        .ttl_ms = releases ? 0 : TTL_MS >> write.call,
        .destroy = write.verb == VERB_DESTROY,
        .remote = true,
        .may_be_late = !releases,
        .ordered = write.is_ordered,
        .seen = {.index = write.seen_index, .place = POSITION_PLACE_END},
    };
    op.keys = names_key ? &keys[2 - op.key_count] : nullptr;
    op.may_extend = op.ordered && op_can_extend(&op);
    return (struct command){.origin = origins[write.origin], .sequence = write.sequence, .op = op};
}

struct effect log_commit(struct write write)
{
    struct fsm *fsm = replay();
    struct lease_view before = lease_of(fsm);
    apply(fsm, log_command(write));
    struct lease_view after = lease_of(fsm);
    fsm_destroy(fsm);
    struct write_log *log = &world.facts.log;
    CHECK(log->count < ENTRIES_MAX);
    /* Only whether the write was overtaken matters from now on, so equal logs get equal bytes. */
    write.is_ordered = effect.status == STATUS_OVERTAKEN;
    write.seen_index = 0;
    log->writes[log->count++] = write;
    effect.is_new = effect.index == log_index();
    effect.holds = after.token != 0;
    effect.harms =
        before.token != 0 && (after.token != before.token || after.state != before.state ||
                              after.expiry_ms < before.expiry_ms);
    return effect;
}
