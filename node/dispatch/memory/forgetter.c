/* Each command is allocated, since any number of pairs may be under way. */
#include "node/dispatch/memory/forgetter.h"

#include <stddef.h>
#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/codec/command_codec.h"

#define SETTING_IDX(name) ((unsigned)(offsetof(struct settings, name) / sizeof(uint64_t)))

struct forgetter {
    struct replica *replica;
    struct result_decoder *decoder;
    uint64_t term;   /* in which `origin` was asked for */
    uint64_t origin; /* 0: none */
    uint64_t sequence;
    /* The last proposal of forgetter_prepare() or forgetter_forget(), while it is under way. */
    const struct replica_proposal *awaited;
};

struct own_command {
    struct replica_proposal proposal;
    struct buf bytes;
};

static struct replica_proposal *propose_pair(struct forgetter *forgetter, unsigned setting_idx,
                                             uint64_t value, const struct replica_command *others,
                                             const struct op *own);
static struct replica_command make_configure(struct forgetter *forgetter, unsigned setting_idx,
                                             uint64_t value);
static struct replica_command make_numbered(struct forgetter *forgetter, const struct op *op);
static struct replica_command make_command(struct forgetter *forgetter,
                                           const struct command *command);
static void free_command(struct replica_proposal *proposal);
static void on_done(struct replica_proposal *proposal, enum status status, struct slice bytes);

struct forgetter *forgetter_create(struct replica *replica)
{
    struct forgetter *forgetter = xmalloc(sizeof *forgetter);
    *forgetter = (struct forgetter){.replica = replica, .decoder = result_decoder_create()};
    return forgetter;
}

void forgetter_destroy(struct forgetter *forgetter)
{
    CHECK(forgetter->awaited == nullptr);
    result_decoder_destroy(forgetter->decoder);
    free(forgetter);
}

bool forgetter_prepare(struct forgetter *forgetter, uint64_t node_id, uint64_t term)
{
    if (forgetter->origin != 0 && forgetter->term == term) {
        return true;
    }
    if (forgetter->awaited != nullptr) {
        return false;
    }
    forgetter->origin = 0;
    forgetter->term = term;
    struct command open = {.op = {.kind = OP_KIND_OPEN_ORIGIN, .node_id = node_id, .nonce = term}};
    struct replica_command command = make_command(forgetter, &open);
    if (replica_propose(forgetter->replica, command.bytes, command.proposal) == STATUS_OK) {
        forgetter->awaited = command.proposal;
    } else {
        free_command(command.proposal);
    }
    return false;
}

void forgetter_forget(struct forgetter *forgetter, uint64_t retention_ms)
{
    if (forgetter->awaited == nullptr) {
        forgetter->awaited = propose_pair(forgetter, SETTING_IDX(tombstone_retention_ms),
                                          retention_ms, nullptr, nullptr);
    }
}

bool forgetter_trim(struct forgetter *forgetter, uint64_t departures_max,
                    const struct replica_command *command)
{
    return propose_pair(forgetter, SETTING_IDX(departures_max), departures_max, command, nullptr) !=
           nullptr;
}

/* Any command on a key first removes its expired lease. This one does nothing else, since no lease
 * has that token. */
void forgetter_trim_expired(struct forgetter *forgetter, uint64_t departures_max, struct slice ns,
                            struct slice key)
{
    struct op release = {
        .kind = OP_KIND_RELEASE,
        .ns = ns,
        .owner = slice_text("leader"),
        .keys = &(struct key_item){.key = key, .has_if_token = true, .if_token = 0},
        .key_count = 1,
    };
    (void)propose_pair(forgetter, SETTING_IDX(departures_max), departures_max, nullptr, &release);
}

/* Proposes to lower a setting to `value` and to restore it, with the caller's command `others` or
 * the forgetter's operation `own` in between, unless both are NULL. Returns the last proposal, or
 * NULL if the replica has accepted none. */
static struct replica_proposal *propose_pair(struct forgetter *forgetter, unsigned setting_idx,
                                             uint64_t value, const struct replica_command *others,
                                             const struct op *own)
{
    CHECK(forgetter->origin != 0 && value > 0);
    struct settings settings = *fsm_settings(replica_fsm(forgetter->replica));
    uint64_t present = *settings_at(&settings, setting_idx);
    struct replica_command commands[3];
    uint32_t count = 0;
    commands[count++] = make_configure(forgetter, setting_idx, min_u64(value, present));
    if (others != nullptr) {
        commands[count++] = *others;
    } else if (own != nullptr) {
        commands[count++] = make_numbered(forgetter, own);
    }
    commands[count++] = make_configure(forgetter, setting_idx, present);
    if (replica_propose_together(forgetter->replica, commands, count) == STATUS_OK) {
        return commands[count - 1].proposal;
    }
    for (uint32_t i = 0; i < count; i++) {
        if (commands[i].proposal->ctx == forgetter) {
            free_command(commands[i].proposal);
        }
    }
    return nullptr;
}

static struct replica_command make_configure(struct forgetter *forgetter, unsigned setting_idx,
                                             uint64_t value)
{
    struct op op = {.kind = OP_KIND_CONFIGURE, .settings_given = 1u << setting_idx};
    *settings_at(&op.settings, setting_idx) = value;
    return make_numbered(forgetter, &op);
}

static struct replica_command make_numbered(struct forgetter *forgetter, const struct op *op)
{
    struct command command = {
        .origin = forgetter->origin,
        .confirmed = forgetter->sequence,
        .sequence = forgetter->sequence + 1,
        .op = *op,
    };
    forgetter->sequence++;
    return make_command(forgetter, &command);
}

static struct replica_command make_command(struct forgetter *forgetter,
                                           const struct command *command)
{
    struct own_command *own = xmalloc(sizeof *own);
    own->proposal =
        (struct replica_proposal){.cb = on_done, .ctx = forgetter, .deadline_ns = UINT64_MAX};
    buf_init(&own->bytes, ENTRY_LEN_TARGET);
    command_encode(command, &own->bytes);
    return (struct replica_command){.bytes = buf_slice(&own->bytes), .proposal = &own->proposal};
}

static void free_command(struct replica_proposal *proposal)
{
    struct own_command *own = CONTAINER_OF(proposal, struct own_command, proposal);
    buf_deinit(&own->bytes);
    free(own);
}

static void on_done(struct replica_proposal *proposal, enum status status, struct slice bytes)
{
    struct forgetter *forgetter = proposal->ctx;
    if (forgetter->awaited == proposal) {
        forgetter->awaited = nullptr;
    }
    free_command(proposal);
    struct result result;
    if (status != STATUS_OK || result_decode(forgetter->decoder, bytes, &result) != STATUS_OK) {
        return;
    }
    if (result.status == STATUS_ORIGIN_UNKNOWN) {
        forgetter->origin = 0; /* it was idle for too long */
    } else if (result.status == STATUS_OK && result.kind == OP_KIND_OPEN_ORIGIN) {
        forgetter->origin = result.origin;
    }
}
