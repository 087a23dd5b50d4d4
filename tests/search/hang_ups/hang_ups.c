/* Searches how a node learns that a caller has hung up, at its socket and in its own process (P13).
 *
 * Alice sends the *late* call, closes its connection, and sends the *next* call on another. Each
 * row is a script of such moves, and the search tries each move at every pause of the node
 * (stage.h). The code is real: api_hang_up.c, api.c, inproc.c, port.c, conn.c, libuv and the
 * kernel's sockets. A kernel's state cannot be saved, so a state here is the timing of the moves so
 * far, and each step plays the script from its start.
 *
 * This file takes the place of the service and the dispatcher. The rules are what the router needs
 * of the API. When the dispatcher starts the next call, the late one must be over or reported as
 * hung up, so that the router holds the next one back; or else it must never start.
 *
 * Left out: the router, which has its own search; deadlines; the network port; the budgets for
 * memory; batches of over 64 hang-ups; and moves between two system calls of libuv that have no
 * callback between them. */
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

#include "client/protocol/protocol.h"
#include "tests/search/hang_ups/stage.h"
#include "tests/search/search.h"

#define MOVES_MAX      8u
#define PAUSES_MAX     128u           /* between two moves */
#define LONG_REPLY_LEN (512u * 1024u) /* more than a socket takes unread */

#define RULE_TOLD  "P13: the dispatcher knows of the hang-up when it starts the next call"
#define RULE_ORDER "P13: the late call does not start after the next one"

/* Each has one connection. OTHER and THIRD are not Alice's. */
enum party { LATE, NEXT, OTHER, THIRD, PARTY_COUNT };

enum verb {
    CONNECT = 1,
    SEND, /* connects first, if necessary */
    PING, /* sends a request that is no call, so that the node is about to read the connection */
    CLOSE,
    HALF_CLOSE, /* the party can still read its reply */
};

enum timing {
    ANY_TIME,
    AT_ONCE, /* together with the move before */
    AT_REST, /* once the node has nothing left to do; only at the start of a script */
};

struct move {
    enum party party;
    enum verb verb;
    enum timing timing;
};

struct script {
    struct move moves[MOVES_MAX + 1];
    bool is_in_process[PARTY_COUNT];
    bool is_kept_awake; /* a thread sends at every pause, so that nobody needs to wake the loop */
    size_t reply_len;   /* of the late call's reply; 0: it is never answered */
    uint32_t connections_max; /* 0: the port is never full */
};

enum call_state { CALL_UNREAD, CALL_READ, CALL_STARTED, CALL_ANSWERED, CALL_OVER };

struct call {
    struct api_call api;
    enum call_state state;
    int conn; /* -1 while the party has none */
    bool was_sent;
    bool was_reported; /* by on_hang_up */
    bool was_started;
};

static const struct script *script;
static struct buf messages[PARTY_COUNT + 1]; /* the last is the ping */

/* The state of the search. */
static struct schedule {
    uint8_t delays[MOVES_MAX]; /* how many pauses pass before each move that may come at any time */
    uint8_t move_count;
    uint8_t pauses_left; /* after the last move, until the node has idled for a whole iteration */
} schedule;

/* One play of the schedule. */
static struct {
    struct call calls[PARTY_COUNT];
    unsigned move_count;
    unsigned pause_count; /* since the last move */
    bool is_busy;
    bool is_timed; /* the moves that come at rest are made */
} play;

/* --- in the place of the service and the dispatcher */

static struct call *call_of(struct api_call *api_call)
{
    play.is_busy = true;
    return CONTAINER_OF(api_call, struct call, api);
}

static void on_message(void *, struct api_conn *conn, struct api_peer *, struct slice message)
{
    for (enum party party = 0; party < PARTY_COUNT; party++) {
        if (slice_equal(message, buf_slice(&messages[party]))) {
            struct call *call = call_of(&play.calls[party].api);
            search_require(call->state == CALL_UNREAD, "P7: a request is passed on once");
            call->state = CALL_READ;
            api_call_begin(conn, &call->api);
        }
    }
    search_reach(play.calls[NEXT].state == CALL_READ && play.calls[LATE].state == CALL_UNREAD,
                 "the next call is read first");
    if (!slice_equal(message, buf_slice(&messages[PARTY_COUNT]))) {
        stage_pause();
    }
}

