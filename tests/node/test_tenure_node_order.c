/* P13 at an embedded node, whose client has so many connections that it uses the socket too.
 *
 * The orders that matter last for microseconds. So the linker gives this test two places in each
 * turn of the real node's loop, where it acts for Alice on the node's own thread. */
#include <semaphore.h>
#include <stdatomic.h>

#include "client/protocol/protocol.h"
#include "node/api/native/inproc.h"
#include "tests/node/host_bed.h"
#include "tests/unit.h"

/* The loop ends two turns in each iteration, and the test has two places in each turn. */
#define PLACES 4u

/* In-process connections have higher numbers than this, and sockets have lower ones. */
#define DESCRIPTOR_MAX (1 << 24)

struct inproc *__real_inproc_create(struct loop *loop, struct api *api);
struct inproc *__wrap_inproc_create(struct loop *loop, struct api *api);
void __real_api_flush(struct api *api);
void __wrap_api_flush(struct api *api);

typedef void (*move_cb)(void);

static struct {
    char folder[64];
    struct host_node *host;
    const struct io *io;
    int fillers[INPROC_CONNS_MAX];
    unsigned filler_count;
    int late; /* the connection of the call that Alice gives up */
    int next;

    /* The node's thread makes one move at each place, from `first_place` on, until NULL. */
    _Atomic(const move_cb *) moves;
    unsigned first_place;
    unsigned place;
    bool has_begun;
    sem_t moved;
} bed;

static void pass_place(void)
{
    const move_cb *moves = atomic_load(&bed.moves);
    bed.place = (bed.place + 1) % PLACES;
    if (moves == nullptr || (!bed.has_begun && bed.place != bed.first_place)) {
        return;
    }
    moves[0]();
    bed.has_begun = moves[1] != nullptr;
    atomic_store(&bed.moves, bed.has_begun ? moves + 1 : nullptr);
    if (!bed.has_begun) {
        (void)sem_post(&bed.moved);
    }
}

static void on_turn_end(void *, uint64_t)
{
    pass_place();
}

struct inproc *__wrap_inproc_create(struct loop *loop, struct api *api)
{
    struct inproc *direct = __real_inproc_create(loop, api);
    bed.io = inproc_io(direct);
    loop_add_turn_end(loop, on_turn_end, nullptr);
    return direct;
}

void __wrap_api_flush(struct api *api)
{
    __real_api_flush(api);
    pass_place();
}

static void play(const move_cb *moves, unsigned first_place)
{
    bed.first_place = first_place;
    atomic_store(&bed.moves, moves);
    assert_int_equal(sem_wait(&bed.moved), 0);
}

/* --- a client */

static int connect_node(void)
{
    int conn = -1;
    CHECK(bed.io->connect(bed.io->ctx, bed.host->socket, &conn) == STATUS_OK);
    return conn;
}

static void hang_up(int conn)
{
    bed.io->close(bed.io->ctx, conn, true);
}

static void send_call(int conn, enum proto_method method, const char *owner)
{
    const struct key_item item = {.key = slice_text("box")};
    struct proto_request request = {.id = 1, .method = method};
    if (method != PROTO_METHOD_HELLO) {
        request.op = (struct op){.kind = proto_method_op(method),
                                 .ns = slice_text(NAMESPACE_DEFAULT),
                                 .owner = owner != nullptr ? slice_text(owner) : (struct slice){0},
                                 .ttl_ms = method == PROTO_METHOD_CLAIM ? 600000 : 0,
                                 .keys = &item,
                                 .key_count = 1};
    }
    struct buf bytes;
    buf_init(&bytes, MESSAGE_LEN_MAX);
    proto_encode_request(&request, &bytes);
    CHECK(bed.io->send(bed.io->ctx, conn, buf_slice(&bytes), UINT64_MAX, -1) == STATUS_OK);
    buf_deinit(&bytes);
}

/* Returns true if the reply grants the key, or shows a lease on it. */
static bool receive_holds(int conn, enum proto_method method)
{
    struct buf bytes;
    buf_init(&bytes, MESSAGE_LEN_MAX);
    uint64_t deadline_ns = loop_clock_ns() + ms_to_ns(HOST_WAIT_MS);
    assert_int_equal(bed.io->receive(bed.io->ctx, conn, &bytes, deadline_ns), STATUS_OK);
    struct proto_decoder *decoder = proto_decoder_create();
    struct proto_reply reply;
    assert_int_equal(proto_decode_reply(decoder, buf_slice(&bytes), method, &reply), STATUS_OK);
    assert_int_equal(reply.status, STATUS_OK);
    bool holds = method == PROTO_METHOD_OWNER
                     ? reply.leases[0].owner.len > 0
                     : reply.outcomes[0].outcome.kind == OUTCOME_KIND_GRANTED;
    proto_decoder_destroy(decoder);
    buf_deinit(&bytes);
    return holds;
}

