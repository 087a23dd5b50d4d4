/* A search queries the dispatcher as a client would, so it also works on a node without a lease
 * table. It fetches a page of `namespaces`, lists the leases of each, and fetches the next page. A
 * timer separates consecutive calls, since a call made inside on_done would be answered in the same
 * loop turn. */
#include "node/api/dashboard/lease_search.h"

#include <stdlib.h>
#include <utf8proc.h>

#include "fsm/base/alloc.h"
#include "fsm/base/digits.h"
#include "fsm/codec/command.h"
#include "node/api/dashboard/dashboard_json.h"
#include "node/api/front_end.h"

/* The most leases that a search fetches in one request. With typical names, they take well below a
 * millisecond to process. */
#define STEP_LEASES 500u

/* A step ends early once it has folded this many bytes of names that are not ASCII, which takes up
 * to 4 ms, or 25 ms if hundreds of accents on one letter have to be sorted. */
#define STEP_FOLDED_BYTES 32768u

/* The most requests for leases or namespaces that a search makes to answer one HTTP request. */
#define STEPS_MAX 64u

/* A search that counts answers once it has this many names, which bounds the reply's size. */
#define COUNTS_MAX 1000u

#define STEP_MS_MAX   2000u
#define QUERY_LEN_MAX KEY_LEN_MAX

/* Each word costs one scan of every name that a step has fetched. */
#define QUERY_WORDS_MAX 16u

/* Folding makes a string at most this many times as long, as it does U+1D160. */
#define FOLD_GROWTH ((size_t)3)

struct lease_searches {
    struct loop *loop;
    struct dispatch *dispatch;
    struct access *access;
    unsigned count;
};

struct name {
    uint8_t bytes[NAMESPACE_LEN_MAX];
    size_t len;
    uint64_t lease_count;
};

struct search {
    struct lease_searches *searches;
    struct http_request *request;
    enum search_kind kind;
    struct loop_timer *timer; /* owned; starts the next step of the search */

    uint8_t query[FOLD_GROWTH * QUERY_LEN_MAX]; /* the search words, with their case folded */
    size_t query_len;
    enum lease_state state; /* only leases in this state match; 0: any state */
    uint8_t owner[OWNER_LEN_MAX];
    size_t owner_len; /* 0: any owner */
    uint32_t limit;
    bool only_counts; /* matching leases are counted, and not listed */

    /* The namespace that is being searched. The search continues in it behind the key in
     * `after`. */
    struct name ns;
    uint8_t after[KEY_LEN_MAX];
    size_t after_len;
    bool ns_has_more;

    /* The latest batch of namespace names fetched from the cluster. Those from index `name_idx` on
     * are still to be searched. */
    struct name names[PROTO_NAMESPACES_MAX];
    uint32_t name_count;
    uint32_t name_idx;
    bool names_have_more;

    struct key_item described; /* in a search for shares, the key; its bytes are in `after` */
    bool asks_why;
    uint64_t start_ns;

    struct proto_request asked;
    struct dispatch_call call;
    bool calling;
    unsigned steps;
    uint64_t examined;
    uint64_t matched;
    json_t *found; /* owned; an array of the matches so far, or an object of counts by name */
};

static const char *read_query(struct search *search, const struct http_request *request);
static unsigned count_words(struct slice query);
static const char *read_cursor(struct search *search, const struct http_request *request);
static void on_step(void *ctx, uint64_t now_ns);
static void enter_namespace(struct search *search, const struct name *name);
static bool may_list_namespace(const struct search *search);
static bool is_full(const struct search *search);
static bool may_read_namespace(const struct search *search);
static void on_reply(struct dispatch_call *call, const struct proto_reply *reply);
static void take_names(struct search *search, const struct proto_reply *reply);
static void take_leases(struct search *search, const struct proto_reply *reply);
static void take_owners(struct search *search, const struct proto_reply *reply);
static void add_count(struct search *search, struct slice name, uint64_t count);
static void take_queues(struct search *search, const struct proto_reply *reply);
static void take_contenders(struct search *search, const struct proto_reply *reply);
static struct listed_queue queue_of_row(const struct proto_reply *reply, size_t idx);
static void move_cursor(struct search *search, struct slice last_key, uint32_t count,
                        bool has_more);
