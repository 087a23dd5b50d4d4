/* Applies commands to the state machine, and passes it through its snapshot. */
#include "tests/search/losses/table.h"

#include <string.h>

#include "fsm/base/check.h"
#include "fsm/snapshot/invariants.h"
#include "fsm/snapshot/snapshot.h"
#include "tests/search/search.h"

static struct result_decoder *decoder;
static struct buf answer;
static struct result result;

static void on_result(void *, uint32_t, struct slice bytes)
{
    if (decoder == nullptr) {
        decoder = result_decoder_create();
        buf_init(&answer, TABLE_LEN_MAX);
    }
    buf_clear(&answer);
    buf_append(&answer, bytes.base, bytes.len);
    CHECK(result_decode(decoder, buf_slice(&answer), &result) == STATUS_OK);
}

const struct result *table_run_at(struct table *table, uint64_t index, const struct op *op)
{
    struct command command = {.op = *op};
    if (op_kind_numbered(op->kind)) {
        command.origin = table->origin;
        command.confirmed = table->sequence;
        command.sequence = ++table->sequence;
    }
    const struct entry entry = {
        .stamp_ms = fsm_clock_ms(table->fsm), .commands = &command, .command_count = 1};
    fsm_apply(table->fsm, index, &entry, on_result, nullptr);
    return &result;
}

const struct result *table_run(struct table *table, const struct op *op)
{
    if (op_kind_numbered(op->kind) && table->origin == 0) {
        const struct op open = {.kind = OP_KIND_OPEN_ORIGIN};
        table->origin = table_run_at(table, fsm_index(table->fsm) + 1, &open)->origin;
        table->sequence = 0;
    }
    return table_run_at(table, fsm_index(table->fsm) + 1, op);
}

void table_advance(struct table *table, uint64_t index, uint64_t clock_ms)
{
    fsm_apply(table->fsm, index, &(struct entry){.stamp_ms = clock_ms}, nullptr, nullptr);
}

struct lease_view table_lease(const struct fsm *fsm, const char *key)
{
    struct lease_view view;
    bool is_found = fsm_query_owner(fsm, slice_text(TABLE_NAMESPACE), slice_text(key),
                                    fsm_clock_ms(fsm), &view);
    return is_found ? view : (struct lease_view){0};
}

void table_store(const struct fsm *fsm, struct table_image *out_image)
{
    search_require(invariants_check(fsm) == nullptr, "the table keeps its invariants");
    struct buf bytes;
    buf_init(&bytes, SEARCH_STATE_LEN_MAX);
    snapshot_encode(fsm, &bytes);
    CHECK(bytes.len <= TABLE_LEN_MAX);
    *out_image = (struct table_image){.digest = fsm_digest(fsm), .len = bytes.len};
    memcpy(out_image->bytes, bytes.base, bytes.len);
    buf_deinit(&bytes);
}

struct fsm *table_load(const struct table_image *image)
{
    struct fsm *fsm = nullptr;
    uint32_t version = 0;
    const char *why = "";
    enum status status = snapshot_decode(slice_from(image->bytes, image->len),
                                         &(struct hash_key){0}, &fsm, &version, &why);
    search_require(status == STATUS_OK && fsm_digest(fsm) == image->digest,
                   "a snapshot holds the whole table");
    return fsm;
}
