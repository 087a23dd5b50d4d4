/* Asks each address of --join one question, and collects the answers. */
#include "node/cluster/formation/bootstrap_round.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/units.h"
#include "node/cluster/trust/credentials.h"
#include "node/net/link/inquiry.h"
#include "node/net/link/link_frame.h"
#include "node/os/resolver.h"

/* How long a node waits for the nodes of --join to answer one round of questions. It equals the
 * timeout after which a silent connection to a peer is closed. */
#define ROUND_NS (2 * NS_PER_S)

struct listed_node {
    struct bootstrap_round *round;
    struct endpoint endpoint;
    /* Resolves the host name of this --join entry. NULL if the entry is an IP address. */
    struct resolver *resolver;
    struct address found[RESOLVER_FOUND_MAX]; /* results of the last lookup */
    unsigned found_count;
    bool looked_up;         /* a lookup has ended, with or without addresses */
    struct address address; /* the address that was asked last */
    /* The pending request for this node's bootstrap state; NULL if there is none. */
    struct inquiry *inquiry;
    enum bootstrap_answer failure;
    /* The node's encoded reply in the last round. If it is empty, the field `failure` says why. */
    struct buf reply;
};

struct bootstrap_round {
    struct context *context;
    const struct tls_secret *secret;
    void (*on_done)(void *ctx);
    void *ctx;
    /* Fires once to send the questions to the nodes of --join, and again to end the wait for their
     * answers. */
    struct loop_timer *timer;
    bool asking;
    bool lacked_lookup;
    struct buf question;
    struct listed_node entries[BOOTSTRAP_MEMBERS_MAX];
    unsigned count;
};

static void on_timer(void *ctx, uint64_t now_ns);
static void ask(struct bootstrap_round *round, unsigned idx);
static struct address choose_address(const struct listed_node *entry, bool answered);
static void end_if_answered(struct bootstrap_round *round);
static void on_reply(void *ctx, enum status status, struct slice reply);
static void on_found(void *ctx, const struct address *found, unsigned count, const char *why);
static void hang_up(struct listed_node *entry);

struct bootstrap_round *bootstrap_round_create(struct context *context,
                                               const struct tls_secret *secret,
                                               void (*on_done)(void *ctx), void *ctx)
{
    struct bootstrap_round *round = xmalloc(sizeof *round);
    CHECK(context->config.join_count <= BOOTSTRAP_MEMBERS_MAX);
    *round = (struct bootstrap_round){.context = context,
                                      .secret = secret,
                                      .on_done = on_done,
                                      .ctx = ctx,
                                      .count = context->config.join_count};
    round->timer = loop_timer_create(context->loop, on_timer, round);
    buf_init(&round->question, LINK_FRAME_HELLO_LEN_MAX);
    for (unsigned i = 0; i < round->count; i++) {
        struct listed_node *entry = &round->entries[i];
        entry->round = round;
        buf_init(&entry->reply, BOOTSTRAP_RECORD_LEN_MAX);
        enum status st = endpoint_parse(slice_text(context->config.join[i]), &entry->endpoint);
        CHECK(st == STATUS_OK); /* the configuration was validated */
        if (entry->endpoint.name[0] == '\0') {
            entry->found[entry->found_count++] = entry->endpoint.address;
        } else {
            entry->resolver = resolver_create(context->loop, on_found, entry);
        }
    }
    return round;
}

void bootstrap_round_begin(struct bootstrap_round *round, struct slice question, uint64_t at_ns)
{
    CHECK(!round->asking);
    buf_clear(&round->question);
    buf_append(&round->question, question.base, question.len);
    CHECK(!buf_overflown(&round->question));
    loop_timer_set(round->timer, at_ns);
}

/* Returns true if entry `idx` of --join is this node's advertised address. A node sends no question
 * to that entry, since behind NAT it may be unable to reach its own public address. */
bool bootstrap_round_is_self(const struct bootstrap_round *round, unsigned idx)
{
    const struct config *config = &round->context->config;
    return strcmp(config->join[idx], config->advertise) == 0;
}

bool bootstrap_round_lacked_lookup(const struct bootstrap_round *round)
{
    return round->lacked_lookup;
}

