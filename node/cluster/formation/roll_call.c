/* See the header. */
#include "node/cluster/formation/roll_call.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/units.h"
#include "node/cluster/trust/credentials.h"
#include "node/net/link/inquiry.h"
#include "node/net/link/link_frame.h"
#include "node/os/resolver.h"

#define ROUND_NS (2 * NS_PER_S) /* as long as a link may be silent */

struct listing {
    struct roll_call *roll_call;
    struct endpoint endpoint;
    struct resolver *resolver;                /* NULL: it is an address */
    struct address found[RESOLVER_FOUND_MAX]; /* by the last look-up */
    unsigned found_count;
    bool looked_up;          /* a lookup has ended, with or without addresses */
    struct address address;  /* that was asked last */
    struct inquiry *inquiry; /* NULL: none is under way */
    enum muster_answer failure;
    struct buf reply; /* empty: `failure` says why */
};

struct roll_call {
    struct context *context;
    struct tls_secret secret;
    void (*on_done)(void *ctx);
    void *ctx;
    struct loop_timer *timer; /* for the beginning of a round, then for its end */
    bool asking;
    bool lacked_lookup;
    struct buf question;
    struct listing entries[MUSTER_SEATS_MAX];
    unsigned count;
};

static void on_timer(void *ctx, uint64_t now_ns);
static void ask(struct roll_call *roll_call, unsigned idx);
static struct address choose_address(const struct listing *entry, bool answered);
static void end_if_answered(struct roll_call *roll_call);
static void on_reply(void *ctx, enum status status, struct slice reply);
static void on_found(void *ctx, const struct address *found, unsigned count, const char *why);
static void hang_up(struct listing *entry);

struct roll_call *roll_call_create(struct context *context, const struct tls_secret *secret,
                                   void (*on_done)(void *ctx), void *ctx)
{
    struct roll_call *roll_call = xmalloc(sizeof *roll_call);
    CHECK(context->config.join_count <= MUSTER_SEATS_MAX);
    *roll_call = (struct roll_call){.context = context,
                                    .secret = *secret,
                                    .on_done = on_done,
                                    .ctx = ctx,
                                    .count = context->config.join_count};
    roll_call->timer = loop_timer_create(context->loop, on_timer, roll_call);
    buf_init(&roll_call->question, LINK_FRAME_HELLO_LEN_MAX);
    for (unsigned i = 0; i < roll_call->count; i++) {
        struct listing *entry = &roll_call->entries[i];
        entry->roll_call = roll_call;
        buf_init(&entry->reply, CHARTER_LEN_MAX);
        enum status st = endpoint_parse(slice_text(context->config.join[i]), &entry->endpoint);
        CHECK(st == STATUS_OK); /* the configuration was judged */
        if (entry->endpoint.name[0] == '\0') {
            entry->found[entry->found_count++] = entry->endpoint.address;
        } else {
            entry->resolver = resolver_create(context->loop, on_found, entry);
        }
    }
    return roll_call;
}

void roll_call_begin(struct roll_call *roll_call, struct slice question, uint64_t at_ns)
{
    CHECK(!roll_call->asking);
    buf_clear(&roll_call->question);
    buf_append(&roll_call->question, question.base, question.len);
    CHECK(!buf_overflown(&roll_call->question));
    loop_timer_set(roll_call->timer, at_ns);
}

/* Behind a router, a node may not reach its own public address. */
bool roll_call_is_self(const struct roll_call *roll_call, unsigned idx)
{
    const struct config *config = &roll_call->context->config;
    return strcmp(config->join[idx], config->advertise) == 0;
}

bool roll_call_lacked_lookup(const struct roll_call *roll_call)
{
    return roll_call->lacked_lookup;
}

enum muster_answer roll_call_answer(const struct roll_call *roll_call, unsigned idx,
                                    struct charter_report *out_report)
{
    CHECK(idx < roll_call->count);
    const struct listing *entry = &roll_call->entries[idx];
    if (entry->reply.len == 0) {
        return entry->failure;
    }
    return charter_report_decode(buf_slice(&entry->reply), out_report) == STATUS_OK
               ? out_report->answer
               : MUSTER_ANSWER_UNREADABLE;
}

