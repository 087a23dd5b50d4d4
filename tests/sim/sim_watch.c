/* A place in the log says what has to be told next. It moves with each change that is told, and
 * back to the beginning of an entry where somebody resumes. */
#include "tests/sim/sim_watch.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/base/check.h"
#include "tests/sim/sim_check.h"

#define WATCHERS_OF_NODE 2u
#define PREFIX           "k1" /* of the second one */
#define CONNECT_NS_MAX   (100 * SIM_MS)
#define LIST_MS          2000u
#define BREAKS_PER_MILLE 20u /* of messages */
#define MESSAGE_LEN      128u
#define SOCKET_NS        30000u

/* Some read slowly, and more than fits the socket waits for them. */
#define LAZY_PER_MILLE   200u
#define LAZY_MESSAGE_LEN (300u * 1024u)
#define LAZY_NS_MAX      (1500 * SIM_MS)

/* Who has got a table tells for a moment what its leader did. */
#define TABLE_NS (100 * SIM_MS)

/* What it believes of a key. */
struct seen {
    struct position position; /* of the last change; zero: known from a list, or not at all */
    bool held;
    uint64_t token;
    char owner[SIM_OWNER_LEN];
};

struct sim_watcher {
    struct sim *sim;
    struct sim_node *node;
    const char *prefix;
    bool lazy;
    struct dispatch_watch watch;
    struct proto_request asked;
    bool on;         /* the node tells it changes */
    bool broken;     /* but they reach nobody any more */
    bool connecting; /* in a moment */
    bool writing;    /* likewise it will have read what it was told */
    size_t unread;

    bool resumes; /* from this position */
    struct watch_position position;
    uint8_t from[WATCH_POSITION_LEN];
    uint64_t heard_ns;    /* when a node said so that had a table; 0: it had none */
    unsigned incarnation; /* of that node */
    uint64_t snapshots;   /* that it had installed */
    bool placed;          /* the next two count */
    size_t next;          /* in sim_check_past() */
    uint64_t begun_at;    /* its stream has everything from this index on */

    bool listed;
    bool listing;
    unsigned streams;    /* so far */
    unsigned listing_in; /* which of them */
    struct dispatch_call list;
    struct proto_request listed_as;
    struct seen *table; /* owned */
    uint64_t told;
    uint64_t lists;
};

static void connect_soon(struct sim_watcher *watcher);
static void on_connect(void *arg);
static size_t on_changes(struct dispatch_watch *watch, const struct watch_part *part);
static void on_end(struct dispatch_watch *watch, bool slow);
static void on_written(void *arg);
static void on_broken(void *arg);
static void place(struct sim_watcher *watcher, uint64_t index);
static const struct sim_past *due(struct sim_watcher *watcher);
static void hear(struct sim_watcher *watcher, const struct change *change);
static void list(struct sim_watcher *watcher);
static void on_listed(struct dispatch_call *call, const struct proto_reply *reply);
static void on_list_delivered(void *arg);
static uint64_t snapshots_of(const struct sim_node *node);

static bool fits(const struct sim_watcher *watcher, unsigned key)
{
    char name[16];
    (void)snprintf(name, sizeof name, "k%u", key);
    return strncmp(name, watcher->prefix, strlen(watcher->prefix)) == 0;
}

void sim_watch_create(struct sim *sim)
{
    sim->watcher_count = sim->config.watchers ? WATCHERS_OF_NODE * sim->config.nodes : 0;
    sim->watchers = calloc(sim->watcher_count + 1, sizeof *sim->watchers);
    CHECK(sim->watchers != nullptr);
    for (unsigned i = 0; i < sim->watcher_count; i++) {
        struct sim_watcher *watcher = &sim->watchers[i];
        watcher->sim = sim;
        watcher->node = &sim->nodes[i / WATCHERS_OF_NODE];
        watcher->prefix = i % WATCHERS_OF_NODE == 0 ? "" : PREFIX;
        watcher->lazy = rng_chance(&sim->rng, LAZY_PER_MILLE);
        watcher->table = calloc(sim->config.keys, sizeof *watcher->table);
        CHECK(watcher->table != nullptr);
    }
}

void sim_watch_destroy(struct sim *sim)
{
    for (unsigned i = 0; i < sim->watcher_count; i++) {
        free(sim->watchers[i].table);
    }
    free(sim->watchers);
}

