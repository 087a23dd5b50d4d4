/* A call has its own copy of the request, because its caller goes on after a hang-up. */
#include "tests/sim/sim_socket.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "node/router/request.h"

#define TEXT_LEN      32u
#define NOTICE_NS_MAX (5 * SIM_MS)

struct sim_socket_call {
    struct list link; /* in the node's socket_calls */
    struct sim_node *node;
    struct dispatch_call *caller;
    bool submitted;
    bool answered;
    uint64_t notice_ns; /* when the hang-up reaches the node; UINT64_MAX while the caller waits */
    struct dispatch_call call;
    struct proto_request request;
    struct key_item items[SIM_SOCKET_KEYS_MAX];
    char keys[SIM_SOCKET_KEYS_MAX][TEXT_LEN];
    char owner[TEXT_LEN];
};

static struct slice copy_text(struct slice text, char *out)
{
    CHECK(text.len <= TEXT_LEN);
    return text.len == 0 ? text : slice_from(memcpy(out, text.base, text.len), text.len);
}

static void on_done(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct sim_socket_call *sent = call->ctx;
    sent->answered = true;
    if (sent->notice_ns == UINT64_MAX) {
        sent->caller->on_done(sent->caller, reply);
    }
}

static void forget(struct sim_socket_call *sent)
{
    list_remove(&sent->link);
    free(sent);
}

/* Frees the call if the node refuses it. */
static enum status submit(struct sim_socket_call *sent)
{
    sent->submitted = true;
    enum status st = dispatch_submit(sent->node->dispatch, &sent->call, sim_local_ns(sent->node));
    if (st != STATUS_OK) {
        forget(sent);
    }
    return st;
}

struct sim_socket_call *sim_socket_write(struct sim_node *node, struct dispatch_call *call)
{
    struct sim_socket_call *sent = xmalloc(sizeof *sent);
    *sent = (struct sim_socket_call){
        .node = node,
        .caller = call,
        .notice_ns = UINT64_MAX,
        .call = {.request = &sent->request,
                 .deadline_ns = call->deadline_ns,
                 .on_done = on_done,
                 .ctx = sent},
        .request = *call->request,
    };
    struct op *op = &sent->request.op;
    CHECK(op->key_count <= SIM_SOCKET_KEYS_MAX);
    for (unsigned i = 0; i < op->key_count; i++) {
        sent->items[i] = op->keys[i];
        sent->items[i].key = copy_text(op->keys[i].key, sent->keys[i]);
    }
    op->keys = sent->items;
    op->owner = copy_text(op->owner, sent->owner);
    list_init(&sent->link);
    list_append(&node->socket_calls, &sent->link);
    return sent;
}

enum status sim_socket_read(struct sim_socket_call *sent)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &sent->node->socket_calls)
    {
        struct sim_socket_call *lost = CONTAINER_OF(link, struct sim_socket_call, link);
        if (lost != sent && lost->caller == sent->caller) {
            lost->notice_ns = 0;
            if (!lost->submitted && rng_chance(&sent->node->sim->rng, 500)) {
                (void)submit(lost);
            }
        }
    }
    return submit(sent);
}

bool sim_socket_was_refused(const struct sim_socket_call *sent)
{
    const struct request *request = sent->call.internal;
    return request->refusal != nullptr;
}

static void wake(void *node)
{
    sim_turn_soon(node);
}

void sim_socket_hang_up(struct sim_socket_call *sent)
{
    struct sim *sim = sent->node->sim;
    sent->notice_ns = sim->clock.now_ns + rng_below(&sim->rng, NOTICE_NS_MAX);
    sim_at(sent->node, sent->notice_ns, wake, sent->node);
}

void sim_socket_delivered(struct sim_socket_call *sent, bool wholly)
{
    dispatch_delivered(sent->node->dispatch, &sent->call, wholly, sim_local_ns(sent->node));
    forget(sent);
}

static void cancel(struct sim_socket_call *lost)
{
    if (lost->answered) {
        sim_socket_delivered(lost, false);
    } else {
        dispatch_abandon(lost->node->dispatch, &lost->call, sim_local_ns(lost->node));
        forget(lost);
    }
}

void sim_socket_before_turn(struct sim_node *node)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &node->socket_calls)
    {
        struct sim_socket_call *lost = CONTAINER_OF(link, struct sim_socket_call, link);
        if (lost->notice_ns > node->sim->clock.now_ns ||
            (!lost->submitted && submit(lost) != STATUS_OK)) {
            continue;
        }
        if (lost->answered || rng_chance(&node->sim->rng, 300)) {
            cancel(lost);
        } else {
            dispatch_hung_up(node->dispatch, &lost->call, HANG_UP_GOES_FIRST);
        }
    }
}

void sim_socket_after_turn(struct sim_node *node)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &node->socket_calls)
    {
        struct sim_socket_call *lost = CONTAINER_OF(link, struct sim_socket_call, link);
        if (lost->call.hang_up != HANG_UP_NONE) {
            cancel(lost);
            sim_turn_soon(node);
        }
    }
}

void sim_socket_node_died(struct sim_node *node)
{
    struct list *link;
    while ((link = list_pop(&node->socket_calls)) != nullptr) {
        free(CONTAINER_OF(link, struct sim_socket_call, link));
    }
}