void roll_call_close(struct roll_call *roll_call)
{
    loop_timer_destroy(roll_call->timer);
    for (unsigned i = 0; i < roll_call->count; i++) {
        struct listing *entry = &roll_call->entries[i];
        hang_up(entry);
        credentials_wipe(&entry->reply);
        if (entry->resolver != NULL) {
            resolver_close(entry->resolver);
        }
    }
    buf_deinit(&roll_call->question);
    explicit_bzero(&roll_call->secret, sizeof roll_call->secret);
    free(roll_call);
}

static void on_timer(void *ctx, uint64_t now_ns)
{
    struct roll_call *roll_call = ctx;
    roll_call->asking = !roll_call->asking;
    if (roll_call->asking) {
        loop_timer_set(roll_call->timer, now_ns + ROUND_NS);
        roll_call->lacked_lookup = false;
        for (unsigned i = 0; i < roll_call->count; i++) {
            ask(roll_call, i);
        }
        end_if_answered(roll_call);
        return;
    }
    for (unsigned i = 0; i < roll_call->count; i++) {
        hang_up(&roll_call->entries[i]);
    }
    roll_call->on_done(roll_call->ctx);
}

static void ask(struct roll_call *roll_call, unsigned idx)
{
    struct listing *entry = &roll_call->entries[idx];
    bool answered = entry->reply.len > 0;
    credentials_wipe(&entry->reply);
    buf_init(&entry->reply, CHARTER_LEN_MAX);
    if (roll_call_is_self(roll_call, idx)) {
        return;
    }
    if (entry->resolver != NULL && !resolver_is_busy(entry->resolver)) {
        resolver_look_up(entry->resolver, &entry->endpoint);
    }
    if (entry->found_count == 0) {
        entry->failure = MUSTER_ANSWER_UNRESOLVED;
        roll_call->lacked_lookup = roll_call->lacked_lookup || !entry->looked_up;
        return;
    }
    entry->failure = MUSTER_ANSWER_SILENT;
    entry->address = choose_address(entry, answered);
    struct inquiry_options options = {
        .address = entry->address,
        .secret = &roll_call->secret,
        .question = buf_slice(&roll_call->question),
        .on_reply = on_reply,
        .ctx = entry,
    };
    entry->inquiry = inquiry_open(roll_call->context->loop, &options);
}

/* Of the addresses of a name: the one that has answered, or else the next. */
static struct address choose_address(const struct listing *entry, bool answered)
{
    for (unsigned i = 0; i < entry->found_count; i++) {
        if (address_equal(&entry->found[i], &entry->address)) {
            return entry->found[(i + (answered ? 0 : 1)) % entry->found_count];
        }
    }
    return entry->found[0];
}

static void end_if_answered(struct roll_call *roll_call)
{
    for (unsigned i = 0; i < roll_call->count; i++) {
        if (roll_call->entries[i].inquiry != NULL) {
            return;
        }
    }
    loop_timer_set(roll_call->timer, loop_now_ns(roll_call->context->loop));
}

static void on_reply(void *ctx, enum status status, struct slice reply)
{
    struct listing *entry = ctx;
    buf_append(&entry->reply, reply.base, reply.len);
    entry->failure = status == STATUS_IO       ? MUSTER_ANSWER_SILENT
                     : status == STATUS_DENIED ? MUSTER_ANSWER_OTHER_SECRET
                                               : MUSTER_ANSWER_UNREADABLE;
    hang_up(entry);
    end_if_answered(entry->roll_call);
}

static void on_found(void *ctx, const struct address *found, unsigned count, const char *why)
{
    struct listing *entry = ctx;
    (void)why; /* dns.c logs it */
    CHECK(count <= RESOLVER_FOUND_MAX);
    for (unsigned i = 0; i < count; i++) {
        entry->found[i] = found[i];
    }
    entry->found_count = count;
    entry->looked_up = true;
}

static void hang_up(struct listing *entry)
{
    if (entry->inquiry != NULL) {
        inquiry_close(entry->inquiry);
        entry->inquiry = NULL;
    }
}
