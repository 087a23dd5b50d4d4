/* Gives each write over HTTP a log position that is older than its request (op.seen). The state
 * machine refuses the write if its owner's lease or ticket is newer, since the client may have
 * given the request up and gone on at another node.
 *
 * A client that sends `index` names that position itself, which is exact. For the others the node
 * assumes that no client gives up within PATIENCE_MS of sending. It takes the newest index that it
 * knew within that time, and tells the leader when the time ends (node/dispatch/patience.h). A
 * write that reaches the leader before then is never refused, unless it is a release. A client
 * gives up sooner if its node dies, and its late release could then leave a key with two holders.
 *
 * On an idle connection a request may be much older than its arrival, as a retransmission. The node
 * trusts the arrival only after it has waited for a hang-up. Until then the write has just the
 * index of the connection's previous reply. Where a commit is quicker than that wait, the node
 * tries that index first, and waits only after OVERTAKEN.
 *
 * The ages come from the kernel, which also counts the time that this process was frozen. The node
 * always reads the index and the clock before the ages, so that a freeze in between makes the
 * request old. */
#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include "node/api/json/json_call.h"

#define PATIENCE_MS       250u
#define NS_PER_RTT        1000u /* the kernel reports round trips in microseconds */
#define STATE_ESTABLISHED 1u    /* of tcpi_state; the kernel's headers do not export it */

static void await_hang_up(struct json_call *call);
static uint64_t hang_up_wait_ns(const struct tcp_info *info);
static void on_awaited(void *ctx, uint64_t now_ns);
static void end_overtaken(struct json_call *call);
static void submit_after(struct json_call *call, uint64_t index);
static struct tcp_info note_index(struct json_call *call);
static uint64_t known_index(const struct json_api *api);
static struct tcp_info tcp_info_of(const struct json_call *call);
static bool is_recent(const struct tcp_info *info);

void json_order_submit(struct json_call *call)
{
    struct proto_request *request = &call->request;
    request->op.ordered = op_kind_can_be_ordered(request->op.kind);
    if (!request->op.ordered) {
        json_call_submit(call);
        return;
    }
    if (request->has_index) {
        submit_after(call, request->index);
        return;
    }
    call->order.index = *http_connection_note(call->http);
    uint64_t now_ns = loop_refresh_ns(call->api->config.loop);
    struct tcp_info info = note_index(call);
    if (request->op.kind != OP_KIND_RELEASE && request->op.kind != OP_KIND_RELEASE_ALL) {
        call->order.patient_until_ns =
            sub_or_zero_u64(now_ns + ms_to_ns(PATIENCE_MS), ms_to_ns(info.tcpi_last_data_recv));
    }
    call->order.is_awaited = is_recent(&info);
    if (call->order.is_awaited) {
        submit_after(call, call->order.index);
    } else if (request->op.key_count > 1 || hang_up_wait_ns(&info) < call->api->commit_ns) {
        /* Many keys may become several commands, which cannot be tried again once some are done. */
        await_hang_up(call);
    } else {
        submit_after(call, *http_connection_note(call->http));
    }
}

bool json_order_answered(struct json_call *call, const struct proto_reply *reply)
{
    struct json_api *api = call->api;
    if (call->request.op.kind != 0 && call->request.wait_ms == 0) {
        api->commit_ns =
            sub_or_zero_u64(loop_now_ns(api->config.loop), call->dispatch.submitted_ns);
    }
    if (reply->status != STATUS_OVERTAKEN) {
        api->index = max_u64(api->index, reply->position.index);
        return false;
    }
    api->index = reply->position.index; /* it may be lower than before, after a restore */
    if (call->request.has_index) {
        end_overtaken(call);
        return true;
    }
    call->order.was_overtaken = true;
    json_call_leave_dispatcher(call);
    await_hang_up(call);
    return true;
}

void json_order_replying(struct json_call *call)
{
    *http_connection_note(call->http) = known_index(call->api);
}

void json_order_deinit(struct json_call *call)
{
    if (call->order.timer != NULL) {
        loop_timer_destroy(call->order.timer);
    }
}

/* A request on an idle connection may be a retransmission, from a client that has hung up since.
 * Its FIN follows only once the request is acknowledged, so this does that and waits for it. */
