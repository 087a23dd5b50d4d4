/* What streams of changes, and whoever waits, take from others while it lasts: a service on a real
 * socket, before the dispatcher of a simulated leader. */
#include "node/api/native/service.h"

#include <unistd.h>

#include "tests/node/api/api_bed.h"
#include "tests/sim/sim.h"
#include "tests/unit.h"

#define CALL_LEN_MAX 4096u /* of a call without its message */

/* The bed gives folder and sockets; the API's owner is a service instead of the bed. */
static struct api_bed bed;
static struct service *service;
static struct access *control;
static struct log *quiet;
static struct sim *sim;

static int setup(void **)
{
    char why[256];
    bed_open(&bed);
    sim = sim_create(&(struct sim_config){.seed = 11, .nodes = 1, .clients = 16, .keys = 64});
    assert_string_equal(sim->failure, "");
    int leader = sim_leader(sim);
    assert_true(leader >= 0);
    quiet = log_create(&(struct log_config){.level = LOG_LEVEL_ERROR});
    control = access_create(&(struct access_config){
        .loop = bed.loop, .log = quiet, .dispatch = sim->nodes[leader].dispatch});
    service = service_create(&(struct service_config){
        .loop = bed.loop,
        .dispatch = sim->nodes[leader].dispatch,
        .node = {.access = control},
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
    service_destroy(service);
    access_destroy(control);
    log_destroy(quiet);
    sim_destroy(sim);
    bed_close(&bed);
    return 0;
}

static struct service_stats stats_now(void)
{
    struct service_stats stats;
    service_stats(service, &stats);
    return stats;
}

static bool nobody(void *)
{
    return stats_now().in_flight == 0;
}

struct asking {
    int fd;
    struct slice left;
    uint64_t calls; /* before this one */
};

static bool asked(void *ctx)
{
    struct asking *asking = ctx;
    size_t done = bed_write(asking->fd, asking->left);
    asking->left = slice_from(asking->left.base + done, asking->left.len - done);
    return access_meter(control)->calls > asking->calls;
}

/* A request whose last parameter, which no node knows, makes it so many bytes long. */
static int ask_with(struct slice head, uint32_t len)
{
    struct buf message;
    buf_init(&message, MESSAGE_LEN_MAX);
    buf_append(&message, head.base, head.len);
    buf_append(&message, "\xa1p\xc6", 3);
    uint32_t rest = len - (uint32_t)message.len - 4;
    for (unsigned i = 0; i < 4; i++) {
        buf_append_u8(&message, (uint8_t)(rest >> (24 - 8 * i)));
    }
    buf_append_zeros(&message, rest);
    struct asking asking = {.fd = bed_connect(&bed),
                            .left = buf_slice(&message),
                            .calls = access_meter(control)->calls};
    assert_true(drive(bed.loop, asked, &asking));
    buf_deinit(&message);
    return asking.fd;
}

/* [0, 1, "watch", {..}] */
static int watch_with(uint32_t len)
{
    static const char head[] = "\x94\x00\x01\xa5watch\x81";
    return ask_with(slice_from(head, sizeof head - 1), len);
}

/* [0, 1, "claim", {"owner": "o", "key": "k", "ttl_ms": 5000, "wait_ms": 5000, ..}] */
static int wait_with(uint32_t len)
{
    static const char head[] = "\x94\x00\x01\xa5"
                               "claim\x85\xa5owner\xa1o\xa3key\xa1k\xa6ttl_ms\xcd\x13\x88"
                               "\xa7wait_ms\xcd\x13\x88";
    return ask_with(slice_from(head, sizeof head - 1), len);
}

UNIT_WITH(test_service__a_watch_keeps_nothing_of_its_message, setup, teardown)
{
    int fd = watch_with(1024 * 1024);
    assert_in_range(loop_client_memory(bed.loop)->len, 1, 2 * CALL_LEN_MAX); /* with its socket */
    (void)close(fd);
}

UNIT_WITH(test_service__whoever_waits_says_so_in_4096_bytes, setup, teardown)
{
    int fd = wait_with(API_SMALL_LEN);
    struct api_stats stats;
    api_stats(bed.api, &stats);
    assert_int_equal(stats.retained_len, 0);
    (void)close(fd);
    assert_true(drive(bed.loop, nobody, nullptr));

    fd = wait_with(API_SMALL_LEN + 1);
    struct buf in;
    struct proto_reply reply;
    struct proto_decoder *decoder = proto_decoder_create();
    buf_init(&in, 1000);
    assert_true(bed_read(&bed, fd, 1, &in));
    assert_int_equal(proto_decode_reply(decoder, buf_slice(&in), PROTO_METHOD_CLAIM, &reply),
                     STATUS_OK);
    assert_string_equal(reply.violation.field, "wait_ms");
    assert_string_equal(reply.violation.value, "5000");
    buf_deinit(&in);
    proto_decoder_destroy(decoder);
    (void)close(fd);
}

UNIT_WITH(test_service__the_backlog_counts_what_carries_it, setup, teardown)
{
    int fd = watch_with(100);
    sim_run(sim, 2); /* the API writes nothing meanwhile; one second fills the backlog */
    assert_string_equal(sim->failure, "");
    assert_in_range(stats_now().in_flight, 100, WATCHERS_BACKLOG_LEN_MAX / 2048);
    (void)close(fd);
}