static bool lease_matches(const struct search *search, const struct lease_view *lease);
static size_t bytes_to_fold(const struct search *search, struct slice name);
static bool is_ascii(struct slice text);
static size_t copy_folded(uint8_t *out, size_t size, struct slice text);
static void search_answer(struct search *search, bool has_more);
static void search_fail(struct search *search, enum status status);
static void search_destroy(void *ctx);

struct lease_searches *lease_searches_create(struct loop *loop, struct dispatch *dispatch,
                                             struct access *access)
{
    struct lease_searches *searches = xmalloc(sizeof *searches);
    *searches = (struct lease_searches){.loop = loop, .dispatch = dispatch, .access = access};
    return searches;
}

void lease_searches_destroy(struct lease_searches *searches)
{
    CHECK(searches->count == 0);
    free(searches);
}

void lease_searches_start(struct lease_searches *searches, enum search_kind kind,
                          struct http_request *request)
{
    if (searches->count == LEASE_SEARCHES_MAX) {
        http_reply_text(request, 503, "too many searches are under way");
        return;
    }
    struct search *search = xcalloc(1, sizeof *search);
    search->kind = kind;
    search->names_have_more = true;
    const char *why = read_query(search, request);
    why = why != nullptr ? why : read_cursor(search, request);
    if (why != nullptr) {
        http_reply_text(request, 400, why);
        free(search);
        return;
    }
    searches->count++;
    search->searches = searches;
    search->request = request;
    search->start_ns = loop_now_ns(searches->loop);
    bool counts = kind == SEARCH_KIND_OWNERS || kind == SEARCH_KIND_NAMESPACES;
    search->found = counts ? json_object() : json_array();
    search->timer = loop_timer_create(searches->loop, on_step, search);
    loop_timer_set(search->timer, loop_now_ns(searches->loop));
    http_defer(request, &(struct http_callbacks){.ctx = search, .on_gone = search_destroy});
}

/* Parses the URL's query parameters `q` (the search words), `state`, `owner` and `limit`.
 * Returns NULL on success, or an error message if one is invalid. */
static const char *read_query(struct search *search, const struct http_request *request)
{
    struct slice value;
    if (http_query(request, "q", &value)) {
        if (value.len > QUERY_LEN_MAX) {
            return "the query must be at most 512 bytes";
        }
        search->query_len = copy_folded(search->query, sizeof search->query, value);
        if (count_words(slice_from(search->query, search->query_len)) > QUERY_WORDS_MAX) {
            return "the query must have at most 16 words";
        }
    }
    if (http_query(request, "state", &value) && !lease_state_of(value, &search->state)) {
        return "state must be own or del";
    }
    if (http_query(request, "owner", &value)) {
        if (owner_validate(value, &(struct violation){0}) != STATUS_OK) {
            return "owner " RULE_OWNER;
        }
        memcpy(search->owner, value.base, value.len);
        search->owner_len = value.len;
    }
    search->asks_why = (search->kind == SEARCH_KIND_SHARES || search->kind == SEARCH_KIND_QUEUES) &&
                       http_query(request, "why", &value);
    search->only_counts = http_query(request, "count", &value);
    search->limit = LEASE_SEARCH_LIMIT_MAX;
    if (http_query(request, "limit", &value)) {
        uint64_t limit = 0;
        if (!decimal_parse(value, &limit) || limit < 1 || limit > LEASE_SEARCH_LIMIT_MAX) {
            return "limit must be a whole number in 1..100";
        }
        search->limit = (uint32_t)limit;
    }
    return nullptr;
}

static unsigned count_words(struct slice query)
{
    unsigned count = 0;
    for (size_t i = 0; i < query.len; i++) {
        if (query.base[i] != ' ' && (i == 0 || query.base[i - 1] == ' ')) {
            count++;
        }
    }
    return count;
}

