/* What the service asks of the node as a whole, on a real socket: hand-overs of leadership and
 * foundings that are answered, refused, late, or asked for by somebody who left. */
#include "node/api/native/service.h"

#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "client/protocol/protocol.h"
#include "tests/node/api/api_bed.h"
#include "tests/sim/sim.h"
#include "tests/unit.h"

/* The bed gives folder and sockets; the API's owner is a service instead of the bed. */
static struct api_bed bed;
static struct service *service;
static struct access *control;
static struct log *quiet;
static struct sim *sim; /* its node has the policy */
static struct proto_decoder *decoder;
static struct buf in;

/* The node: one task at a time, which ends when the test says so. */
static enum status answer;
static struct reconfig_request asked_order;
static uint64_t asked_id;
static service_later_cb task_done;
static void *task;

static enum status begin_task(service_later_cb cb, void *call)
{
    if (answer == STATUS_OK) {
        task_done = cb;
        task = call;
    }
    return answer;
}

static enum status on_order(void *, const struct reconfig_request *order, uint64_t,
                            service_later_cb cb, void *call)
{
    asked_order = *order;
    asked_id = order->id;
    return begin_task(cb, call);
}

static enum status on_cluster_init(void *, const struct proto_request *request,
                                   const char **out_detail, service_later_cb cb, void *call)
{
    asked_id = request->token_floor;
    *out_detail = "this node has other plans";
    return begin_task(cb, call);
}

#define KEPT 7u /* the number of the snapshot that the node keeps, of eight bytes */

static unsigned pending_count; /* so many more times it is not complete yet */

static enum status on_snapshot(void *, const struct proto_request *request, uint64_t index,
                               struct service_part *out_part)
{
    if (request->snapshot != KEPT || request->offset >= 8 || index != 0) {
        return STATUS_INVALID;
    }
    if (pending_count > 0) {
        pending_count--;
        *out_part = (struct service_part){.snapshot = KEPT, .pending = true};
        return STATUS_OK;
    }
    static const char bytes[] = "TNRS\0\1\2\3";
    *out_part = (struct service_part){
        .snapshot = KEPT,
        .snapshot_len = 8,
        .index = 20,
        .clock_ms = 30,
        .bytes = slice_from(&bytes[request->offset], 8 - request->offset),
    };
    return STATUS_OK;
}

static void (*at_next_hello)(void); /* called once, in the middle of the loop's turn */

static void on_hello(void *, struct fields *out_fields)
{
    if (at_next_hello != nullptr) {
        at_next_hello();
        at_next_hello = nullptr;
    }
    fields_add_text(out_fields, "cluster_id", "c1");
}

static enum status on_join_token(void *, bool, uint8_t[INVITE_HASH_LEN], struct buf *,
                                 const char **out_detail)
{
    *out_detail = "this node has no seal";
    return STATUS_NO_TLS;
}

static uint64_t on_wall_s(void *)
{
    return 1000000;
}

static void end_task(enum status status)
{
    void *call = task;
    task = nullptr;
    task_done(call, status, "a sentence");
}

static int setup(void **)
{
    char why[256];
    bed_open(&bed);
    answer = STATUS_OK;
    task = nullptr;
    decoder = proto_decoder_create();
    buf_init(&in, 65536);
    sim = sim_create(&(struct sim_config){.seed = 11, .nodes = 1, .clients = 1, .keys = 1});
    int leader = sim_leader(sim);
    assert_true(leader >= 0);
    quiet = log_create(&(struct log_config){.level = LOG_LEVEL_ERROR});
    control = access_create(&(struct access_config){
        .loop = bed.loop, .log = quiet, .dispatch = sim->nodes[leader].dispatch});
    service = service_create(&(struct service_config){
        .loop = bed.loop,
        .dispatch = sim->nodes[leader].dispatch,
        .node = {.access = control,
                 .reconfigure = on_order,
                 .cluster_init = on_cluster_init,
                 .hello = on_hello,
                 .join_token = on_join_token,
                 .wall_s = on_wall_s,
                 .snapshot = on_snapshot},
        .admin_uid = (uint32_t)geteuid(),
    });
    struct api_callbacks callbacks = service_api_callbacks(service);
    struct api_config config = {.socket = {.path = bed.path, .mode = 0600, .gid = -1}};
    assert_int_equal(api_open(bed.loop, &config, &callbacks, why, &bed.api), STATUS_OK);
    service_set_api(service, bed.api);
    return 0;
}

static int teardown(void **)
{
    bed_close_api(&bed);
    if (task != nullptr) {
        end_task(STATUS_CLOSING); /* a replica that closes ends what it was asked for */
    }
    service_destroy(service);
    access_destroy(control);
    log_destroy(quiet);
    sim_destroy(sim);
    bed_close(&bed);
    proto_decoder_destroy(decoder);
    buf_deinit(&in);
    return 0;
}

