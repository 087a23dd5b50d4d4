/* Each read visits one item more than its page holds, to learn whether more follow. */
#include "node/dispatch/queue_reply.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/byte_cursor.h"

#define ROW_LEN 6u /* fields in a row of `queues` */

struct queue_page {
    struct queue_reply *answer;
    uint32_t count;
    uint32_t limit;
    bool more;
};

static struct queue_page page_of(struct queue_reply *answer, const struct proto_request *asked);
static bool on_share(void *ctx, const struct share_view *view);
static bool on_queue(void *ctx, struct slice key, const struct key_view *view);

void queue_reply_deinit(struct queue_reply *answer)
{
    free(answer->shares);
    free(answer->fields);
    *answer = (struct queue_reply){0};
}

void queue_reply_describe(struct queue_reply *answer, const struct fsm *fsm,
                          const struct proto_request *asked, struct proto_reply *reply)
{
    if (answer->shares == nullptr) {
        answer->shares = xcalloc(LIST_PAGE_MAX, sizeof *answer->shares);
    }
    struct byte_cursor from = {.rest = asked->from};
    const struct share_filter filter = {
        .ns = asked->op.ns,
        .key = asked->op.keys[0].key,
        .after = cursor_number(&from, QUEUE_REPLY_RESUME_LEN), /* 0 if there is no `from` */
    };
    struct key_view *key = &answer->key;
    fsm_query_describe(fsm, filter.ns, filter.key, fsm_clock_ms(fsm), key);
    if (!key->has_lease) {
        key->lease = (struct lease_view){0};
    }
    struct queue_page page = page_of(answer, asked);
    fsm_query_shares(fsm, &filter, fsm_clock_ms(fsm), on_share, &page);
    reply->leases = &key->lease;
    reply->lease_count = 1;
    reply->more = page.more;
    reply->description = (struct proto_description){
        .permits = key->permits,
        .permit_count = key->permit_count,
        .used = key->used,
        .holding = key->holders,
        .waiting = key->waiting,
        .shares = answer->shares,
        .share_count = page.count,
    };
    if (page.more) {
        for (unsigned i = 0; i < QUEUE_REPLY_RESUME_LEN; i++) {
            answer->resume[i] = (uint8_t)(answer->shares[page.count - 1].number >> (8 * i));
        }
        reply->description.resume = slice_from(answer->resume, sizeof answer->resume);
    }
}

void queue_reply_list(struct queue_reply *answer, const struct fsm *fsm,
                      const struct proto_request *asked, struct proto_reply *reply)
{
    if (answer->fields == nullptr) {
        answer->fields = xcalloc((size_t)LIST_PAGE_MAX * ROW_LEN, sizeof *answer->fields);
    }
    const struct fsm_filter filter = {
        .ns = asked->op.ns, .prefix = asked->prefix, .after = asked->after};
    struct queue_page page = page_of(answer, asked);
    fsm_query_queues(fsm, &filter, fsm_clock_ms(fsm), on_queue, &page);
    reply->fields = answer->fields;
    reply->field_count = page.count * ROW_LEN;
    reply->row_len = ROW_LEN;
    reply->more = page.more;
}

static struct queue_page page_of(struct queue_reply *answer, const struct proto_request *asked)
{
    CHECK(asked->limit <= LIST_PAGE_MAX);
    return (struct queue_page){.answer = answer,
                               .limit = asked->limit == 0 ? LIST_PAGE_MAX : asked->limit};
}

static bool on_share(void *ctx, const struct share_view *view)
{
    struct queue_page *page = ctx;
    page->more = page->count == page->limit;
    if (!page->more) {
        page->answer->shares[page->count++] = *view;
    }
    return !page->more;
}

static bool on_queue(void *ctx, struct slice key, const struct key_view *view)
{
    struct queue_page *page = ctx;
    page->more = page->count == page->limit;
    if (page->more) {
        return false;
    }
    const struct proto_field row[ROW_LEN] = {
        {.name = slice_text("key"), .kind = PROTO_VALUE_KIND_TEXT, .text = key},
        {.name = slice_text("used"), .number = view->used},
        {.name = slice_text("holders"), .number = view->holders},
        {.name = slice_text("waiting"), .number = view->waiting},
        {.name = slice_text("limit"), .number = view->limit},
        {.name = slice_text("since_ms"), .number = view->since_ms},
    };
    memcpy(&page->answer->fields[(size_t)page->count++ * ROW_LEN], row, sizeof row);
    return true;
}