static const char *read_cursor(struct search *search, const struct http_request *request)
{
    struct violation violation;
    struct slice value;
    bool is_only = http_query(request, "namespace", &value);
    if (is_only || (http_query(request, "ns", &value) && value.len > 0)) {
        if (namespace_validate(value, &violation) != STATUS_OK) {
            return is_only ? "namespace " RULE_NAMESPACE : "ns " RULE_NAMESPACE;
        }
        memcpy(search->ns.bytes, value.base, value.len);
        search->ns.len = value.len;
        search->ns_has_more = true;
        search->names_have_more = !is_only;
    }
    if (search->kind == SEARCH_KIND_SHARES) {
        if (search->ns.len == 0 || !http_query(request, "key", &value) ||
            key_validate(value, &violation) != STATUS_OK) {
            return "ns and key are needed, and key " RULE_KEY;
        }
        memcpy(search->after, value.base, value.len);
        search->described.key = slice_from(search->after, value.len);
    } else if (http_query(request, "after", &value) && value.len > 0) {
        if (search->ns.len == 0) {
            return "after goes with ns only";
        }
        if (key_validate(value, &violation) != STATUS_OK) {
            return "after " RULE_KEY;
        }
        memcpy(search->after, value.base, value.len);
        search->after_len = value.len;
    }
    return nullptr;
}

static void on_step(void *ctx, uint64_t now_ns)
{
    struct search *search = ctx;
    search->ns_has_more = search->ns_has_more && may_list_namespace(search);
    if (search->kind == SEARCH_KIND_SHARES && !search->ns_has_more) {
        http_reply_text(search->request, 403, "this caller may not read that namespace");
        search_destroy(search);
        return;
    }
    while (!search->ns_has_more && search->name_idx < search->name_count) {
        enter_namespace(search, &search->names[search->name_idx++]);
    }
    bool has_more = search->ns_has_more || search->names_have_more;
    bool is_late = search->kind == SEARCH_KIND_QUEUES && search->steps > 0 &&
                   now_ns - search->start_ns > NS_PER_S;
    /* A cursor cannot say that a namespace is done, so a search with `why` stops only before one.
     */
    bool may_stop = !search->asks_why || search->ns_has_more;
    /* The answer names the namespace in which to go on, so it must be one that the caller sees. */
    if (!has_more || ((is_full(search) || is_late || search->steps++ >= STEPS_MAX) && may_stop &&
                      may_read_namespace(search))) {
        search_answer(search, has_more);
        return;
    }
    struct slice ns = slice_from(search->ns.bytes, search->ns.len);
    struct slice after = search->ns_has_more ? slice_from(search->after, search->after_len) : ns;
    search->asked = (struct proto_request){
        .id = 1,
        .method = PROTO_METHOD_NAMESPACES,
        .stale = true,
        .after = after.len > 0 ? after : (struct slice){0},
    };
    if (search->ns_has_more) {
        bool lists_all = search->query_len == 0 && search->state == 0 &&
                         search->kind == SEARCH_KIND_LEASES && !search->only_counts;
        search->asked.method =
            search->kind == SEARCH_KIND_QUEUES ? PROTO_METHOD_QUEUES : PROTO_METHOD_LIST;
        search->asked.op.ns = ns;
        search->asked.why = search->asks_why;
        search->asked.op.owner = search->owner_len > 0
                                     ? slice_from(search->owner, search->owner_len)
                                     : (struct slice){0};
        search->asked.limit =
            lists_all ? search->limit - (uint32_t)json_array_size(search->found) : STEP_LEASES;
    }
    if (search->kind == SEARCH_KIND_SHARES) {
        search->asked.method = PROTO_METHOD_DESCRIBE;
        search->asked.op.keys = &search->described;
        search->asked.op.key_count = 1;
        search->asked.limit = STEP_LEASES;
    }
    search->call = (struct dispatch_call){
        .request = &search->asked,
        .deadline_ns = now_ns + ms_to_ns(STEP_MS_MAX),
        .on_done = on_reply,
        .ctx = search,
    };
    const struct front_end front_end = {.dispatch = search->searches->dispatch,
                                        .access = search->searches->access};
    enum status st = front_end_submit(&front_end, http_caller(search->request), &search->call,
                                      now_ns, &(struct front_end_refusal){0});
    search->calling = st == STATUS_OK;
    if (st != STATUS_OK) {
        search_fail(search, st);
    }
}