static void write_request(int fd, const struct proto_request *request)
{
    struct buf out;
    buf_init(&out, 1000);
    proto_encode_request(request, &out);
    assert_int_equal(bed_write(fd, buf_slice(&out)), out.len);
    buf_deinit(&out);
}

static int send_request(const struct proto_request *request)
{
    int fd = bed_connect(&bed);
    write_request(fd, request);
    return fd;
}

static int ask(uint64_t node_id, uint64_t deadline_ns)
{
    return send_request(&(struct proto_request){
        .id = 1,
        .method = PROTO_METHOD_CLUSTER_TRANSFER,
        .node_id = node_id,
        .deadline_ns = deadline_ns,
    });
}

static int ask_init(uint64_t deadline_ns)
{
    return send_request(&(struct proto_request){
        .id = 1,
        .method = PROTO_METHOD_CLUSTER_INIT,
        .has_token_floor = true,
        .token_floor = 4711,
        .deadline_ns = deadline_ns,
    });
}

static bool asked(void *)
{
    return task != nullptr;
}

static struct proto_reply reply_to(int fd, enum proto_method method)
{
    struct proto_reply reply;
    uint32_t id = 0;
    buf_clear(&in);
    assert_true(bed_read(&bed, fd, 1, &in));
    assert_int_equal(proto_reply_id(buf_slice(&in), &id), STATUS_OK);
    assert_int_equal(id, 1);
    assert_int_equal(proto_decode_reply(decoder, buf_slice(&in), method, &reply), STATUS_OK);
    return reply;
}

static struct proto_reply reply_of(int fd)
{
    return reply_to(fd, PROTO_METHOD_CLUSTER_TRANSFER);
}

UNIT_WITH(test_service__a_hand_over_is_answered_when_it_ends, setup, teardown)
{
    static const enum status ends[] = {STATUS_OK, STATUS_NO_LEADER};
    for (unsigned i = 0; i < 2; i++) {
        int fd = ask(7, 0);
        assert_true(drive(bed.loop, asked, nullptr));
        assert_int_equal(asked_id, 7);
        end_task(ends[i]);
        assert_int_equal(status_api_error(reply_of(fd).status), status_api_error(ends[i]));
        (void)close(fd);
    }
}

UNIT_WITH(test_service__a_hand_over_to_a_stranger_names_the_rule, setup, teardown)
{
    int fd = ask(0xabcd, 0);
    assert_true(drive(bed.loop, asked, nullptr));
    end_task(STATUS_INVALID);
    struct proto_reply reply = reply_of(fd);
    assert_int_equal(status_api_error(reply.status), API_ERROR_INVALID);
    assert_string_equal(reply.violation.field, "node_id");
    assert_string_equal(reply.violation.value, "000000000000abcd");
    assert_string_equal(reply.violation.rule, "a sentence");
    (void)close(fd);
}

UNIT_WITH(test_service__orders_reach_the_node_as_they_were_given, setup, teardown)
{
    static const struct {
        enum proto_method method;
        enum reconfig_kind kind;
    } orders[] = {
        {PROTO_METHOD_CLUSTER_TRANSFER, RECONFIG_KIND_TRANSFER},
        {PROTO_METHOD_CLUSTER_REMOVE, RECONFIG_KIND_REMOVE},
        {PROTO_METHOD_CLUSTER_REPLACE, RECONFIG_KIND_REPLACE},
        {PROTO_METHOD_CLUSTER_LEAVE, RECONFIG_KIND_LEAVE},
    };
    for (unsigned i = 0; i < 4; i++) {
        bool remove = orders[i].kind == RECONFIG_KIND_REMOVE;
        int fd = send_request(&(struct proto_request){
            .id = 1,
            .method = orders[i].method,
            .node_id = orders[i].kind == RECONFIG_KIND_LEAVE ? 0 : 7,
            .force = remove,
            .dry_run = !remove,
        });
        assert_true(drive(bed.loop, asked, nullptr));
        assert_int_equal(asked_order.kind, orders[i].kind);
        assert_true(asked_order.force == remove && asked_order.dry_run != remove);
        end_task(STATUS_OK);
        struct proto_reply reply = reply_to(fd, orders[i].method);
        assert_int_equal(reply.field_count, 1);
        assert_true(slice_equal(reply.fields[0].text, slice_text("a sentence")));
        (void)close(fd);
    }
}

