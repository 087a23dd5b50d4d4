/* Collects the leases of a reply into one array. A list reads one lease more than its page holds,
 * to learn whether more follow. */
#include "node/dispatch/read_reply.h"

#include <stdio.h>
#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/digits.h"
#include "fsm/tables/invites.h"

#define NAMESPACE_ROW_LEN 3u

static_assert(PROTO_NAMESPACES_MAX <= READ_REPLY_FIELDS_MAX / NAMESPACE_ROW_LEN, "a page fits");

struct page {
    struct read_reply *answer;
    uint32_t count;
    uint32_t limit;
    bool more;
};

static void make_owner(struct read_reply *answer, const struct fsm *fsm,
                       const struct proto_request *asked, struct proto_reply *out_reply);
static void make_list(struct read_reply *answer, const struct fsm *fsm,
                      const struct proto_request *asked, struct proto_reply *out_reply);
static void make_settings(struct read_reply *answer, const struct fsm *fsm,
                          struct proto_reply *out_reply);
static void make_invites(struct read_reply *answer, const struct fsm *fsm,
                         struct proto_reply *out_reply);
static void make_namespaces(struct read_reply *answer, const struct fsm *fsm, struct slice after,
                            struct proto_reply *out_reply);
static struct proto_field number_field(const char *name, uint64_t number);
static bool on_lease(void *ctx, const struct lease_view *view);
static struct fsm_filter filter_of(const struct proto_request *asked);
static void make_room(struct read_reply *answer, uint32_t count);

void read_reply_init(struct read_reply *answer)
{
    *answer = (struct read_reply){0};
}

void read_reply_deinit(struct read_reply *answer)
{
    free(answer->leases);
    queue_reply_deinit(&answer->queues);
    *answer = (struct read_reply){0};
}

bool read_reply_shows_due(const struct fsm *fsm, const struct proto_request *asked,
                          uint64_t clock_ms)
{
    if (asked->op.ns.base == nullptr) {
        return false; /* it shows no lease */
    }
    if (asked->method == PROTO_METHOD_DESCRIBE) {
        return fsm_query_describe_shows_due(fsm, asked->op.ns, asked->op.keys[0].key, clock_ms);
    }
    if (asked->method == PROTO_METHOD_QUEUES) {
        /* A lease on any key may have a permit on one with the prefix. */
        return fsm_query_shows_due(fsm, asked->op.ns, (struct slice){0}, false, clock_ms);
    }
    if (asked->method != PROTO_METHOD_OWNER) {
        return fsm_query_shows_due(fsm, asked->op.ns, asked->prefix, false, clock_ms);
    }
    for (uint32_t i = 0; i < asked->op.key_count; i++) {
        if (fsm_query_shows_due(fsm, asked->op.ns, asked->op.keys[i].key, true, clock_ms)) {
            return true;
        }
    }
    return false;
}

void read_reply_make(struct read_reply *answer, const struct fsm *fsm,
                     const struct proto_request *asked, uint64_t clock_ms,
                     struct proto_reply *out_reply)
{
    *out_reply = (struct proto_reply){
        .id = asked->id,
        .method = asked->method,
        .status = STATUS_OK,
        .position = {.index = fsm_index(fsm), .place = POSITION_PLACE_END},
        .clock_ms = max_u64(clock_ms, fsm_clock_ms(fsm)),
        .stale = asked->stale,
    };
    if (asked->method == PROTO_METHOD_OWNER) {
        make_owner(answer, fsm, asked, out_reply);
    } else if (asked->method == PROTO_METHOD_LIST) {
        make_list(answer, fsm, asked, out_reply);
    } else if (asked->method == PROTO_METHOD_DESCRIBE) {
        queue_reply_describe(&answer->queues, fsm, asked, out_reply);
    } else if (asked->method == PROTO_METHOD_QUEUES) {
        queue_reply_list(&answer->queues, fsm, asked, out_reply);
    } else if (asked->method == PROTO_METHOD_CLUSTER_SETTINGS) {
        make_settings(answer, fsm, out_reply);
    } else if (asked->method == PROTO_METHOD_CLUSTER_INVITES) {
        make_invites(answer, fsm, out_reply);
    } else if (asked->method == PROTO_METHOD_NAMESPACES) {
        make_namespaces(answer, fsm, asked->after, out_reply);
    } else {
        CHECK(asked->method == PROTO_METHOD_COUNT);
        struct fsm_filter filter = filter_of(asked);
        out_reply->count = fsm_query_count(fsm, &filter, fsm_clock_ms(fsm));
    }
}

static void make_owner(struct read_reply *answer, const struct fsm *fsm,
                       const struct proto_request *asked, struct proto_reply *out_reply)
{
    make_room(answer, asked->op.key_count);
    for (uint32_t i = 0; i < asked->op.key_count; i++) {
        struct lease_view *view = &answer->leases[i];
        bool there =
            fsm_query_owner(fsm, asked->op.ns, asked->op.keys[i].key, fsm_clock_ms(fsm), view);
        if (!there ||
            (asked->op.owner.base != nullptr && !slice_equal(asked->op.owner, view->owner))) {
            *view = (struct lease_view){0};
        }
    }
    out_reply->leases = answer->leases;
    out_reply->lease_count = asked->op.key_count;
}