static void enter_namespace(struct search *search, const struct name *name)
{
    search->ns = *name;
    search->after_len = 0;
    search->ns_has_more = may_list_namespace(search);
    if (search->kind == SEARCH_KIND_NAMESPACES && may_read_namespace(search)) {
        add_count(search, slice_from(name->bytes, name->len), name->lease_count);
    }
}

/* Returns true if the search reads the keys of the present namespace. Where owners are hidden, one
 * that asks about owners must not, or it would confirm a guess. */
static bool may_list_namespace(const struct search *search)
{
    struct slice ns = slice_from(search->ns.bytes, search->ns.len);
    bool asks_owners = search->kind == SEARCH_KIND_OWNERS || search->owner_len > 0;
    return search->kind != SEARCH_KIND_NAMESPACES && may_read_namespace(search) &&
           !(asks_owners && dashboard_hides_holders(ns)) &&
           !(search->kind == SEARCH_KIND_QUEUES && dashboard_is_internal(ns));
}

static bool is_full(const struct search *search)
{
    return json_is_array(search->found) ? json_array_size(search->found) == search->limit
                                        : json_object_size(search->found) >= COUNTS_MAX;
}

static bool may_read_namespace(const struct search *search)
{
    return access_may_read(search->searches->access, http_caller(search->request),
                           slice_from(search->ns.bytes, search->ns.len));
}

static void on_reply(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct search *search = call->ctx;
    enum status st = reply->status;
    json_t *description = nullptr;
    if (st == STATUS_OK && search->asked.method == PROTO_METHOD_LIST) {
        (search->kind == SEARCH_KIND_OWNERS ? take_owners : take_leases)(search, reply);
    } else if (st == STATUS_OK && search->asked.method == PROTO_METHOD_QUEUES) {
        (search->asks_why ? take_contenders : take_queues)(search, reply);
    } else if (st == STATUS_OK && search->asked.method == PROTO_METHOD_DESCRIBE) {
        description = dashboard_json_description(search->asked.op.ns, reply);
    } else if (st == STATUS_OK) {
        take_names(search, reply);
    }
    uint64_t now_ns = loop_now_ns(search->searches->loop);
    search->calling = false;
    dispatch_delivered(search->searches->dispatch, call, true, now_ns);
    if (description != nullptr) {
        dashboard_json_reply(search->request, description);
        search_destroy(search);
    } else if (st == STATUS_OK) {
        loop_timer_set(search->timer, now_ns);
    } else {
        search_fail(search, st);
    }
}

/* Copies the namespace names of a `namespaces` reply into `search`. The reply may come from another
 * node, so the number and length of the names are checked. */
static void take_names(struct search *search, const struct proto_reply *reply)
{
    search->name_idx = 0;
    search->name_count = 0;
    struct name *name = nullptr;
    for (uint32_t i = 0; i < reply->field_count; i++) {
        const struct proto_field *field = &reply->fields[i];
        struct violation violation;
        if (name != nullptr && slice_starts_with(field->name, slice_text("leases_"))) {
            name->lease_count += field->number;
        } else if (slice_equal(field->name, slice_text("namespace")) &&
                   search->name_count < PROTO_NAMESPACES_MAX &&
                   namespace_validate(field->text, &violation) == STATUS_OK) {
            name = &search->names[search->name_count++];
            *name = (struct name){.len = field->text.len};
            memcpy(name->bytes, field->text.base, field->text.len);
        }
    }
    search->names_have_more = reply->more;
}

static void take_leases(struct search *search, const struct proto_reply *reply)
{
    uint32_t count = 0;
    size_t folded = 0;
    while (count < reply->lease_count && !is_full(search) && folded < STEP_FOLDED_BYTES) {
        const struct lease_view *lease = &reply->leases[count++];
        folded += bytes_to_fold(search, lease->key);
        folded += dashboard_hides_holders(lease->ns) ? 0 : bytes_to_fold(search, lease->owner);
        if (!lease_matches(search, lease)) {
            continue;
        }
        search->matched++;
        if (!search->only_counts) {
            dashboard_json_append(search->found, dashboard_json_lease(lease, reply->clock_ms));
        }
    }
    struct slice last = count > 0 ? reply->leases[count - 1].key : (struct slice){0};
    move_cursor(search, last, count, reply->more || count < reply->lease_count);
}

