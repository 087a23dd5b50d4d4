/* What an entry costs a node, to be counted in instructions: tests/bench/instructions runs this
 * under callgrind, where the load of the machine plays no part.
 *
 * 10,000 leases of one namespace are renewed round after round, in one of two forms:
 *
 *   one    entries of 64 commands of one key each, of 16 owners, in random order of keys
 *   many   entries of one command of 700 keys of one owner
 *
 * In the form `take` they are taken again, one key in each command. In the form `table` they are
 * written to a snapshot in slices and loaded from it.
 *
 * Each step is a function of its own, so that callgrind can tell them apart: making the command is
 * the work of the node that was asked, closing the entry the leader's; its checksum for the disk,
 * decoding and applying that of every node; reading the result again and encoding the reply that of
 * the node that answers, and hearing the reply that of the client. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client/protocol/protocol.h"
#include "fsm/base/check.h"
#include "fsm/base/rng.h"
#include "fsm/codec/command_codec.h"
#include "fsm/codec/result.h"
#include "fsm/fsm.h"
#include "fsm/snapshot/snapshot.h"
#include "raft/wrap/crc32.h"

#define LEASES 10000u
#define OWNERS 16u
#define KEY_LEN 40u
#define TTL_MS 120000u
#define KEYS_OF_MANY 700u
#define COMMANDS_OF_ONE 64u
#define ENTRY_MS 5u /* cluster time between two entries */
#define SLICE_LEN ((size_t)32 * 1024)

#define STEP [[gnu::noinline]]

struct bench {
    struct fsm *fsm;
    struct command_decoder *commands;
    struct result_decoder *results;
    struct proto_decoder *replies;
    struct buf body;
    struct buf entry;
    struct buf result;
    enum proto_method method; /* of the replies; one to a take reads like one to a claim */
    struct buf reply;
    uint32_t crc;
    struct rng rng;
    uint64_t index;
    uint64_t clock_ms;
    uint64_t origin;
    uint64_t sequence;
    uint64_t keys_done;
    char owners[OWNERS][64];
    char keys[LEASES][KEY_LEN + 1];
    uint32_t order[LEASES];
    struct key_item items[KEYS_OF_MANY];
    struct keyed_outcome outcomes[KEYS_OF_MANY];
};

STEP static void step_make(struct bench *bench, const struct command *commands, uint32_t count)
{
    buf_clear(&bench->body);
    for (uint32_t i = 0; i < count; i++) {
        command_encode(&commands[i], &bench->body);
    }
}

STEP static void step_close(struct bench *bench, uint32_t count)
{
    buf_clear(&bench->entry);
    const struct entry_body body = {
        .format = FORMAT_FIRST,
        .command_count = count,
        .commands = buf_slice(&bench->body),
    };
    entry_encode(bench->clock_ms, &body, &bench->entry);
}

STEP static void step_sum(struct bench *bench)
{
    bench->crc = crc32_raft(bench->crc, bench->entry.base, bench->entry.len);
}

STEP static void step_decode(struct bench *bench, struct entry *out_entry)
{
    uint32_t version = 0;
    CHECK(entry_decode(bench->commands, buf_slice(&bench->entry), out_entry, &version) ==
          STATUS_OK);
}

static void on_result(void *ctx, uint32_t, struct slice result)
{
    struct bench *bench = ctx;
    buf_clear(&bench->result);
    buf_append(&bench->result, result.base, result.len);
}

STEP static void step_apply(struct bench *bench, const struct entry *entry)
{
    fsm_apply(bench->fsm, ++bench->index, entry, on_result, bench);
}

STEP static void step_answer(struct bench *bench, struct result *out_result)
{
    CHECK(result_decode(bench->results, buf_slice(&bench->result), out_result) == STATUS_OK);
}

STEP static void step_reply(struct bench *bench, const struct result *result)
{
    for (uint32_t i = 0; i < result->outcome_count; i++) {
        bench->outcomes[i] = (struct keyed_outcome){.outcome = result->outcomes[i]};
    }
    struct proto_reply reply = {.id = 1,
                                .method = bench->method,
                                .outcomes = bench->outcomes,
                                .outcome_count = result->outcome_count};
    buf_clear(&bench->reply);
    proto_encode_reply(&reply, &bench->reply);
}