enum bootstrap_answer bootstrap_round_answer(const struct bootstrap_round *round, unsigned idx,
                                             struct bootstrap_record_report *out_report)
{
    CHECK(idx < round->count);
    const struct listed_node *entry = &round->entries[idx];
    if (entry->reply.len == 0) {
        return entry->failure;
    }
    return bootstrap_record_report_decode(buf_slice(&entry->reply), out_report) == STATUS_OK
               ? out_report->answer
               : BOOTSTRAP_ANSWER_UNREADABLE;
}

void bootstrap_round_close(struct bootstrap_round *round)
{
    loop_timer_destroy(round->timer);
    for (unsigned i = 0; i < round->count; i++) {
        struct listed_node *entry = &round->entries[i];
        hang_up(entry);
        credentials_wipe(&entry->reply);
        if (entry->resolver != nullptr) {
            resolver_close(entry->resolver);
        }
    }
    buf_deinit(&round->question);
    free(round);
}

static void on_timer(void *ctx, uint64_t now_ns)
{
    struct bootstrap_round *round = ctx;
    round->asking = !round->asking;
    if (round->asking) {
        loop_timer_set(round->timer, now_ns + ROUND_NS);
        round->lacked_lookup = false;
        for (unsigned i = 0; i < round->count; i++) {
            ask(round, i);
        }
        end_if_answered(round);
        return;
    }
    for (unsigned i = 0; i < round->count; i++) {
        hang_up(&round->entries[i]);
    }
    round->on_done(round->ctx);
}

static void ask(struct bootstrap_round *round, unsigned idx)
{
    struct listed_node *entry = &round->entries[idx];
    bool answered = entry->reply.len > 0;
    credentials_wipe(&entry->reply);
    buf_init(&entry->reply, BOOTSTRAP_RECORD_LEN_MAX);
    if (bootstrap_round_is_self(round, idx)) {
        return;
    }
    if (entry->resolver != nullptr && !resolver_is_busy(entry->resolver)) {
        resolver_look_up(entry->resolver, &entry->endpoint);
    }
    if (entry->found_count == 0) {
        entry->failure = BOOTSTRAP_ANSWER_UNRESOLVED;
        round->lacked_lookup = round->lacked_lookup || !entry->looked_up;
        return;
    }
    entry->failure = BOOTSTRAP_ANSWER_SILENT;
    entry->address = choose_address(entry, answered);
    struct inquiry_options options = {
        .address = entry->address,
        .secret = round->secret,
        .question = buf_slice(&round->question),
        .on_reply = on_reply,
        .ctx = entry,
    };
    entry->inquiry = inquiry_open(round->context->loop, &options);
}

/* Picks one of a host name's addresses: the same as last time if that answered, else the next. */
static struct address choose_address(const struct listed_node *entry, bool answered)
{
    for (unsigned i = 0; i < entry->found_count; i++) {
        if (address_equal(&entry->found[i], &entry->address)) {
            return entry->found[(i + (answered ? 0 : 1)) % entry->found_count];
        }
    }
    return entry->found[0];
}

static void end_if_answered(struct bootstrap_round *round)
{
    for (unsigned i = 0; i < round->count; i++) {
        if (round->entries[i].inquiry != nullptr) {
            return;
        }
    }
    loop_timer_set(round->timer, loop_now_ns(round->context->loop));
}

static void on_reply(void *ctx, enum status status, struct slice reply)
{
    struct listed_node *entry = ctx;
    buf_append(&entry->reply, reply.base, reply.len);
    entry->failure = status == STATUS_IO       ? BOOTSTRAP_ANSWER_SILENT
                     : status == STATUS_DENIED ? BOOTSTRAP_ANSWER_OTHER_SECRET
                                               : BOOTSTRAP_ANSWER_UNREADABLE;
    hang_up(entry);
    end_if_answered(entry->round);
}

static void on_found(void *ctx, const struct address *found, unsigned count, const char *why)
{
    struct listed_node *entry = ctx;
    (void)why; /* dns.c logs it */
    CHECK(count <= RESOLVER_FOUND_MAX);
    for (unsigned i = 0; i < count; i++) {
        entry->found[i] = found[i];
    }
    entry->found_count = count;
    entry->looked_up = true;
}

static void hang_up(struct listed_node *entry)
{
    if (entry->inquiry != nullptr) {
        inquiry_close(entry->inquiry);
        entry->inquiry = nullptr;
    }
}
