/* How tenure_acquire() strings requests together, against a scripted node. Each reply moves the
 * client's clock on by as long as the test says, so a wait of minutes takes none. */
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "client/rpc/client.h"
#include "tests/client/fake_node.h"
#include "tests/unit.h"

static struct {
    uint64_t ahead_ns;
    uint64_t reply_ns;
    int cancel_fd; /* made readable by the first reply, unless it is 0 */
    /* A letter for each request: s(tay), a(cquire without stay), w(ithdraw). */
    char sent[16];
} world;

static uint64_t now_ahead(void *ctx)
{
    return io_system()->now(ctx) + world.ahead_ns;
}

static enum status send_noted(void *ctx, int conn, struct slice bytes, uint64_t deadline_ns,
                              int cancel_fd)
{
    assert_true(strlen(world.sent) + 1 < sizeof world.sent);
    bool withdraws = memmem(bytes.base, bytes.len, "withdraw", 8) != nullptr;
    bool stays = memmem(bytes.base, bytes.len, "\xa4stay", 5) != nullptr;
    world.sent[strlen(world.sent)] = (char)(withdraws ? 'w' : stays ? 's' : 'a');
    return io_system()->send(ctx, conn, bytes, deadline_ns, cancel_fd);
}

static enum status receive_late(void *ctx, int conn, struct buf *in, uint64_t deadline_ns)
{
    enum status st = io_system()->receive(ctx, conn, in, deadline_ns);
    if (st == STATUS_OK) {
        world.ahead_ns += world.reply_ns;
        assert_true(world.cancel_fd == 0 || eventfd_write(world.cancel_fd, 1) == 0);
    }
    return st;
}

static enum io_event await_ahead(void *ctx, int conn, int cancel_fd, uint64_t until_ns)
{
    return io_system()->await(ctx, conn, cancel_fd, until_ns - world.ahead_ns);
}

static const struct keyed_outcome full = {
    .outcome = {
        .kind = OUTCOME_KIND_FULL,
        .blocked = {.key = {(const uint8_t *)"slots", 5}, .used = 2, .limit = 3, .waiting = 4}}};
static const struct keyed_outcome granted = {.outcome = {.kind = OUTCOME_KIND_GRANTED, .token = 7}};

#define ANSWER(keyed)                                                                              \
    {                                                                                              \
        .reply = {.outcomes = &(keyed), .outcome_count = 1 }                                       \
    }
#define FAILURE(code)                                                                              \
    {                                                                                              \
        .reply = {.status = (code) }                                                               \
    }
#define WITHDRAWN                                                                                  \
    {                                                                                              \
        .reply = {.count = 1 }                                                                     \
    }
#define HANG_UP                                                                                    \
    {                                                                                              \
        .kind = FAKE_STEP_HANG_UP                                                                  \
    }

UNIT(test_permit_call__a_wait_keeps_its_place_and_leaves_no_ticket)
{
    static const struct {
        uint64_t wait_ms;
        uint64_t reply_s;
        bool cancels;
        struct fake_step steps[4];
        const char *sent;
        const char *result;
    } cases[] = {
        {0, 0, false, {ANSWER(full)}, "a", "FULL"},
        {100000, 50, false, {ANSWER(full), ANSWER(full), ANSWER(full)}, "ssa", "FULL"},
        /* A short wait stays too, so that a node that stops leaves its ticket. */
        {40000, 0, false, {FAILURE(STATUS_CLOSING), ANSWER(granted)}, "ss", "GRANTED"},
        {40000, 40, false, {ANSWER(full), ANSWER(full)}, "sa", "FULL"},
        {TENURE_WAIT_FOREVER, 50, false, {ANSWER(full), ANSWER(granted)}, "ss", "GRANTED"},
        /* A refusal that the node did not wait for is final. */
        {TENURE_WAIT_FOREVER, 0, false, {ANSWER(full), WITHDRAWN}, "sw", "FULL"},
        {TENURE_WAIT_FOREVER, 50, true, {ANSWER(full), WITHDRAWN}, "sw", "FULL"},
        {TENURE_WAIT_FOREVER, 0, false, {HANG_UP, ANSWER(granted)}, "ss", "GRANTED"},
        {TENURE_WAIT_FOREVER, 0, false, {FAILURE(STATUS_INCOMPATIBLE)}, "s", "INCOMPATIBLE"},
        {TENURE_WAIT_FOREVER, 0, false, {FAILURE(STATUS_LIMIT)}, "s", "UNAVAILABLE"},
        /* A later "not done" does not make up for a request that may have been. */
        {20000, 30, false, {HANG_UP, FAILURE(STATUS_UNINITIALISED), WITHDRAWN}, "ssw", "UNKNOWN"},
    };
    struct io io = *io_system();
    io.now = now_ahead;
    io.send = send_noted;
    io.receive = receive_late;
    io.await = await_ahead;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        memset(&world, 0, sizeof world);
        world.reply_ns = cases[i].reply_s * NS_PER_S;
        world.cancel_fd = cases[i].cancels ? eventfd(0, 0) : 0;
        struct fake_node *node = fake_node_start(cases[i].steps, strlen(cases[i].sent));
        const struct tenure_options options = {.socket = fake_node_path(node), .owner = "a"};
        const struct tenure_item item = {.key = "box"};
        const struct tenure_permit permit = {.key = "slots", .limit = 3};
        const struct tenure_permit_call ask = {.call = {.ttl_ms = 1000,
                                                        .wait_ms = cases[i].wait_ms,
                                                        .cancel_fd = world.cancel_fd,
                                                        .items = &item,
                                                        .item_count = 1},
                                               .permits = &permit,
                                               .permit_count = 1};
        struct tenure_client *client = nullptr;
        struct tenure_reply *reply = nullptr;
        assert_int_equal(client_create_with(&io, &options, &client, nullptr), TENURE_ERROR_NONE);
        enum tenure_error error = tenure_acquire(client, &ask, &reply, nullptr);
        assert_string_equal(world.sent, cases[i].sent);
        assert_string_equal(error == TENURE_ERROR_NONE
                                ? tenure_outcome_name(reply->outcomes[0].kind)
                                : tenure_error_name(error),
                            cases[i].result);
        struct tenure_blocked blocked = {0};
        if (strcmp(cases[i].result, "FULL") == 0) {
            assert_true(tenure_reply_blocked(reply, &blocked));
            assert_string_equal(blocked.key, "slots");
            assert_true(blocked.used == 2 && blocked.limit == 3 && blocked.waiting == 4);
        } else {
            assert_true(reply == nullptr || !tenure_reply_blocked(reply, &blocked));
        }
        tenure_reply_free(reply);
        tenure_client_destroy(client);
        fake_node_stop(node, false);
        assert_true(world.cancel_fd == 0 || close(world.cancel_fd) == 0);
    }
}