STEP static void step_hear(struct bench *bench)
{
    struct proto_reply reply;
    CHECK(proto_decode_reply(bench->replies, buf_slice(&bench->reply), bench->method, &reply) ==
          STATUS_OK);
}

/* One entry, from the commands to the last result; what every command's keys became is checked. */
static void play(struct bench *bench, const struct command *commands, uint32_t count,
                 enum outcome_kind expected)
{
    struct entry entry;
    struct result result;
    bench->clock_ms += ENTRY_MS;
    bench->method = expected == OUTCOME_KIND_GRANTED ? PROTO_METHOD_CLAIM : PROTO_METHOD_RENEW;
    step_make(bench, commands, count);
    step_close(bench, count);
    step_sum(bench);
    step_decode(bench, &entry);
    step_apply(bench, &entry);
    step_answer(bench, &result);
    CHECK(result.status == STATUS_OK);
    for (uint32_t i = 0; i < result.outcome_count; i++) {
        CHECK(result.outcomes[i].kind == expected);
    }
    for (uint32_t i = 0; i < count; i++) {
        step_reply(bench, &result); /* the last command stands for each */
        step_hear(bench);
        bench->keys_done += commands[i].op.key_count;
    }
}

static struct command command_of(struct bench *bench, enum op_kind kind, uint32_t owner)
{
    uint64_t sequence = ++bench->sequence;
    return (struct command){
        .origin = bench->origin,
        .sequence = sequence,
        /* What was asked some entries ago is confirmed. */
        .confirmed = sequence > 4 * COMMANDS_OF_ONE ? sequence - 4 * COMMANDS_OF_ONE : 0,
        .op = {.kind = kind,
               .ns = slice_text("default"),
               .owner = slice_text(bench->owners[owner]),
               .ttl_ms = TTL_MS},
    };
}

static void many(struct bench *bench, enum op_kind kind, uint32_t first, uint32_t owner,
                 enum outcome_kind expected)
{
    uint32_t count = LEASES - first < KEYS_OF_MANY ? LEASES - first : KEYS_OF_MANY;
    for (uint32_t i = 0; i < count; i++) {
        bench->items[i] = (struct key_item){.key = slice_from(bench->keys[first + i], KEY_LEN)};
    }
    struct command command = command_of(bench, kind, owner);
    command.op.keys = bench->items;
    command.op.key_count = count;
    play(bench, &command, 1, expected);
}

static void play_many(struct bench *bench)
{
    for (uint32_t first = 0; first < LEASES; first += KEYS_OF_MANY) {
        many(bench, OP_KIND_RENEW, first, 0, OUTCOME_KIND_RENEWED);
    }
}

static void play_one(struct bench *bench, enum op_kind kind, enum outcome_kind expected)
{
    struct command commands[COMMANDS_OF_ONE];
    struct key_item items[COMMANDS_OF_ONE];
    uint32_t count = 0;
    for (uint32_t i = 0; i < LEASES; i++) {
        uint32_t key = bench->order[i];
        items[count] = (struct key_item){.key = slice_from(bench->keys[key], KEY_LEN)};
        commands[count] = command_of(bench, kind, key % OWNERS);
        commands[count].op.keys = &items[count];
        commands[count].op.key_count = 1;
        if (++count == COMMANDS_OF_ONE || i + 1 == LEASES) {
            play(bench, commands, count, expected);
            count = 0;
        }
    }
}

STEP static struct snapshot_writer *step_begin(struct bench *bench, struct buf *out)
{
    return snapshot_writer_create(bench->fsm, out);
}

STEP static bool step_slice(struct snapshot_writer *writer)
{
    return snapshot_writer_step(writer, SLICE_LEN);
}

STEP static struct fsm *step_load(struct slice bytes)
{
    static const struct hash_key hash_key;
    struct fsm *fsm = nullptr;
    uint32_t version = 0;
    const char *why = nullptr;
    CHECK(snapshot_decode(bytes, &hash_key, &fsm, &version, &why) == STATUS_OK);
    return fsm;
}

static void play_table(struct bench *bench)
{
    struct buf bytes;
    buf_init(&bytes, snapshot_len_estimate(bench->fsm));
    struct snapshot_writer *writer = step_begin(bench, &bytes);
    while (!step_slice(writer)) {
    }
    snapshot_writer_destroy(writer);
    struct fsm *loaded = step_load(buf_slice(&bytes));
    CHECK(fsm_digest(loaded) == fsm_digest(bench->fsm));
    fsm_destroy(loaded);
    buf_deinit(&bytes);
}

