/* Keeps a read of a key behind the writes that its caller may have given up at this node.
 *
 * A read changes nothing, so it cannot overtake a late write as json_order.c requires. Instead, a
 * read whose answer may lack the write of a client that has hung up is done again after that write.
 * If the server had not even parsed the write by then, the write is refused. */
#include "fsm/base/hash.h"
#include "node/api/json/json_call.h"

static struct json_call *find_hung_up_write(const struct json_call *read);
static void on_read_again(void *ctx, uint64_t now_ns);
static uint64_t key_mask_of(const struct op *op);

bool json_read_order_admit(struct json_call *call)
{
    struct json_api *api = call->api;
    struct json_read_order *order = &call->read_order;
    order->key_mask = key_mask_of(&call->request.op);
    const struct op *op = &call->request.op;
    bool may_harm = op_kind_can_be_ordered(op->kind) || op->kind == OP_KIND_PURGE;
    if (!may_harm || call->request.wait_ms > 0) {
        return true; /* a renewal only extends, and a wait ends when its client hangs up */
    }
    order->write_number = ++api->write_count;
    list_append(&api->writes, &order->link);
    return (order->key_mask & api->read_key_mask) == 0 || !json_order_has_hung_up(call);
}

bool json_read_order_repeat(struct json_call *call, const struct proto_reply *reply)
{
    struct json_api *api = call->api;
    struct json_read_order *order = &call->read_order;
    const struct proto_request *request = &call->request;
    if (list_linked(&order->link) && json_order_has_hung_up(call)) {
        api->hung_up_index = max_u64(api->hung_up_index, reply->position.index);
    }
    bool is_repeat = order->timer != NULL;
    if (request->op.kind != 0 || request->op.key_count == 0 || request->stale || call->observes ||
        reply->status != STATUS_OK || is_repeat) {
        return false;
    }
    api->read_key_mask |= order->key_mask;
    order->write_number = api->write_count;
    if (find_hung_up_write(call) == NULL && reply->position.index >= api->hung_up_index) {
        return false;
    }
    json_call_leave_dispatcher(call);
    order->timer = loop_timer_create(api->config.loop, on_read_again, call);
    loop_timer_set(order->timer, loop_now_ns(api->config.loop));
    return true;
}

void json_read_order_init(struct json_call *call)
{
    list_init(&call->read_order.link);
    list_init(&call->read_order.reads);
}

void json_read_order_deinit(struct json_call *call)
{
    list_remove(&call->read_order.link);
    loop_timer_destroy(call->read_order.timer);
    for (struct list *link; (link = list_pop(&call->read_order.reads)) != NULL;) {
        loop_timer_set(CONTAINER_OF(link, struct json_read_order, link)->timer,
                       loop_now_ns(call->api->config.loop));
    }
}

/* Ignores the writes that came after the read's first answer, so that they cannot starve it. */
static struct json_call *find_hung_up_write(const struct json_call *read)
{
    const struct list *writes = &read->api->writes;
    for (struct list *link = writes->next; link != writes; link = link->next) {
        struct json_call *write = CONTAINER_OF(link, struct json_call, read_order.link);
        if (write->read_order.write_number <= read->read_order.write_number &&
            (write->read_order.key_mask & read->read_order.key_mask) != 0 &&
            json_order_has_hung_up(write)) {
            return write;
        }
    }
    return NULL;
}

/* Submits the read again, or lets it wait for the next write. At its deadline the submission fails.
 */
static void on_read_again(void *ctx, uint64_t now_ns)
{
    struct json_call *call = ctx;
    struct json_call *write = find_hung_up_write(call);
    list_remove(&call->read_order.link);
    call->timeout_ms = ns_to_ms_floor(sub_or_zero_u64(call->request.deadline_ns, now_ns));
    if (write != NULL && call->timeout_ms > 0) {
        list_append(&write->read_order.reads, &call->read_order.link);
        loop_timer_set(call->read_order.timer, call->request.deadline_ns);
    } else {
        json_call_submit(call);
    }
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
