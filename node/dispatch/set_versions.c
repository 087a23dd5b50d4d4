/* The result gets the offset from before the proposal. If state is lost in between, the caller's
 * next renew_all therefore says so. */
#include "node/dispatch/set_versions.h"

#include "fsm/base/check.h"
#include "fsm/codec/digest.h"

/* An offset is between this and twice this. That is above the tokens of a default token floor until
 * 2039, and the sum of both still fits a double, in which some programs read JSON numbers. */
#define OFFSET_MIN (UINT64_C(1) << 51)

static uint64_t offset_of(const struct fsm *fsm);

struct set_translation set_versions_translate(const struct fsm *fsm, struct op *op)
{
    CHECK(op->kind == OP_KIND_RENEW_ALL);
    struct set_translation translation = {.offset = offset_of(fsm)};
    if (op->has_set_version && op->set_version != 0) {
        uint64_t version = op->set_version - translation.offset;
        translation.is_unknown = op->set_version < translation.offset ||
                                 !fsm_query_had_set_version(fsm, op->ns, op->owner, version);
        op->set_version = translation.is_unknown ? UINT64_MAX : version;
    }
    return translation;
}

void set_versions_answer(struct set_translation translation, struct result *result)
{
    CHECK(translation.offset >= OFFSET_MIN);
    result->set_version += translation.offset;
    /* A resent command gets the result of an earlier attempt, which may predate the loss. */
    if (translation.is_unknown) {
        result->list_again = true;
        result->departure_count = 0;
    }
}

static uint64_t offset_of(const struct fsm *fsm)
{
    const struct cluster_identity *identity = fsm_identity(fsm);
    uint64_t numbers[] = {identity->generation, identity->generation_random, fsm_lost_ms(fsm)};
    uint64_t digest = digest_numbers(hash64(0, identity->id, CLUSTER_ID_LEN), numbers,
                                     sizeof numbers / sizeof numbers[0]);
    return OFFSET_MIN + digest % OFFSET_MIN;
}