static void name_everything(struct bench *bench)
{
    for (uint32_t i = 0; i < OWNERS; i++) {
        (void)snprintf(bench->owners[i], sizeof bench->owners[i],
                       "host-%02" PRIu32 ":%016" PRIx64 "%016" PRIx64, i, rng_next(&bench->rng),
                       rng_next(&bench->rng));
    }
    for (uint32_t i = 0; i < LEASES; i++) {
        (void)snprintf(bench->keys[i], sizeof bench->keys[i],
                       "sbx-%016" PRIx64 "%016" PRIx64 "%04x", rng_next(&bench->rng),
                       rng_next(&bench->rng), (unsigned)i & 0xffffu);
        uint32_t other = (uint32_t)rng_below(&bench->rng, i + 1);
        bench->order[i] = bench->order[other];
        bench->order[other] = i;
    }
}

static void begin(struct bench *bench)
{
    struct command birth = {.op = {.kind = OP_KIND_BOOTSTRAP,
                                   .identity = {.id = {1}, .generation = 1},
                                   .token_floor = 1700000000000ull * 1024,
                                   .settings = settings_default()}};
    struct entry entry = {.commands = &birth, .command_count = 1};
    fsm_apply(bench->fsm, ++bench->index, &entry, nullptr, nullptr);
    struct command open = {.op = {.kind = OP_KIND_OPEN_ORIGIN, .node_id = 1, .nonce = 1}};
    entry.commands = &open;
    fsm_apply(bench->fsm, ++bench->index, &entry, on_result, bench);
    struct result result;
    step_answer(bench, &result);
    bench->origin = result.origin;
}

int main(int argc, char **argv)
{
    bool take = argc == 3 && strcmp(argv[1], "take") == 0;
    bool one = take || (argc == 3 && strcmp(argv[1], "one") == 0);
    bool table = argc == 3 && strcmp(argv[1], "table") == 0;
    if (argc != 3 || (!one && !table && strcmp(argv[1], "many") != 0)) {
        fprintf(stderr, "usage: bench_fsm one|take|many|table ROUNDS\n");
        return 2;
    }
    unsigned long rounds = strtoul(argv[2], nullptr, 10);
    struct bench *bench = calloc(1, sizeof *bench);
    CHECK(bench != nullptr);
    bench->fsm = fsm_create();
    bench->commands = command_decoder_create();
    bench->results = result_decoder_create();
    bench->replies = proto_decoder_create();
    buf_init(&bench->reply, MESSAGE_LEN_MAX);
    buf_init(&bench->body, ENTRY_LEN_MAX);
    buf_init(&bench->entry, ENTRY_LEN_MAX);
    buf_init(&bench->result, ENTRY_LEN_MAX);
    rng_init(&bench->rng, 1);
    name_everything(bench);
    begin(bench);
    if (one || table) {
        play_one(bench, OP_KIND_TAKE, OUTCOME_KIND_GRANTED);
    } else {
        for (uint32_t first = 0; first < LEASES; first += KEYS_OF_MANY) {
            many(bench, OP_KIND_CLAIM, first, 0, OUTCOME_KIND_GRANTED);
        }
    }
    bench->keys_done = 0;
    for (unsigned long i = 0; i < rounds; i++) {
        if (table) {
            play_table(bench);
        } else if (one) {
            play_one(bench, take ? OP_KIND_TAKE : OP_KIND_RENEW,
                     take ? OUTCOME_KIND_GRANTED : OUTCOME_KIND_RENEWED);
        } else {
            play_many(bench);
        }
    }
    printf("%" PRIu64 " keys renewed, digest %016" PRIx64 "\n", bench->keys_done,
           fsm_digest(bench->fsm));
    proto_decoder_destroy(bench->replies);
    buf_deinit(&bench->reply);
    buf_deinit(&bench->body);
    buf_deinit(&bench->entry);
    buf_deinit(&bench->result);
    command_decoder_destroy(bench->commands);
    result_decoder_destroy(bench->results);
    fsm_destroy(bench->fsm);
    free(bench);
    return 0;
}
