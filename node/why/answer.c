/* Merging compares a new row only with those that have its key and owner. */
#include "node/why/answer.h"

#include <stdlib.h>

#include "fsm/base/hash.h"

void answer_init(struct answer *answer, const struct proto_request *asked, struct slice node,
                 uint64_t now_ns)
{
    answer->asked = asked;
    answer->node = node;
    answer->now_ns = now_ns;
    answer->count = answer->contender_count = 0;
    memset(answer->first, 0, sizeof answer->first);
}

static uint16_t *bucket_of(struct answer *answer, struct slice key, struct slice owner)
{
    uint64_t hash = hash64(hash64(answer->now_ns, key.base, key.len), owner.base, owner.len);
    return &answer->first[hash % ANSWER_BUCKETS];
}

struct why_row *answer_find(struct answer *answer, struct slice key, struct slice owner,
                            const struct why_row *previous)
{
    uint16_t link = previous != nullptr ? answer->next[previous - answer->rows]
                                        : *bucket_of(answer, key, owner);
    for (; link != 0; link = answer->next[link - 1]) {
        struct why_row *row = &answer->rows[link - 1];
        if (slice_equal(row->owner, owner) && slice_equal(row->key, key)) {
            return row;
        }
    }
    return nullptr;
}

/* True if two rows with the same key and owner are about one lease, wait or note. */
static bool is_same(const struct why_row *a, const struct why_row *b)
{
    if (a->list != b->list || a->token != b->token) {
        return false;
    }
    bool is_same_node = slice_equal(a->process.node, b->process.node);
    if (a->list == WHY_LIST_NOTES) {
        return is_same_node && slice_equal(a->cause, b->cause);
    }
    /* A node counts each of its waiters once, but one that polls may do so at several nodes. */
    return a->list != WHY_LIST_CONTENDERS || a->process.port.len == 0 || b->process.port.len == 0 ||
           (!is_same_node && a->process.pid == b->process.pid &&
            a->process.pid_namespace == b->process.pid_namespace &&
            slice_equal(a->process.host, b->process.host));
}

void answer_name(struct why_row *row, struct why_process process)
{
    if (process.port.len > 0 &&
        (row->process.port.len == 0 || process.idle_ms < row->process.idle_ms)) {
        row->process = process;
    }
}

void answer_add(struct answer *answer, const struct why_row *row)
{
    for (struct why_row *old = nullptr;
         (old = answer_find(answer, row->key, row->owner, old)) != nullptr;) {
        if (is_same(old, row)) {
            answer_name(old, row->process);
            old->for_ms = max_u64(old->for_ms, row->for_ms);
            bool is_action = old->list == WHY_LIST_NOTES && old->process.port.len > 0;
            old->ago_ms = is_action ? old->process.idle_ms : max_u64(old->ago_ms, row->ago_ms);
            return;
        }
    }
    if (answer->count < WHY_ROWS_MAX &&
        (row->list != WHY_LIST_CONTENDERS || ++answer->contender_count <= LIST_PAGE_MAX)) {
        uint16_t *first = bucket_of(answer, row->key, row->owner);
        answer->next[answer->count] = *first;
        answer->rows[answer->count++] = *row;
        *first = (uint16_t)answer->count;
    }
}

void answer_note(struct answer *answer, const char *cause, struct why_row row)
{
    row.list = WHY_LIST_NOTES;
    row.cause = slice_text(cause);
    answer_add(answer, &row);
}

static int compare_rows(const void *left, const void *right)
{
    const struct why_row *a = left;
    const struct why_row *b = right;
    if (a->list != b->list || a->list == WHY_LIST_NOTES) {
        return a->list != b->list ? (int)a->list - (int)b->list : slice_compare(a->cause, b->cause);
    }
    return a->list == WHY_LIST_ENDED ? (a->token < b->token) - (a->token > b->token)
                                     : (a->for_ms < b->for_ms) - (a->for_ms > b->for_ms);
}

/* Marks the waiters whose last attempt came before the grant of `lease` to their owner. */
static void mark_granted(struct answer *answer, const struct why_row *lease, bool *is_granted)
{
    for (const struct why_row *row = nullptr;
         (row = answer_find(answer, lease->key, lease->owner, row)) != nullptr;) {
        is_granted[row - answer->rows] |= row->list == WHY_LIST_CONTENDERS &&
                                          lease->ago_ms + lease->for_ms < row->process.idle_ms;
    }
}

void answer_finish(struct answer *answer, bool is_for_peer)
{
    if (answer->contender_count > LIST_PAGE_MAX) {
        answer_note(answer, "too_many", (struct why_row){.process.node = answer->node});
    }
    bool is_granted[WHY_ROWS_MAX] = {false};
    bool lacks_holder = false;
    for (const struct why_row *row = answer->rows; row < answer->rows + answer->count; row++) {
        lacks_holder |= row->list == WHY_LIST_CALLERS && row->process.port.len == 0;
        if (row->token != 0) {
            mark_granted(answer, row, is_granted);
        }
    }
    for (uint32_t i = answer->count; i-- > 0;) {
        struct why_row *row = &answer->rows[i];
        if (is_granted[i] ||
            (is_for_peer && row->list < WHY_LIST_ENDED && row->process.port.len == 0) ||
            (!lacks_holder && slice_equal(row->cause, slice_text("forgotten")))) {
            *row = answer->rows[--answer->count];
        }
    }
    qsort(answer->rows, answer->count, sizeof answer->rows[0], compare_rows);
}