static bool on_hang_up(void *, struct api_call *api_call)
{
    call_of(api_call)->was_reported = true;
    return true;
}

static void on_call_lost(void *, struct api_call *api_call)
{
    struct call *call = call_of(api_call);
    search_reach(call == &play.calls[LATE] && !call->was_started, "the late call is dropped");
    call->state = CALL_OVER;
}

static void on_written(void *, struct api_call *api_call, bool wholly)
{
    search_reach(!wholly, "a reply is not delivered");
    call_of(api_call)->state = CALL_OVER;
}

static void on_taken(void *, struct api_conn *)
{
}

static void start_call(struct call *call)
{
    play.is_busy = true;
    call->state = CALL_STARTED;
    call->was_started = true;
}

static void on_dispatch(void)
{
    static const uint8_t reply[LONG_REPLY_LEN];
    struct call *late = &play.calls[LATE];
    struct call *next = &play.calls[NEXT];
    bool is_under_way = late->state != CALL_UNREAD && late->state != CALL_OVER;
    search_require(late->state != CALL_READ || !next->was_started, RULE_ORDER);
    if (next->state == CALL_READ) {
        search_require(!is_under_way || late->was_reported, RULE_TOLD);
        search_reach(is_under_way, "the next call waits for the late one");
        start_call(next);
    }
    if (late->state == CALL_READ) {
        start_call(late);
    } else if (late->state == CALL_STARTED && script->reply_len > 0) {
        play.is_busy = true;
        late->state = CALL_ANSWERED;
        api_call_reply(stage_api(), &late->api, slice_from(reply, script->reply_len));
        stage_pause();
    }
}

/* --- the callers */

static void close_connection(struct call *call)
{
    if (call->conn >= 0) {
        stage_io()->close(stage_io()->ctx, call->conn, true);
        call->conn = -1;
    }
}

static void ping(const struct call *call)
{
    struct slice bytes = buf_slice(&messages[PARTY_COUNT]);
    CHECK(stage_io()->send(stage_io()->ctx, call->conn, bytes, UINT64_MAX, -1) == STATUS_OK);
}

static void make_move(void)
{
    const struct move *move = &script->moves[play.move_count++];
    struct call *call = &play.calls[move->party];
    if (call->conn < 0) {
        call->conn = stage_connect(script->is_in_process[move->party]);
    }
    if (move->verb == SEND) {
        call->was_sent =
            stage_io()->send(stage_io()->ctx, call->conn, buf_slice(&messages[move->party]),
                             UINT64_MAX, -1) == STATUS_OK;
    } else if (move->verb == PING) {
        ping(call);
    } else if (move->verb == CLOSE) {
        close_connection(call);
    } else if (move->verb == HALF_CLOSE) {
        CHECK(shutdown(call->conn, SHUT_WR) == 0);
    }
    play.pause_count = 0;
    play.is_busy = true;
}

static void on_pause(void)
{
    if (script->is_kept_awake && play.is_timed) {
        struct call *other = &play.calls[OTHER];
        other->conn = other->conn >= 0 ? other->conn : stage_connect(true);
        ping(other);
    }
    while (play.is_timed && play.move_count < schedule.move_count &&
           play.pause_count == schedule.delays[play.move_count]) {
        make_move();
    }
    play.pause_count++;
}

static void run_until_rest(void)
{
    do {
        play.is_busy = false;
    } while (stage_iterate() || play.is_busy);
}

static void check_rest(void)
{
    const struct call *late = &play.calls[LATE];
    const struct call *next = &play.calls[NEXT];
    search_require(late->conn >= 0 || late->state == CALL_UNREAD || late->state == CALL_OVER,
                   "a call ends once its caller has hung up");
    if (script->connections_max == 0) {
        search_require(!next->was_sent || next->was_started, "the next call is served");
        search_require(!late->was_sent || late->was_started || script->is_in_process[LATE],
                       "a program that sends a release to the socket and exits is served");
    }
}