UNIT_WITH(test_service__a_hand_over_without_end_is_unknown_at_the_deadline, setup, teardown)
{
    uint64_t deadline_ns = loop_clock_ns() + ms_to_ns(200);
    int fd = ask(7, deadline_ns);
    assert_int_equal(status_api_error(reply_of(fd).status), API_ERROR_UNKNOWN);
    assert_true(loop_clock_ns() >= deadline_ns);
    end_task(STATUS_OK); /* too late for anybody */
    drive_for(bed.loop, 10);
    (void)close(fd);
}

UNIT_WITH(test_service__a_hand_over_past_its_deadline_is_not_begun, setup, teardown)
{
    int fd = ask(7, 1);
    assert_int_equal(status_api_error(reply_of(fd).status), API_ERROR_UNAVAILABLE);
    assert_null(task);
    (void)close(fd);
}

static int late_fd;

static void ask_with_longest_deadline(void)
{
    write_request(late_fd, &(struct proto_request){
                               .id = 1,
                               .method = PROTO_METHOD_CLUSTER_TRANSFER,
                               .node_id = 7,
                               .deadline_ns = loop_clock_ns() + ms_to_ns(DEADLINE_MS_MAX),
                           });
}

/* Two sockets are readable when a turn begins. While the node serves the first, the second's client
 * reads its clock and sends a request, which the node reads in the same turn. */
UNIT_WITH(test_service__the_longest_deadline_may_be_set_in_mid_turn, setup, teardown)
{
    const struct proto_request hello = {.id = 1, .method = PROTO_METHOD_HELLO};
    int fd = bed_connect(&bed);
    late_fd = bed_connect(&bed);
    drive_for(bed.loop, 10);
    at_next_hello = ask_with_longest_deadline;
    write_request(fd, &hello);
    write_request(late_fd, &hello);
    assert_true(drive(bed.loop, asked, nullptr));
    (void)close(fd);
    (void)close(late_fd);

    fd = ask(7, loop_clock_ns() + ms_to_ns(2 * DEADLINE_MS_MAX));
    assert_string_equal(reply_of(fd).violation.field, "deadline_ns");
    (void)close(fd);
}

static bool no_calls(void *)
{
    struct service_stats stats;
    service_stats(service, &stats);
    return stats.in_flight == 0;
}

UNIT_WITH(test_service__a_hand_over_outlives_its_caller, setup, teardown)
{
    int fd = ask(7, 0);
    assert_true(drive(bed.loop, asked, nullptr));
    (void)close(fd);
    assert_true(drive(bed.loop, no_calls, nullptr));
    end_task(STATUS_OK);

    fd = ask(7, 0);
    assert_true(drive(bed.loop, asked, nullptr));
    (void)close(fd); /* the teardown ends it */
}

UNIT_WITH(test_service__a_founding_is_answered_when_the_cluster_is_born, setup, teardown)
{
    int fd = ask_init(0);
    assert_true(drive(bed.loop, asked, nullptr));
    assert_int_equal(asked_id, 4711);
    drive_for(bed.loop, 20);
    char byte;
    assert_int_equal(recv(fd, &byte, 1, MSG_DONTWAIT | MSG_PEEK), -1); /* not before */
    end_task(STATUS_OK);
    struct proto_reply reply = reply_to(fd, PROTO_METHOD_CLUSTER_INIT);
    assert_int_equal(reply.status, STATUS_OK);
    assert_int_equal(reply.field_count, 2); /* the greeting: which cluster that is; and the text */
    assert_true(slice_equal(reply.fields[1].name, slice_text("text")));
    (void)close(fd);
}

UNIT_WITH(test_service__a_refused_founding_says_why, setup, teardown)
{
    answer = STATUS_INCOMPATIBLE;
    int fd = ask_init(0);
    struct proto_reply reply = reply_to(fd, PROTO_METHOD_CLUSTER_INIT);
    assert_int_equal(status_api_error(reply.status), API_ERROR_INCOMPATIBLE);
    assert_true(slice_equal(reply.detail, slice_text("this node has other plans")));
    (void)close(fd);
}

UNIT_WITH(test_service__a_founding_without_end_is_unknown_at_the_deadline, setup, teardown)
{
    uint64_t deadline_ns = loop_clock_ns() + ms_to_ns(200);
    int fd = ask_init(deadline_ns);
    struct proto_reply reply = reply_to(fd, PROTO_METHOD_CLUSTER_INIT);
    assert_int_equal(status_api_error(reply.status), API_ERROR_UNKNOWN);
    assert_true(reply.detail.len > 0); /* that it goes on */
    assert_true(loop_clock_ns() >= deadline_ns);
    end_task(STATUS_OK); /* too late for anybody */
    drive_for(bed.loop, 10);
    (void)close(fd);
}

