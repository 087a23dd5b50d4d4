/* Merging compares each new row with all others, of which there are seldom more than twenty. */
#include "node/why/answer.h"

#include <stdlib.h>

void answer_init(struct answer *answer, const struct proto_request *asked, struct slice node,
                 uint64_t now_ns)
{
    answer->asked = asked;
    answer->node = node;
    answer->now_ns = now_ns;
    answer->count = answer->contender_count = 0;
}

static bool is_same(const struct why_row *a, const struct why_row *b)
{
    if (a->list != b->list || a->token != b->token || !slice_equal(a->owner, b->owner) ||
        !slice_equal(a->key, b->key)) {
        return false;
    }
    bool is_same_node = slice_equal(a->process.node, b->process.node);
    if (a->list == WHY_LIST_NOTES) {
        return is_same_node && slice_equal(a->cause, b->cause);
    }
    /* A node counts each of its waiters once, but one that polls may do so at several nodes. */
    return a->list != WHY_LIST_CONTENDERS || a->process.port.len == 0 || b->process.port.len == 0 ||
           (!is_same_node && a->process.pid == b->process.pid &&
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
    for (struct why_row *old = answer->rows; old < answer->rows + answer->count; old++) {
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
        answer->rows[answer->count++] = *row;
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

void answer_finish(struct answer *answer, bool is_for_peer)
{
    for (uint32_t i = answer->count; i-- > 0;) {
        struct why_row *row = &answer->rows[i];
        bool is_dropped = is_for_peer && row->list < WHY_LIST_ENDED && row->process.port.len == 0;
        for (uint32_t k = 0; row->list == WHY_LIST_CONTENDERS && k < answer->count; k++) {
            const struct why_row *lease = &answer->rows[k];
            is_dropped =
                is_dropped ||
                (lease->token != 0 && lease->ago_ms + lease->for_ms < row->process.idle_ms &&
                 slice_equal(lease->owner, row->owner) && slice_equal(lease->key, row->key));
        }
        if (is_dropped) {
            *row = answer->rows[--answer->count];
        }
    }
    if (answer->contender_count > LIST_PAGE_MAX) {
        answer_note(answer, "too_many", (struct why_row){.process.node = answer->node});
    }
    qsort(answer->rows, answer->count, sizeof answer->rows[0], compare_rows);
}
