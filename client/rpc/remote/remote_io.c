/* The struct io of a client with a URL. It has no thread: a node is probed by the thread that waits
 * for it, and an idle connection costs nothing. */
#include <sys/socket.h>

#include "client/rpc/remote/remote_internal.h"

/* How long a node may be silent before it is probed: while a call waits, while it has no leader,
 * and during a watch. Every keeper has a watch, so a node gets many of the last kind. */
#define QUIET_CALL_NS       (500 * NS_PER_MS)
#define QUIET_LEADERLESS_NS (250 * NS_PER_MS)
#define QUIET_WATCH_NS      (2 * NS_PER_S)

#define PROBE_NS (2 * NS_PER_S) /* a node's time to answer a probe, beside the round trip */

static enum status link_send(void *ctx, int conn, struct slice bytes, uint64_t deadline_ns,
                             int cancel_fd);
static enum status link_receive(void *ctx, int conn, struct buf *in, uint64_t deadline_ns);
static void link_close(void *ctx, int conn, bool ours);
static enum io_event link_await(void *ctx, int conn, int cancel_fd, uint64_t until_ns);
static bool read_link(struct remote *remote, struct remote_link *link);
static bool is_in_doubt(const struct remote_link *link);
static bool stays_leaderless(const struct remote_link *link);
static void send_probe(struct remote_link *link);
static void note_silence(struct remote_link *link);
static uint64_t probe_due_ns(const struct remote_link *link);
static void probe_node(struct remote *remote, struct remote_link *link, uint64_t until_ns,
                       int cancel_fd);

void remote_io_init(struct remote *remote)
{
    remote->io = (struct io){
        .ctx = remote,
        .send = link_send,
        .receive = link_receive,
        .close = link_close,
        .now = io_system()->now,
        .await = link_await,
    };
}

enum io_event remote_await(struct remote *remote, struct remote_link *link,
                           enum remote_awaited awaited, uint64_t until_ns, int cancel_fd)
{
    const struct io *io = io_system();
    const struct remote_conn *conn = link->conn;
    bool late = false;
    while (conn->ready_len == 0 && conn->why_broken == nullptr &&
           !(awaited == REMOTE_AWAITED_CLOSE && conn->close.sent_ns == 0) &&
           !(awaited == REMOTE_AWAITED_HELLO && conn->hello.sent_ns == 0)) {
        if (late) {
            return IO_EVENT_TIME;
        }
        enum io_event event =
            io->await(nullptr, conn->fd, cancel_fd, min_u64(until_ns, probe_due_ns(link)));
        if (event == IO_EVENT_CANCELLED) {
            return event;
        }
        late = io->now(nullptr) >= until_ns;
        if (event == IO_EVENT_READABLE) {
            (void)read_link(remote, link);
        } else if (!late) {
            probe_node(remote, link, until_ns, cancel_fd);
        }
    }
    return IO_EVENT_READABLE;
}

enum status remote_reuse(struct remote *remote, int conn, const struct remote_need *need)
{
    struct remote_link *link = remote_link_of(remote, conn);
    struct remote_conn *stream = link->conn;
    link->rank = need->rank;
    while (read_link(remote, link)) {
        remote_conn_discard(stream); /* the replies to calls that have timed out */
    }
    remote_lock(remote);
    bool is_chosen = link->epoch == remote->epoch && stream->tls != nullptr;
    bool is_silent = is_in_doubt(link) || remote->silent_epoch == remote->epoch;
    bool is_leaderless =
        remote->leaderless_ns != 0 && io_system()->now(nullptr) >= remote->search_ns;
    remote_unlock();
    if (is_chosen && (is_silent || is_leaderless)) {
        send_probe(link); /* the node may have recovered since */
        if (is_silent) {
            note_silence(link);
        }
        while (stream->hello.sent_ns != 0 && stream->why_broken == nullptr) {
            enum io_event event = remote_await(remote, link, REMOTE_AWAITED_HELLO,
                                               need->deadline_ns, need->cancel_fd);
            if (event != IO_EVENT_READABLE) {
                note_silence(link);
                return STATUS_DEADLINE;
            }
            remote_conn_discard(stream);
        }
    }
    remote_conn_discard(stream);
    return stream->why_broken == nullptr && remote_is_current(remote, link) ? STATUS_OK
                                                                            : STATUS_NOT_CONNECTED;
}

bool remote_give(struct remote *remote, int conn, bool is_last)
{
    remote_lock(remote);
    const struct remote_link *link = remote->links[conn];
    bool is_sound = link->epoch == remote->epoch && remote->silent_epoch != remote->epoch &&
                    !is_in_doubt(link) && link->conn->process == remote->process;
    bool is_call = link->rank.lane == SEARCH_LANE_CALL;
    uint64_t call_ns = is_call ? sub_or_zero_u64(link->conn->heard_ns, link->sent_ns) : 0;
    bool is_reserved = is_last && link->rank.lane == SEARCH_LANE_WAIT &&
                       !search_queue_has_waiters(&remote->queue, SEARCH_LANE_RENEWAL) &&
                       !search_queue_has_waiters(&remote->queue, SEARCH_LANE_CALL);
    bool given = is_sound && !is_reserved &&
                 search_queue_give(&remote->queue, conn, call_ns, io_system()->now(nullptr));
    remote_unlock();
    return given;
}

void remote_note_overdue(struct remote *remote, int conn)
{
    struct remote_link *link = remote_link_of(remote, conn);
    const struct remote_conn *stream = link->conn;
    if (stream->tls != nullptr &&
        stream->heard_ns < max_u64(link->sent_ns, stream->hello.sent_ns)) {
        send_probe(link);
        note_silence(link);
    }
}