static void take_owners(struct search *search, const struct proto_reply *reply)
{
    struct slice last = {0};
    for (uint32_t i = 0; i < reply->lease_count; i++) {
        add_count(search, reply->leases[i].owner, 1);
        last = reply->leases[i].key;
    }
    move_cursor(search, last, reply->lease_count, reply->more);
}

/* Counts are JSON numbers, since they stay far below 2^53. */
static void add_count(struct search *search, struct slice name, uint64_t count)
{
    json_t *text = dashboard_json_text(name);
    const char *member = json_string_value(text);
    json_int_t before = json_integer_value(json_object_get(search->found, member));
    dashboard_json_set(search->found, member, json_integer(before + (json_int_t)count));
    json_decref(text);
}

/* Takes the rows of a `queues` reply. A key is matched as that of a lease without an owner. Every
 * waiter of a semaphore also has a ticket for a key of its own, so a free key with one waiter is
 * left out. */
static void take_queues(struct search *search, const struct proto_reply *reply)
{
    uint32_t row_count = reply->row_len > 0 ? reply->field_count / reply->row_len : 0;
    struct lease_view names = {.ns = search->asked.op.ns};
    uint32_t count = 0;
    size_t folded = 0;
    while (count < row_count && !is_full(search) && folded < STEP_FOLDED_BYTES) {
        struct listed_queue queue = queue_of_row(reply, count++);
        names.key = queue.key;
        folded += bytes_to_fold(search, queue.key);
        if ((queue.used > 0 || queue.waiting > 1) && lease_matches(search, &names)) {
            dashboard_json_append(search->found, dashboard_json_queue(names.ns, &queue));
        }
    }
    move_cursor(search, names.key, count, reply->more || count < row_count);
}

static void take_contenders(struct search *search, const struct proto_reply *reply)
{
    struct listed_queue queues[LEASE_SEARCH_LIMIT_MAX];
    size_t count = 0;
    size_t count_max = search->limit - json_array_size(search->found);
    struct lease_view names = {.ns = search->asked.op.ns};
    for (uint32_t i = 0; i < reply->why_count; i++) {
        const struct why_row *row = &reply->why[i];
        names.key = row->blocked_key.len > 0 ? row->blocked_key : row->key;
        if (row->list != WHY_LIST_CONTENDERS || !lease_matches(search, &names)) {
            continue;
        }
        size_t at = 0;
        while (at < count && !slice_equal(queues[at].key, names.key)) {
            at++;
        }
        if (at < count) {
            queues[at].waiting++;
        } else if (count < count_max) {
            queues[count++] = (struct listed_queue){names.key, PERMIT_ALL, PERMIT_ALL, 1, 0};
        }
    }
    for (size_t i = 0; i < count; i++) {
        dashboard_json_append(search->found, dashboard_json_queue(names.ns, &queues[i]));
    }
    move_cursor(search, slice_text(""), 1, false);
}

static struct listed_queue queue_of_row(const struct proto_reply *reply, size_t idx)
{
    struct listed_queue queue = {.limit = PERMIT_ALL};
    for (size_t i = idx * reply->row_len; i < (idx + 1) * reply->row_len; i++) {
        const struct proto_field *field = &reply->fields[i];
        if (slice_equal(field->name, slice_text("key"))) {
            queue.key = field->text;
        } else if (slice_equal(field->name, slice_text("used"))) {
            queue.used = field->number;
        } else if (slice_equal(field->name, slice_text("limit"))) {
            queue.limit = field->number;
        } else if (slice_equal(field->name, slice_text("waiting"))) {
            queue.waiting = field->number;
        } else if (slice_equal(field->name, slice_text("holders"))) {
            queue.holders = field->number;
        }
    }
    return queue;
}

static void move_cursor(struct search *search, struct slice last_key, uint32_t count, bool has_more)
{
    if (last_key.len > 0 && last_key.len <= sizeof search->after) {
        memcpy(search->after, last_key.base, last_key.len);
        search->after_len = last_key.len;
    }
    search->examined += count;
    search->ns_has_more = has_more;
}

/* Returns true if the lease has the wanted state and contains every word of the query. Namespace,
 * key and owner are joined with spaces, so that no word can match across two of them. */