/* Plays the schedule, and leaves the node without connections. */
static void play_schedule(void)
{
    memset(&play, 0, sizeof play);
    for (enum party party = 0; party < PARTY_COUNT; party++) {
        play.calls[party].conn = -1;
    }
    while (script->moves[play.move_count].timing == AT_REST) {
        make_move();
        run_until_rest();
    }
    play.pause_count = 0;
    play.is_timed = true;
    run_until_rest();
    CHECK(play.move_count == schedule.move_count && play.pause_count <= PAUSES_MAX);
    schedule.pauses_left = (uint8_t)play.pause_count;
    check_rest();
    play.is_timed = false;
    for (enum party party = 0; party < PARTY_COUNT; party++) {
        close_connection(&play.calls[party]);
    }
    run_until_rest();
}

/* --- the world */

static unsigned begin(const void *bounds)
{
    script = bounds;
    for (enum party party = 0; party <= PARTY_COUNT; party++) {
        buf_init(&messages[party], MESSAGE_LEN_MAX);
        proto_encode_request(&(struct proto_request){.id = party + 1, .method = PROTO_METHOD_HELLO},
                             &messages[party]);
    }
    stage_open(&(struct stage_config){
        .callbacks = {.on_message = on_message,
                      .on_hang_up = on_hang_up,
                      .on_call_lost = on_call_lost,
                      .on_written = on_written,
                      .on_taken = on_taken},
        .connections_max = script->connections_max,
        .on_pause = on_pause,
        .on_dispatch = on_dispatch,
    });
    if (script->is_in_process[LATE] != script->is_in_process[NEXT]) {
        stage_overflow();
        run_until_rest();
    }
    while (script->moves[schedule.move_count].timing == AT_REST) {
        schedule.move_count++;
    }
    play_schedule();
    return PAUSES_MAX;
}

/* Adds the next move to the schedule, `delay` pauses after the one before. */
static bool step(unsigned delay)
{
    if (script->moves[schedule.move_count].verb == 0 || delay >= schedule.pauses_left) {
        return false;
    }
    schedule.delays[schedule.move_count++] = (uint8_t)delay;
    while (script->moves[schedule.move_count].timing == AT_ONCE) {
        schedule.move_count++;
    }
    play_schedule();
    return true;
}

static void describe(unsigned delay)
{
    static const char *const parties[] = {"late", "next", "other", "third"};
    static const char *const verbs[] = {nullptr,    "connects", "sends",
                                        "pings", "closes",   "half-closes"};
    printf("after %u pauses:", delay);
    const struct move *move = &script->moves[schedule.move_count];
    do {
        printf(" %s %s;", parties[move->party], verbs[move->verb]);
    } while ((++move)->timing == AT_ONCE);
}

static void fingerprint(void)
{
    search_mix(&schedule, sizeof schedule);
}

static size_t save(uint8_t *out_bytes)
{
    memcpy(out_bytes, &schedule, sizeof schedule);
    return sizeof schedule;
}

static void load(const uint8_t *bytes, size_t len)
{
    memcpy(&schedule, bytes, len);
}

/* --- the rows */

#define READ_FIRST  "the next call is read first"
#define WAITS       "the next call waits for the late one"
#define DROPPED     "the late call is dropped"
#define UNDELIVERED "a reply is not delivered"

#define GIVES_UP                                                                                   \
    {LATE, SEND, ANY_TIME}, {LATE, CLOSE, ANY_TIME},                                               \
    {                                                                                              \
        NEXT, SEND, ANY_TIME                                                                       \
    }

static const struct script new_socket = {.moves = {GIVES_UP}};
static const struct script open_socket = {.moves = {{NEXT, CONNECT, AT_REST}, GIVES_UP}};
static const struct script late_shutdown = {
    .moves = {{NEXT, CONNECT, AT_REST},
              {LATE, SEND, ANY_TIME},
              {LATE, HALF_CLOSE, ANY_TIME},
              {NEXT, SEND, ANY_TIME}},
};
static const struct script unread_reply = {
    .moves = {{NEXT, CONNECT, AT_REST}, {LATE, CONNECT, AT_REST}, GIVES_UP},
    .reply_len = LONG_REPLY_LEN,
};
static const struct script after_poll = {
    .moves = {{NEXT, CONNECT, AT_REST},
              {OTHER, CONNECT, AT_REST},
              {LATE, SEND, AT_REST},
              {OTHER, SEND, ANY_TIME},
              {NEXT, PING, AT_ONCE},
              {LATE, CLOSE, ANY_TIME},
              {NEXT, SEND, AT_ONCE}},
    .reply_len = LONG_REPLY_LEN,
};
static const struct script full_port = {
    .moves = {{NEXT, CONNECT, AT_REST},
              {THIRD, CONNECT, AT_REST},
              {OTHER, CONNECT, ANY_TIME},
              {LATE, SEND, AT_ONCE},
              {LATE, CLOSE, AT_ONCE},
              {NEXT, SEND, ANY_TIME},
              {THIRD, CLOSE, ANY_TIME}},
    .connections_max = 2,
};
static const struct script in_process = {
    .moves = {{LATE, SEND, ANY_TIME},
              {OTHER, SEND, ANY_TIME},
              {NEXT, PING, AT_ONCE},
              {LATE, CLOSE, ANY_TIME},
              {NEXT, SEND, ANY_TIME}},
    .is_in_process = {[LATE] = true, [NEXT] = true, [OTHER] = true},
    .reply_len = 1,
};