static enum status link_send(void *ctx, int conn, struct slice bytes, uint64_t deadline_ns,
                             int cancel_fd)
{
    struct remote_link *link = remote_link_of(ctx, conn);
    enum status st = remote_conn_send(link->conn, bytes, deadline_ns, cancel_fd);
    link->sent_ns = io_system()->now(nullptr);
    return st;
}

static enum status link_receive(void *ctx, int conn, struct buf *in, uint64_t deadline_ns)
{
    struct remote_link *link = remote_link_of(ctx, conn);
    struct remote_conn *stream = link->conn;
    bool gives_up = deadline_ns != 0 && remote_await(ctx, link, REMOTE_AWAITED_MESSAGE, deadline_ns,
                                                     0) == IO_EVENT_TIME;
    if (gives_up && stream->tls == nullptr) {
        (void)shutdown(stream->fd, SHUT_RD); /* so that the node settles what it cannot deliver */
    }
    bool more = true;
    while (stream->ready_len == 0 && more) {
        more = read_link(ctx, link) && gives_up;
    }
    if (remote_conn_deliver(stream, in)) {
        return STATUS_OK;
    }
    bool broken = stream->why_broken != nullptr || stream->ready_len > 0;
    return broken && !gives_up ? STATUS_NOT_CONNECTED : STATUS_DEADLINE;
}

static void link_close(void *ctx, int conn, bool ours)
{
    (void)ours; /* the connection knows its process */
    remote_conn_destroy(remote_detach(ctx, conn));
}

static enum io_event link_await(void *ctx, int conn, int cancel_fd, uint64_t until_ns)
{
    return conn < 0 ? io_system()->await(nullptr, -1, cancel_fd, until_ns)
                    : remote_await(ctx, remote_link_of(ctx, conn), REMOTE_AWAITED_MESSAGE, until_ns,
                                   cancel_fd);
}

/* Reads once, and acts on the replies to the library's own requests. */
static bool read_link(struct remote *remote, struct remote_link *link)
{
    struct remote_conn *conn = link->conn;
    bool got = remote_conn_read(conn);
    link->silent_ns = got ? 0 : link->silent_ns;
    if (conn->hello.answered) {
        conn->hello.answered = false;
        link->round_trip_ns = min_u64(link->round_trip_ns, conn->hello.round_trip_ns);
        remote_note_leader(remote, link, conn->has_leader);
        link->wants_leader = !link->has_calls && stays_leaderless(link);
    }
    if (conn->close.answered && conn->close.status == STATUS_OK) {
        remote_lock(remote);
        remote->channel.clock_ms = conn->close.clock_ms;
        channel_state_note_closed(&remote->channel, conn->closed_channel);
        remote_unlock();
    }
    conn->close.answered = false;
    return got;
}

/* Returns true if the link is silent, or its probe is overdue although another reply has come.
 * After packets were lost, TCP may wait for seconds before it sends the probe again, and with it
 * the next request. */
static bool is_in_doubt(const struct remote_link *link)
{
    uint64_t probed_ns = link->conn->hello.sent_ns;
    return link->silent_ns != 0 ||
           (probed_ns != 0 && io_system()->now(nullptr) >= probed_ns + PROBE_NS);
}

static bool stays_leaderless(const struct remote_link *link)
{
    return link->leaderless_ns != 0 && !link->conn->has_leader &&
           io_system()->now(nullptr) - link->leaderless_ns >= REMOTE_LEADERLESS_NS;
}

/* Sends `hello`, unless one is under way. */
static void send_probe(struct remote_link *link)
{
    if (link->conn->hello.sent_ns == 0) {
        remote_conn_send_hello(link->conn, (struct slice){0});
    }
}

static void note_silence(struct remote_link *link)
{
    if (link->silent_ns == 0) {
        link->silent_ns = io_system()->now(nullptr);
        link->search_ns = link->silent_ns;
    }
}

/* Returns when to send a probe, or to search for another node. */
static uint64_t probe_due_ns(const struct remote_link *link)
{
    const struct remote_conn *conn = link->conn;
    if (conn->tls == nullptr) {
        return UINT64_MAX; /* a unix socket leads to one node only */
    }
    if (link->silent_ns != 0) {
        return link->search_ns;
    }
    if (conn->hello.sent_ns != 0) {
        return max_u64(conn->hello.sent_ns, conn->heard_ns) + PROBE_NS +
               min_u64(link->round_trip_ns, PROBE_NS);
    }
    if (link->wants_leader) {
        return conn->heard_ns;
    }
    uint64_t quiet_ns = !link->has_calls           ? QUIET_WATCH_NS
                        : link->leaderless_ns != 0 ? QUIET_LEADERLESS_NS
                                                   : QUIET_CALL_NS;
    return max_u64(link->sent_ns, conn->heard_ns) + quiet_ns;
}

static void probe_node(struct remote *remote, struct remote_link *link, uint64_t until_ns,
                       int cancel_fd)
{
    struct remote_conn *conn = link->conn;
    bool has_answered = link->wants_leader;
    bool leaderless = has_answered || (link->has_calls && stays_leaderless(link));
    link->wants_leader = false;
    if (conn->hello.sent_ns != 0) {
        note_silence(link);
        if (remote_find_replacement(remote, link, until_ns, cancel_fd)) {
            conn->why_broken = "it does not answer";
            conn->is_given_up = true;
        }
    } else if (leaderless && remote_find_leader(remote, link, until_ns, cancel_fd)) {
        (void)read_link(remote, link); /* a reply that has come meanwhile still counts */
        conn->why_broken = "it has no leader";
        conn->is_given_up = true;
    } else if (!has_answered) {
        send_probe(link);
    }
}
