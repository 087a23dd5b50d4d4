/* Keeps a read of a key behind the writes that its caller may have given up at this node.
 *
 * A read changes nothing, so it cannot shut a late write out as another write does (json_order.c).
 * Instead it waits: until the server has parsed the requests that arrived before it, and then for
 * the writes of its keys whose clients have hung up. */
#include "fsm/base/hash.h"
#include "node/api/json/json_call.h"

/* A flooded server may never catch up, so a read waits for that for at most so many loop turns. */
#define TURNS_MAX 200u

static void on_read_timer(void *ctx, uint64_t now_ns);
static struct json_call *find_hung_up_write(const struct json_call *read);
static uint64_t key_mask_of(const struct op *op);

void json_read_order_init(struct json_call *call)
{
    list_init(&call->read_order.link);
    list_init(&call->read_order.reads);
}

void json_read_order_deinit(struct json_call *call)
{
    list_remove(&call->read_order.link);
    loop_timer_destroy(call->read_order.timer);
    for (struct list *link; (link = list_pop(&call->read_order.reads)) != nullptr;) {
        loop_timer_set(CONTAINER_OF(link, struct json_read_order, link)->timer,
                       loop_now_ns(call->api->config.loop));
    }
}

bool json_read_order_defer(struct json_call *call)
{
    struct json_api *api = call->api;
    struct json_read_order *order = &call->read_order;
    struct proto_request *request = &call->request;
    const struct op *op = &request->op;
    order->key_mask = key_mask_of(op);
    /* A renewal only extends, and a wait ends when its client hangs up. */
    if ((op_kind_can_be_ordered(op->kind) || op->kind == OP_KIND_PURGE) && request->wait_ms == 0) {
        order->write_number = ++api->write_count;
        list_append(&api->writes, &order->link);
    }
    if (op->kind != 0 || op->key_count == 0 || request->stale || call->observes) {
        return false;
    }
    uint64_t now_ns = loop_now_ns(api->config.loop);
    order->deadline_ns = now_ns + ms_to_ns(call->timeout_ms);
    order->timer = loop_timer_create(api->config.loop, on_read_timer, call);
    loop_timer_set(order->timer, now_ns);
    return true;
}

/* Submits the read, or lets it wait further. At its deadline the submission fails. */
static void on_read_timer(void *ctx, uint64_t now_ns)
{
    struct json_call *call = ctx;
    struct json_read_order *order = &call->read_order;
    call->timeout_ms = ns_to_ms_ceil(sub_or_zero_u64(order->deadline_ns, now_ns));
    if (order->write_number == 0) {
        if (call->timeout_ms > 0 && !http_has_routed_earlier(call->http) &&
            order->turn_count++ < TURNS_MAX) {
            loop_timer_set(order->timer, now_ns);
            return;
        }
        order->write_number = ++call->api->write_count; /* so that later writes cannot starve it */
    }
    struct json_call *write = find_hung_up_write(call);
    list_remove(&order->link);
    if (write != nullptr && call->timeout_ms > 0) {
        list_append(&write->read_order.reads, &order->link);
        loop_timer_set(order->timer, order->deadline_ns);
    } else {
        json_call_submit(call);
    }
}

static struct json_call *find_hung_up_write(const struct json_call *read)
{
    const struct list *writes = &read->api->writes;
    for (struct list *link = writes->next; link != writes; link = link->next) {
        struct json_call *write = CONTAINER_OF(link, struct json_call, read_order.link);
        if (write->read_order.write_number < read->read_order.write_number &&
            (write->read_order.key_mask & read->read_order.key_mask) != 0 &&
            json_order_has_hung_up(write)) {
            return write;
        }
    }
    return nullptr;
}

/* Returns one bit for each key, chosen by its hash. An operation without keys may concern any. */
static uint64_t key_mask_of(const struct op *op)
{
    uint64_t mask = op->key_count == 0 ? UINT64_MAX : 0;
    for (uint32_t i = 0; i < op->key_count && mask != UINT64_MAX; i++) {
        mask |= UINT64_C(1) << hash64(0, op->keys[i].key.base, op->keys[i].key.len) % 64;
    }
    return mask;
}