static bool lease_matches(const struct search *search, const struct lease_view *lease)
{
    if (search->state != 0 && lease->state != search->state) {
        return false;
    }
    if (search->query_len == 0) {
        return true;
    }
    uint8_t names[NAMESPACE_LEN_MAX + 1 + FOLD_GROWTH * (KEY_LEN_MAX + 1 + OWNER_LEN_MAX)];
    size_t len = copy_folded(names, NAMESPACE_LEN_MAX, lease->ns);
    names[len++] = ' ';
    len += copy_folded(names + len, FOLD_GROWTH * KEY_LEN_MAX, lease->key);
    if (!dashboard_hides_holders(lease->ns)) {
        names[len++] = ' ';
        len += copy_folded(names + len, FOLD_GROWTH * OWNER_LEN_MAX, lease->owner);
    }
    for (size_t at = 0; at < search->query_len;) {
        const uint8_t *word = search->query + at;
        const uint8_t *space = memchr(word, ' ', search->query_len - at);
        size_t word_len = space != nullptr ? (size_t)(space - word) : search->query_len - at;
        if (memmem(names, len, word, word_len) == nullptr) {
            return false;
        }
        at += word_len + 1;
    }
    return true;
}

static size_t bytes_to_fold(const struct search *search, struct slice name)
{
    return search->query_len == 0 || is_ascii(name) ? 0 : name.len;
}

static bool is_ascii(struct slice text)
{
    uint8_t bits = 0;
    for (size_t i = 0; i < text.len; i++) {
        bits |= text.base[i];
    }
    return bits < 0x80;
}

/* Copies up to `size` bytes of `text` with its case folded and its accents split off (NFD), and
 * returns their number. Composing would hide "cafe" in a name that has it before an accent. The C
 * library would need a locale, which a static program may not find. ASCII needs no allocation. */
static size_t copy_folded(uint8_t *out, size_t size, struct slice text)
{
    size_t len = min_u64(text.len, size);
    for (size_t i = 0; i < len; i++) {
        uint8_t byte = text.base[i];
        out[i] = byte >= 'A' && byte <= 'Z' ? (uint8_t)(byte - 'A' + 'a') : byte;
    }
    if (is_ascii(text)) {
        return len;
    }
    uint8_t *folded = nullptr;
    utf8proc_ssize_t folded_len = utf8proc_map(text.base, (utf8proc_ssize_t)text.len, &folded,
                                               UTF8PROC_CASEFOLD | UTF8PROC_DECOMPOSE);
    if (folded_len >= 0) { /* a query need not be UTF-8 */
        len = min_u64((size_t)folded_len, size);
        memcpy(out, folded, len);
        free(folded);
    }
    return len;
}

static void search_answer(struct search *search, bool has_more)
{
    json_t *next = has_more ? json_object() : json_null();
    if (has_more) {
        dashboard_json_set(next, "ns",
                           dashboard_json_text(slice_from(search->ns.bytes, search->ns.len)));
        dashboard_json_set(next, "after",
                           dashboard_json_text(slice_from(search->after, search->after_len)));
    }
    json_t *answer = json_object();
    const char *member = json_is_object(search->found)        ? "counts"
                         : search->kind == SEARCH_KIND_QUEUES ? "queues"
                                                              : "leases";
    dashboard_json_set(answer, member, json_incref(search->found));
    dashboard_json_set(answer, "examined", dashboard_json_u64(search->examined));
    if (search->only_counts) {
        dashboard_json_set(answer, "matched", dashboard_json_u64(search->matched));
    }
    dashboard_json_set(answer, "next", next);
    dashboard_json_reply(search->request, answer);
    search_destroy(search);
}

static void search_fail(struct search *search, enum status status)
{
    http_reply_text(search->request, 503, status_text(status));
    search_destroy(search);
}

static void search_destroy(void *ctx)
{
    struct search *search = ctx;
    struct lease_searches *searches = search->searches;
    if (search->calling) {
        dispatch_abandon(searches->dispatch, &search->call, loop_now_ns(searches->loop));
    }
    loop_timer_destroy(search->timer);
    json_decref(search->found);
    searches->count--;
    free(search);
}