void sim_watch_begin(struct sim *sim, unsigned node)
{
    for (unsigned i = 0; sim->loaded && i < sim->watcher_count; i++) {
        if (sim->watchers[i].node->idx == node && !sim->watchers[i].on) {
            connect_soon(&sim->watchers[i]);
        }
    }
}

void sim_watch_node_dies(struct sim *sim, unsigned node)
{
    for (unsigned i = 0; i < sim->watcher_count; i++) {
        struct sim_watcher *watcher = &sim->watchers[i];
        if (watcher->node->idx != node) {
            continue;
        }
        if (watcher->on) {
            dispatch_unwatch(watcher->node->dispatch, &watcher->watch);
        }
        watcher->on = false;
        watcher->connecting = false;
        watcher->writing = false;
        watcher->listing = false;
    }
}

bool sim_watch_at_rest(const struct sim *sim)
{
    for (unsigned i = 0; i < sim->watcher_count; i++) {
        struct sim_watcher *watcher = &sim->watchers[i];
        if (!watcher->on || watcher->broken || !watcher->listed || !watcher->placed ||
            due(watcher) != nullptr) {
            return false;
        }
    }
    return true;
}

void sim_watch_end(struct sim *sim)
{
    for (unsigned i = 0; i < sim->watcher_count; i++) {
        const struct sim_watcher *watcher = &sim->watchers[i];
        for (unsigned key = 0; key < sim->config.keys; key++) {
            const struct seen *seen = &watcher->table[key];
            const struct sim_past *last = sim_check_last(sim, key);
            bool held = last != nullptr && last->held;
            bool same =
                held == seen->held &&
                (!held || (last->token == seen->token && strcmp(last->owner, seen->owner) == 0));
            if (fits(watcher, key) && (last == nullptr || !last->unseen) && !same) {
                sim_fail(sim, "watcher %u believes that k%u has %s, the log says %s", i, key,
                         seen->held ? seen->owner : "nobody", held ? last->owner : "nobody");
            }
        }
    }
}

void sim_watch_report(const struct sim *sim, struct sim_report *out_report)
{
    for (unsigned i = 0; i < sim->watcher_count; i++) {
        out_report->told += sim->watchers[i].told;
        out_report->lists += sim->watchers[i].lists;
    }
}

/* --- the connection */

static void connect_soon(struct sim_watcher *watcher)
{
    struct sim *sim = watcher->sim;
    if (!watcher->connecting) {
        watcher->connecting = true;
        sim_at(watcher->node, sim->clock.now_ns + rng_below(&sim->rng, CONNECT_NS_MAX), on_connect,
               watcher);
    }
}

static void on_connect(void *arg)
{
    struct sim_watcher *watcher = arg;
    watcher->connecting = false;
    watcher->watch = (struct dispatch_watch){.on_changes = on_changes, .on_end = on_end};
    watcher->asked = (struct proto_request){
        .method = PROTO_METHOD_WATCH,
        .op.ns = slice_text(NAMESPACE_DEFAULT),
        .prefix = watcher->prefix[0] == '\0' ? (struct slice){0} : slice_text(watcher->prefix),
    };
    if (watcher->resumes) {
        watch_position_write(&watcher->position, watcher->from);
        watcher->asked.from = slice_from(watcher->from, sizeof watcher->from);
    }
    enum status st = dispatch_watch(watcher->node->dispatch, &watcher->watch, &watcher->asked,
                                    sim_local_ns(watcher->node));
    watcher->on = st == STATUS_OK;
    if (!watcher->on) {
        connect_soon(watcher);
        return;
    }
    watcher->streams++;
    watcher->broken = false;
    watcher->unread = 0;
    watcher->placed = watcher->resumes;
    if (watcher->resumes) {
        place(watcher, watcher->position.index);
    }
    if (!watcher->listed) {
        list(watcher);
    }
}