static bool ask(int conn, enum proto_method method, const char *owner)
{
    send_call(conn, method, owner);
    return receive_holds(conn, method);
}

/* Takes the in-process connections that are left, so that each further one is a socket. */
static void use_up_connections(void)
{
    do {
        bed.fillers[bed.filler_count++] = connect_node();
    } while (bed.fillers[bed.filler_count - 1] >= DESCRIPTOR_MAX);
    hang_up(bed.fillers[--bed.filler_count]);
}

/* Alice receives the reply to her read. Bob must be granted the key only if that shows it free. He
 * asks twice, so that a late release has had a commit's time to take effect. */
static void expect_one_holder(void)
{
    bool alice_holds = receive_holds(bed.next, PROTO_METHOD_OWNER);
    (void)ask(bed.fillers[0], PROTO_METHOD_CLAIM, "bob");
    bool bob_holds = ask(bed.fillers[0], PROTO_METHOD_CLAIM, "bob");
    assert_int_equal(alice_holds + bob_holds, 1);
    (void)ask(bed.fillers[0], PROTO_METHOD_RELEASE, "bob");
}

static int setup(void **)
{
    assert_int_equal(sem_init(&bed.moved, 0, 0), 0);
    host_open(bed.folder);
    bed.host = host_start(bed.folder, "a", nullptr);
    host_found(bed.host);
    host_take(bed.host->client, "other", "carol");
    use_up_connections();
    return 0;
}

static int teardown(void **)
{
    while (bed.filler_count > 0) {
        hang_up(bed.fillers[--bed.filler_count]);
    }
    host_stop(bed.host);
    host_close(bed.folder);
    return sem_destroy(&bed.moved);
}

/* --- from the socket to the process */

static void release_at_socket_and_read(void)
{
    bed.late = connect_node();
    send_call(bed.late, PROTO_METHOD_RELEASE, "alice");
    hang_up(bed.late);
    send_call(bed.next, PROTO_METHOD_OWNER, nullptr);
}

static void expect_read_after_socket_release(void)
{
    static const move_cb moves[] = {release_at_socket_and_read, nullptr};
    bed.next = bed.fillers[1];
    for (unsigned place = 0; place < PLACES; place++) {
        assert_true(ask(bed.next, PROTO_METHOD_CLAIM, "alice"));
        play(moves, place);
        expect_one_holder();
    }
}

UNIT_WITH(test_tenure_node_order__a_release_in_the_backlog_goes_first, setup, teardown)
{
    expect_read_after_socket_release();
}

/* The control: the node has accepted some socket before. */
UNIT_WITH(test_tenure_node_order__the_same_beside_an_open_socket, setup, teardown)
{
    int idle = connect_node();
    assert_false(ask(idle, PROTO_METHOD_OWNER, nullptr));
    expect_read_after_socket_release();
    hang_up(idle);
}

/* --- from the process to the socket */

/* While other threads keep the loop busy, a caller who hangs up does not wake it. */
static void keep_busy(void)
{
    send_call(bed.fillers[1], PROTO_METHOD_HELLO, nullptr);
}

static void release_in_process(void)
{
    send_call(bed.late, PROTO_METHOD_RELEASE, "alice");
}

static void hang_up_and_read(void)
{
    hang_up(bed.late);
    send_call(bed.next, PROTO_METHOD_OWNER, nullptr);
}

static void expect_read_after_direct_release(int next)
{
    static const move_cb moves[] = {keep_busy, keep_busy,          keep_busy,        keep_busy,
                                    keep_busy, release_in_process, hang_up_and_read, nullptr};
    bed.next = next;
    for (unsigned place = 0; place < PLACES; place++) {
        assert_true(ask(next, PROTO_METHOD_CLAIM, "alice"));
        bed.late = bed.fillers[--bed.filler_count];
        play(moves, place);
        expect_one_holder();
    }
}

UNIT_WITH(test_tenure_node_order__a_read_at_the_socket_follows_a_release, setup, teardown)
{
    int next = connect_node();
    expect_read_after_direct_release(next);
    hang_up(next);
}

/* The control: the read is in the process too. */
UNIT_WITH(test_tenure_node_order__the_same_within_the_process, setup, teardown)
{
    expect_read_after_direct_release(bed.fillers[2]);
}

int main(int argc, char **argv)
{
    return unit_main(argc, argv);
}