UNIT_WITH(test_service__a_founding_past_its_deadline_is_not_begun, setup, teardown)
{
    int fd = ask_init(1);
    assert_int_equal(status_api_error(reply_to(fd, PROTO_METHOD_CLUSTER_INIT).status),
                     API_ERROR_UNAVAILABLE);
    assert_null(task);
    (void)close(fd);
}

UNIT_WITH(test_service__a_founding_outlives_its_caller, setup, teardown)
{
    int fd = ask_init(0);
    assert_true(drive(bed.loop, asked, nullptr));
    (void)close(fd);
    assert_true(drive(bed.loop, no_calls, nullptr));
    end_task(STATUS_OK);
}

static struct proto_reply reply_to_invite(uint64_t ttl_ms)
{
    int fd = send_request(&(struct proto_request){
        .id = 1,
        .method = PROTO_METHOD_CLUSTER_INVITE,
        .op = {.kind = OP_KIND_INVITE, .ttl_ms = ttl_ms},
    });
    struct proto_reply reply = reply_to(fd, PROTO_METHOD_CLUSTER_INVITE);
    (void)close(fd);
    return reply;
}

UNIT_WITH(test_service__an_invitation_is_good_for_1_s_to_30_days, setup, teardown)
{
    static const uint64_t outside[] = {1, 999, 2592000001, UINT64_MAX};
    for (size_t i = 0; i < sizeof outside / sizeof outside[0]; i++) {
        struct proto_reply reply = reply_to_invite(outside[i]);
        assert_int_equal(status_api_error(reply.status), API_ERROR_INVALID);
        assert_string_equal(reply.violation.field, "ttl_ms");
        assert_string_equal(reply.violation.rule,
                            "must be a whole number of milliseconds in 1000..2592000000 (1s..30d)");
    }
    /* Inside, and where the node chooses, it is the node's turn to say no. */
    static const uint64_t inside[] = {0, 1000, 2592000000};
    for (size_t i = 0; i < sizeof inside / sizeof inside[0]; i++) {
        struct proto_reply reply = reply_to_invite(inside[i]);
        assert_int_equal(status_api_error(reply.status), API_ERROR_UNAVAILABLE);
        assert_true(slice_equal(reply.detail, slice_text("this node has no seal")));
    }
}

static struct proto_reply part_of(uint64_t snapshot, uint64_t offset)
{
    int fd = send_request(&(struct proto_request){
        .id = 1, .method = PROTO_METHOD_SNAPSHOT, .snapshot = snapshot, .offset = offset});
    struct proto_reply reply = reply_to(fd, PROTO_METHOD_SNAPSHOT);
    (void)close(fd);
    return reply;
}

/* How one is begun needs a whole node: see case_snapshot_saved in tests/cluster. */
UNIT_WITH(test_service__a_snapshot_goes_on_where_it_was_left, setup, teardown)
{
    struct proto_reply reply = part_of(KEPT, 5);
    assert_int_equal(reply.status, STATUS_OK);
    assert_int_equal(reply.position.index, 20);
    assert_int_equal(reply.clock_ms, 30);
    assert_int_equal(reply.fields[0].number, KEPT);
    assert_int_equal(reply.fields[1].number, 8);
    assert_true(slice_equal(reply.data, slice_from("\1\2\3", 3)));

    static const uint64_t wrong[][2] = {{KEPT, 8}, {KEPT + 1, 0}};
    for (unsigned i = 0; i < 2; i++) {
        reply = part_of(wrong[i][0], wrong[i][1]);
        assert_int_equal(status_api_error(reply.status), API_ERROR_INVALID);
        assert_string_equal(reply.violation.field, "snapshot");
        assert_non_null(strstr(reply.violation.rule, "start the download again"));
    }
}

static bool part_is_awaited(void *)
{
    return pending_count < UINT32_MAX;
}

UNIT_WITH(test_service__a_snapshot_is_awaited_while_it_is_encoded, setup, teardown)
{
    pending_count = 3;
    struct proto_reply reply = part_of(KEPT, 0);
    assert_int_equal(reply.status, STATUS_OK);
    assert_int_equal(reply.data.len, 8);

    struct proto_request request = {.id = 1, .method = PROTO_METHOD_SNAPSHOT, .snapshot = KEPT};
    pending_count = UINT32_MAX;
    int fd = send_request(&request);
    assert_true(drive(bed.loop, part_is_awaited, nullptr));
    (void)close(fd);
    assert_true(drive(bed.loop, no_calls, nullptr));

    request.deadline_ns = loop_clock_ns() + ms_to_ns(50);
    fd = send_request(&request);
    reply = reply_to(fd, PROTO_METHOD_SNAPSHOT);
    assert_int_equal(status_api_error(reply.status), API_ERROR_UNAVAILABLE);
    assert_true(loop_clock_ns() >= request.deadline_ns);
    (void)close(fd);
    pending_count = 0;
}