static size_t on_changes(struct dispatch_watch *watch, const struct watch_part *part)
{
    struct sim_watcher *watcher = CONTAINER_OF(watch, struct sim_watcher, watch);
    struct sim *sim = watcher->sim;
    if (watcher->node->stopped || watcher->broken) {
        return MESSAGE_LEN;
    }
    uint32_t heard = part->change_count;
    uint64_t now_ns = sim->clock.now_ns;
    if (!sim->ending && rng_chance(&sim->rng, BREAKS_PER_MILLE)) {
        heard = (uint32_t)rng_below(&sim->rng, heard + 1);
        watcher->broken = true;
        sim_at(watcher->node, now_ns, on_broken, watcher);
    }
    bool whole = heard == part->change_count;
    uint64_t first = part->change_count > 0 ? part->changes[0].position.index : UINT64_MAX;
    if (!watcher->placed) {
        place(watcher, min_u64(first, part->position.index));
    }
    for (uint32_t i = 0; i < heard; i++) {
        hear(watcher, &part->changes[i]);
    }
    watcher->position = part->position;
    watcher->position.index = whole ? part->position.index : part->changes[heard].position.index;
    watcher->resumes = true;
    watcher->heard_ns = sim_reads_own_table(watcher->node) ? now_ns : 0;
    watcher->incarnation = watcher->node->incarnation;
    watcher->snapshots = snapshots_of(watcher->node);
    const struct sim_past *left = due(watcher);
    if (left != nullptr && left->index < watcher->position.index) {
        sim_fail(sim, "a watcher of node %u may go on at %llu, and was not told of k%u at %llu",
                 watcher->node->idx, (unsigned long long)watcher->position.index, left->key,
                 (unsigned long long)left->index);
    }
    size_t len = watcher->lazy ? LAZY_MESSAGE_LEN : MESSAGE_LEN;
    watcher->unread += len;
    if (!watcher->writing) {
        watcher->writing = true;
        uint64_t after_ns = watcher->lazy ? rng_below(&sim->rng, LAZY_NS_MAX) : SOCKET_NS;
        sim_at(watcher->node, now_ns + after_ns, on_written, watcher);
    }
    return len;
}

static void on_written(void *arg)
{
    struct sim_watcher *watcher = arg;
    watcher->writing = false;
    if (watcher->on && watcher->unread > 0) {
        dispatch_watch_written(watcher->node->dispatch, &watcher->watch, watcher->unread,
                               sim_local_ns(watcher->node));
    }
    watcher->unread = 0;
}

static void on_broken(void *arg)
{
    struct sim_watcher *watcher = arg;
    if (watcher->on) {
        dispatch_unwatch(watcher->node->dispatch, &watcher->watch);
        watcher->on = false;
        connect_soon(watcher);
    }
}

static void on_end(struct dispatch_watch *watch, bool slow)
{
    struct sim_watcher *watcher = CONTAINER_OF(watch, struct sim_watcher, watch);
    watcher->on = false;
    if (watcher->node->stopped) {
        return;
    }
    if (!slow) {
        if (watcher->resumes && sim_reads_own_table(watcher->node) &&
            watcher->incarnation == watcher->node->incarnation &&
            watcher->node->tableless_ns + TABLE_NS < watcher->heard_ns &&
            watcher->snapshots == snapshots_of(watcher->node)) {
            sim_fail(watcher->sim, "node %u has forgotten %llu, which it had named to a watcher",
                     watcher->node->idx, (unsigned long long)watcher->position.index);
        }
        watcher->resumes = false;
        watcher->listed = false;
    }
    connect_soon(watcher);
}

/* --- changes */

/* It is told of everything from this entry on. */
static void place(struct sim_watcher *watcher, uint64_t index)
{
    const struct sim_past *past;
    watcher->placed = true;
    watcher->begun_at = index;
    while (watcher->next > 0 && sim_check_past(watcher->sim, watcher->next - 1)->index >= index) {
        watcher->next--;
    }
    while ((past = sim_check_past(watcher->sim, watcher->next)) != nullptr && past->index < index) {
        watcher->next++;
    }
}

/* The next change that it has to be told of; NULL: there was none yet. */
static const struct sim_past *due(struct sim_watcher *watcher)
{
    const struct sim_past *past = sim_check_past(watcher->sim, watcher->next);
    while (past != nullptr && (past->unseen || !fits(watcher, past->key))) {
        past = sim_check_past(watcher->sim, ++watcher->next);
    }
    return past;
}

static bool is_unseen(const struct sim_watcher *watcher, uint64_t index)
{
    const struct sim_past *past;
    for (size_t i = watcher->next; i > 0; i--) {
        past = sim_check_past(watcher->sim, i - 1);
        if (past->unseen) {
            return past->unseen_after < index && index <= past->index;
        }
    }
    return false;
}