static void await_hang_up(struct json_call *call)
{
    struct loop *loop = call->api->config.loop;
    struct tcp_info info = note_index(call);
    uint64_t wait_ns = 0;
    if (!is_recent(&info)) {
        const int on = 1;
        (void)setsockopt(http_client_fd(call->http), IPPROTO_TCP, TCP_QUICKACK, &on, sizeof on);
        wait_ns = hang_up_wait_ns(&info);
    }
    if (call->order.timer == NULL) {
        call->order.timer = loop_timer_create(loop, on_awaited, call);
    }
    loop_timer_set(call->order.timer, loop_refresh_ns(loop) + wait_ns);
}

/* Two round trips. The kernel's average includes the 40 ms for which an idle client delays its
 * acknowledgements, so the shortest round trip bounds it. */
static uint64_t hang_up_wait_ns(const struct tcp_info *info)
{
    uint64_t rtt_ns = min_u64((uint64_t)info->tcpi_rtt * NS_PER_RTT,
                              2 * (uint64_t)info->tcpi_min_rtt * NS_PER_RTT + NS_PER_MS);
    return min_u64(2 * rtt_ns + NS_PER_MS, ms_to_ns(PATIENCE_MS));
}

static void on_awaited(void *ctx, uint64_t now_ns)
{
    struct json_call *call = ctx;
    struct tcp_info info = tcp_info_of(call);
    bool is_awaited = is_recent(&info) || info.tcpi_state == STATE_ESTABLISHED;
    bool knows_more = !call->order.is_awaited || call->order.index != call->request.op.seen.index;
    call->order.is_awaited = is_awaited;
    uint64_t left_ms = ns_to_ms_floor(sub_or_zero_u64(call->request.deadline_ns, now_ns));
    if (!call->order.was_overtaken) {
        submit_after(call, is_awaited ? call->order.index : *http_connection_note(call->http));
    } else if (is_awaited && knows_more && left_ms > 0) {
        call->timeout_ms = left_ms;
        submit_after(call, call->order.index);
    } else {
        end_overtaken(call);
    }
}

static void end_overtaken(struct json_call *call)
{
    const char *advice =
        call->request.has_index
            ? "repeat the write with this `index`; if its owner keeps renewing or writing the same "
              "leases, stop that first"
            : "the write may be late; repeat it, and if its owner keeps "
              "renewing or writing the same leases, stop that first";
    json_call_end(call, &(struct proto_reply){.status = STATUS_OVERTAKEN,
                                              .detail = slice_text(advice),
                                              .position.index = known_index(call->api)});
}

/* An entry is applied as a whole before any reply, so an index stands for the end of its entry. */
static void submit_after(struct json_call *call, uint64_t index)
{
    call->request.op.seen = (struct position){.index = index, .place = POSITION_PLACE_END};
    json_call_submit(call);
}

/* Keeps the present index for the call if its request has only just arrived. Returns the ages. */
static struct tcp_info note_index(struct json_call *call)
{
    uint64_t index = known_index(call->api);
    struct tcp_info info = tcp_info_of(call);
    if (info.tcpi_last_data_recv < PATIENCE_MS) {
        call->order.index = index;
    }
    return info;
}

/* A sidecar has no table, and knows the log only from replies. */
static uint64_t known_index(const struct json_api *api)
{
    return max_u64(api->index, dispatch_applied_index(api->config.dispatch));
}

/* If the kernel cannot tell, the connection counts as old and closed. */
static struct tcp_info tcp_info_of(const struct json_call *call)
{
    struct tcp_info info = {.tcpi_last_data_sent = UINT32_MAX, .tcpi_last_data_recv = UINT32_MAX};
    socklen_t len = sizeof info;
    (void)getsockopt(http_client_fd(call->http), IPPROTO_TCP, TCP_INFO, &info, &len);
    return info;
}

/* True if the request is certainly younger than PATIENCE_MS, even as a retransmission: the node
 * has sent the previous reply, or the connection was opened, within that time. */
static bool is_recent(const struct tcp_info *info)
{
    return info->tcpi_last_data_sent < PATIENCE_MS && info->tcpi_last_data_recv < PATIENCE_MS;
}