static void make_list(struct read_reply *answer, const struct fsm *fsm,
                      const struct proto_request *asked, struct proto_reply *out_reply)
{
    uint32_t limit =
        asked->limit == 0 || asked->limit > LIST_PAGE_MAX ? LIST_PAGE_MAX : asked->limit;
    make_room(answer, limit);
    struct page page = {.answer = answer, .limit = limit};
    struct fsm_filter filter = filter_of(asked);
    fsm_query_list(fsm, &filter, fsm_clock_ms(fsm), on_lease, &page);
    out_reply->leases = answer->leases;
    out_reply->lease_count = page.count;
    out_reply->more = page.more;
}

static void make_settings(struct read_reply *answer, const struct fsm *fsm,
                          struct proto_reply *out_reply)
{
    struct settings settings = *fsm_settings(fsm);
    for (unsigned i = 0; i < SETTINGS_COUNT; i++) {
        answer->fields[i] = number_field(settings_name(i), *settings_at(&settings, i));
    }
    out_reply->fields = answer->fields;
    out_reply->field_count = SETTINGS_COUNT;
}

/* Lists the invitations, including expired ones: the wall clock is not known here, and an expired
 * invitation admits no node. */
static void make_invites(struct read_reply *answer, const struct fsm *fsm,
                         struct proto_reply *out_reply)
{
    const struct invites *invites = fsm_invites(fsm);
    struct proto_field *field = answer->fields;
    for (unsigned i = 0; i < invites->count; i++) {
        const struct invite *invite = &invites->items[i];
        hex_encode(invite->hash, INVITE_ID_LEN, answer->ids[i]);
        *field++ = (struct proto_field){
            .name = slice_text("invite_id"),
            .kind = PROTO_VALUE_KIND_TEXT,
            .text = slice_text(answer->ids[i]),
        };
        *field++ = number_field("until_s", invite->until_s);
        *field++ = number_field("uses", invite->uses);
        *field++ = number_field("used", invite->node_count);
        *field = number_field("ephemeral", invite_is_ephemeral(invite) ? 1 : 0);
        field++->kind = PROTO_VALUE_KIND_BOOL;
    }
    out_reply->fields = answer->fields;
    out_reply->field_count = invites->count * READ_REPLY_INVITE_LEN;
    out_reply->row_len = READ_REPLY_INVITE_LEN;
}

static void make_namespaces(struct read_reply *answer, const struct fsm *fsm, struct slice after,
                            struct proto_reply *out_reply)
{
    uint32_t count = 0;
    struct slice name = fsm_query_next_namespace(fsm, after);
    for (; name.base != nullptr && count < PROTO_NAMESPACES_MAX * NAMESPACE_ROW_LEN;
         name = fsm_query_next_namespace(fsm, name)) {
        struct fsm_filter filter = {.ns = name, .state = LEASE_STATE_OWN};
        uint64_t own = fsm_query_count(fsm, &filter, fsm_clock_ms(fsm));
        filter.state = LEASE_STATE_DEL;
        uint64_t del = fsm_query_count(fsm, &filter, fsm_clock_ms(fsm));
        if (own + del > 0) { /* else all have ended, and only await their removal */
            answer->fields[count++] = (struct proto_field){
                .name = slice_text("namespace"), .kind = PROTO_VALUE_KIND_TEXT, .text = name};
            answer->fields[count++] = number_field("leases_own", own);
            answer->fields[count++] = number_field("leases_del", del);
        }
    }
    out_reply->fields = answer->fields;
    out_reply->field_count = count;
    out_reply->row_len = NAMESPACE_ROW_LEN;
    out_reply->more = name.base != nullptr;
}

static struct proto_field number_field(const char *name, uint64_t number)
{
    return (struct proto_field){
        .name = slice_text(name),
        .kind = PROTO_VALUE_KIND_U64,
        .number = number,
    };
}

static bool on_lease(void *ctx, const struct lease_view *view)
{
    struct page *page = ctx;
    if (page->count == page->limit) {
        page->more = true;
        return false;
    }
    page->answer->leases[page->count++] = *view;
    return true;
}

static struct fsm_filter filter_of(const struct proto_request *asked)
{
    return (struct fsm_filter){
        .ns = asked->op.ns,
        .prefix = asked->prefix,
        .owner = asked->op.owner,
        .state = asked->state,
        .after = asked->after,
    };
}

static void make_room(struct read_reply *answer, uint32_t count)
{
    if (count > answer->cap) {
        struct lease_view *leases = xrealloc(answer->leases, count * sizeof *leases);
        answer->leases = leases;
        answer->cap = count;
    }
}