static void hear(struct sim_watcher *watcher, const struct change *change)
{
    struct sim *sim = watcher->sim;
    unsigned key = sim_key_of(change->key);
    CHECK(key < sim->config.keys);
    const struct sim_past *past = due(watcher);
    bool told = past != nullptr && past->key == key && past->index == change->position.index &&
                past->place == change->position.place && past->kind == change->kind &&
                past->token == change->token && slice_equal(change->owner, slice_text(past->owner));
    if (!told && !is_unseen(watcher, change->position.index)) {
        sim_fail(sim, "a watcher of node %u is told of k%u at %llu, and has to hear of k%u at %llu",
                 watcher->node->idx, key, (unsigned long long)change->position.index,
                 past == nullptr ? 0 : past->key,
                 past == nullptr ? 0 : (unsigned long long)past->index);
    }
    watcher->next += told ? 1 : 0;
    watcher->told++;
    bool held = change->kind == CHANGE_KIND_GRANTED || change->kind == CHANGE_KIND_TRANSFERRED ||
                change->kind == CHANGE_KIND_REGRANTED ||
                change->kind == CHANGE_KIND_REESTABLISHED || change->kind == CHANGE_KIND_TEARDOWN;
    struct seen *seen = &watcher->table[key];
    *seen = (struct seen){.position = change->position, .held = held, .token = change->token};
    (void)snprintf(seen->owner, sizeof seen->owner, "%.*s", (int)change->owner.len,
                   (const char *)change->owner.base);
}

/* --- the list */

static void list(struct sim_watcher *watcher)
{
    if (watcher->listing) {
        return;
    }
    uint64_t now_ns = sim_local_ns(watcher->node);
    watcher->listing_in = watcher->streams;
    watcher->listed_as =
        (struct proto_request){.method = PROTO_METHOD_LIST, .op.ns = slice_text(NAMESPACE_DEFAULT)};
    watcher->list = (struct dispatch_call){
        .request = &watcher->listed_as,
        .deadline_ns = now_ns + LIST_MS * SIM_MS,
        .on_done = on_listed,
        .ctx = watcher,
    };
    watcher->listing =
        dispatch_submit(watcher->node->dispatch, &watcher->list, now_ns) == STATUS_OK;
    if (!watcher->listing) { /* once more with the next connection */
        sim_at(watcher->node, watcher->sim->clock.now_ns, on_broken, watcher);
    }
}

static void on_listed(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct sim_watcher *watcher = call->ctx;
    if (watcher->node->stopped) {
        return;
    }
    /* One that was asked for before the stream began may miss what came in between. */
    watcher->listed =
        reply->status == STATUS_OK && watcher->on && watcher->listing_in == watcher->streams;
    sim_at(watcher->node, watcher->sim->clock.now_ns + SOCKET_NS, on_list_delivered, watcher);
    if (!watcher->listed) {
        return;
    }
    watcher->lists++;
    if (watcher->placed && reply->position.index + 1 < watcher->begun_at) {
        sim_fail(watcher->sim, "a watcher of node %u listed at %llu what it watches from %llu on",
                 watcher->node->idx, (unsigned long long)reply->position.index,
                 (unsigned long long)watcher->begun_at);
    }
    for (unsigned key = 0; key < watcher->sim->config.keys; key++) {
        struct seen *seen = &watcher->table[key];
        if (seen->position.index <= reply->position.index) {
            *seen = (struct seen){0};
        }
    }
    for (uint32_t i = 0; i < reply->lease_count; i++) {
        const struct lease_view *lease = &reply->leases[i];
        struct seen *seen = &watcher->table[sim_key_of(lease->key)];
        if (seen->position.index == 0) {
            seen->held = true;
            seen->token = lease->token;
            (void)snprintf(seen->owner, sizeof seen->owner, "%.*s", (int)lease->owner.len,
                           (const char *)lease->owner.base);
        }
    }
}

static void on_list_delivered(void *arg)
{
    struct sim_watcher *watcher = arg;
    watcher->listing = false;
    dispatch_delivered(watcher->node->dispatch, &watcher->list, true, sim_local_ns(watcher->node));
    if (watcher->on && !watcher->listed) {
        list(watcher);
    }
}

static uint64_t snapshots_of(const struct sim_node *node)
{
    struct replica_stats stats;
    replica_stats(node->replica, &stats);
    return stats.snapshots_installed;
}