/* A client of an embedded node uses the socket too, once it has INPROC_CONNS_MAX connections. */
static const struct script to_process = {.moves = {GIVES_UP}, .is_in_process = {[NEXT] = true}};
static const struct script to_socket = {
    .moves = {{NEXT, CONNECT, AT_REST},
              {LATE, SEND, ANY_TIME},
              {LATE, CLOSE, ANY_TIME},
              {NEXT, SEND, AT_ONCE}},
    .is_in_process = {[LATE] = true},
    .is_kept_awake = true,
};

/* A limit (docs/protocol.md, "Limits of P13"). The node reads a half-closed connection during its
 * search for hang-ups, and a late call may have joined the backlog since the search emptied it. */
static const struct script half_closed = {
    .moves = {{NEXT, CONNECT, AT_REST},
              {OTHER, CONNECT, AT_REST},
              {OTHER, SEND, ANY_TIME},
              {THIRD, CONNECT, ANY_TIME},
              {LATE, SEND, ANY_TIME},
              {LATE, CLOSE, AT_ONCE},
              {NEXT, SEND, AT_ONCE},
              {NEXT, HALF_CLOSE, AT_ONCE}},
};

static const struct script busy_socket = {
    .moves = {{NEXT, CONNECT, AT_REST},
              {OTHER, CONNECT, AT_REST},
              {OTHER, SEND, ANY_TIME},
              {NEXT, PING, AT_ONCE},
              GIVES_UP},
    .reply_len = 1,
};
static const struct script slow_connects = {
    .moves = {{NEXT, CONNECT, AT_REST}, {LATE, CONNECT, ANY_TIME}, GIVES_UP},
};

int main(int argc, char **argv)
{
    static const struct search_world world = {begin, step, describe, fingerprint, save, load};
    static const struct search_row rows[] = {
        {"new-socket", SEARCH_TIER_CI, &new_socket, {WAITS}, nullptr},
        {"open-socket", SEARCH_TIER_CI, &open_socket, {READ_FIRST, WAITS}, nullptr},
        {"late-shutdown", SEARCH_TIER_CI, &late_shutdown, {READ_FIRST, WAITS}, nullptr},
        {"unread-reply", SEARCH_TIER_CI, &unread_reply, {UNDELIVERED}, nullptr},
        {"after-poll", SEARCH_TIER_CI, &after_poll, {UNDELIVERED}, nullptr},
        {"full-port", SEARCH_TIER_CI, &full_port, {READ_FIRST, DROPPED}, nullptr},
        {"in-process", SEARCH_TIER_CI, &in_process, {DROPPED, UNDELIVERED}, nullptr},
        {"to-process", SEARCH_TIER_CI, &to_process, {READ_FIRST, WAITS}, nullptr},
        {"to-socket", SEARCH_TIER_CI, &to_socket, {DROPPED}, nullptr},
        {"half-closed", SEARCH_TIER_CI, &half_closed, {nullptr}, RULE_ORDER},
        {"busy-socket",
         SEARCH_TIER_RELEASE,
         &busy_socket,
         {READ_FIRST, WAITS, UNDELIVERED},
         nullptr},
        {"slow-connects", SEARCH_TIER_RELEASE, &slow_connects, {READ_FIRST, WAITS}, nullptr},
        {0},
    };
    return search_main(argc, argv, &world, rows);
}
