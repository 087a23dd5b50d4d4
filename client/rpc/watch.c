/* The blocking watch calls. watch_stream.h parses what arrives, and retry.h decides when to
 * connect, send and pause. The retry state has no deadline, so that each tenure_watch_next()
 * continues where the last one stopped, however short its own deadline. */
#include <sodium.h>
#include <stdlib.h>

#include "client/rpc/base/process.h"
#include "client/rpc/base/reply.h"
#include "client/rpc/base/retry.h"
#include "client/rpc/base/watch_stream.h"
#include "client/rpc/client.h"
#include "client/rpc/remote/remote.h"
#include "fsm/base/alloc.h"
#include "fsm/base/digits.h"

#define RULE_PREFIX "must not be given beside a key"
#define RULE_FROM   "must be what an earlier watch has said as resume"
#define QUIET_NS    (5 * NS_PER_S) /* how long a stream may be silent before the node is probed */
/* How long the node has to answer a probe (a `hello` request sent on a silent watch). A busy
 * machine may stall for a second. */
#define TIMEOUT_NS (5 * NS_PER_S)
/* The pause before the next attempt, after the node has refused the watch because it serves too
 * many. */
#define FULL_NS (2 * NS_PER_S)

static_assert((int)TENURE_CHANGE_GRANTED == (int)CHANGE_KIND_GRANTED &&
                  (int)TENURE_CHANGE_TEARDOWN == (int)CHANGE_KIND_TEARDOWN &&
                  (int)TENURE_CHANGE_RESTORED == (int)CHANGE_KIND_RESTORED,
              "changes have the same numbers inside and outside");

struct tenure_watch {
    struct tenure_client *client;
    /* Copies of the watch's filters: namespace, key, prefix and owner. Each is NULL if it was not
     * given. */
    char *ns;
    char *key;
    char *prefix;
    char *owner;
    int cancel_fd;
    struct watch_stream stream;
    struct buf request;
    int conn; /* the socket, or -1 if not connected */
    /* Identifies the process that opened the socket (process_stamp()), to detect a fork. */
    uint64_t process;
    uint64_t shown_ns;    /* when the stream was last known to work; 0 if it never did */
    uint64_t received_ns; /* when the last bytes arrived from the node */
    /* When a `hello` request was sent to check that the silent node is alive; 0 if none awaits its
     * reply. */
    uint64_t asked_ns;
    struct retry retry;
    /* The I/O step that the retry state machine has asked for next. */
    enum retry_action action;
    struct tenure_failure failure; /* why the watch is not working, while it is not */
    struct tenure_change change;
    struct buf names;  /* storage for the strings of `change` */
    struct buf resume; /* storage for the string that tenure_watch_resume() returns */
};

static struct slice keep_text(char **out_copy, const char *text);
static void begin(struct tenure_watch *watch);
static bool take(struct tenure_watch *watch);
static bool moves_on(struct tenure_watch *watch);
static void show(struct tenure_watch *watch, const struct change *change);
static const char *copy_name(struct buf *names, struct slice name);
static bool act(struct tenure_watch *watch, uint64_t deadline_ns);
static bool wait_for_more(struct tenure_watch *watch, uint64_t deadline_ns);
static uint64_t silent_ns(const struct tenure_watch *watch);
static void probe_silent_node(struct tenure_watch *watch);
static void step(struct tenure_watch *watch, enum retry_event event, enum status status);
static void fail(struct tenure_watch *watch, enum retry_event event, enum status status);
static void disconnect(struct tenure_watch *watch);

const char *tenure_change_name(enum tenure_change_kind kind)
{
    if (kind == TENURE_CHANGE_LIST_AGAIN) {
        return "list_again";
    }
    bool known = kind >= TENURE_CHANGE_GRANTED && kind <= TENURE_CHANGE_RESTORED;
    return known ? change_kind_name((enum change_kind)kind) : "?";
}

enum tenure_error tenure_watch_create(struct tenure_client *client,
                                      const struct tenure_watch_options *options,
                                      struct tenure_watch **out_watch,
                                      struct tenure_failure *out_failure)
{
    static const struct tenure_watch_options nothing;
    const struct tenure_watch_options *given = options == nullptr ? &nothing : options;
    struct violation violation = {0};
    struct buf from;
    buf_init(&from, MESSAGE_LEN_MAX);
    if (given->key != nullptr && given->prefix != nullptr) {
        violation_set(&violation, "prefix", slice_text(given->prefix), RULE_PREFIX);
    } else if (given->from != nullptr && !client_read_resume(given->from, &from)) {
        violation_set(&violation, "from", slice_text(given->from), RULE_FROM);
    }
    if (violation.field != nullptr) {
        buf_deinit(&from);
        return failure_set(out_failure, STATUS_INVALID, (struct slice){0}, &violation);
    }
    struct tenure_watch *watch = xcalloc(1, sizeof *watch);
    watch->client = client;
    watch->cancel_fd = given->cancel_fd;
    watch->conn = -1;
    buf_init(&watch->request, MESSAGE_LEN_MAX);
    buf_init(&watch->names, MESSAGE_LEN_MAX);
    buf_init(&watch->resume, MESSAGE_LEN_MAX);
    const char *ns = given->ns != nullptr ? given->ns : client->ns;
    const struct proto_request request = {
        .op = {.ns = keep_text(&watch->ns, given->all_namespaces ? nullptr : ns),
               .owner = keep_text(&watch->owner, given->owner)},
        .prefix = keep_text(&watch->prefix, given->prefix),
        .from = buf_slice(&from),
    };
    watch_stream_init(&watch->stream, &request, keep_text(&watch->key, given->key));
    buf_deinit(&from);
    (void)failure_set(&watch->failure, STATUS_DEADLINE, (struct slice){0}, nullptr);
    begin(watch);
    *out_watch = watch;
    return TENURE_ERROR_NONE;
}

enum tenure_error tenure_watch_next(struct tenure_watch *watch, uint64_t deadline_ms,
                                    const struct tenure_change **out_change,
                                    struct tenure_failure *out_failure)
{
    const struct io *io = watch->client->io;
    uint64_t length_ms = 0;
    enum tenure_error error = client_deadline(watch->client, deadline_ms, &length_ms, out_failure);
    if (error != TENURE_ERROR_NONE) {
        return error;
    }
    uint64_t deadline_ns = io->now(io->ctx) + ms_to_ns(length_ms);
    if (watch->conn >= 0 && watch->process != process_stamp()) {
        disconnect(watch);
        begin(watch);
    }
    *out_change = nullptr;
    struct tenure_failure failure = {.error = TENURE_ERROR_NONE};
    do {
        if (take(watch)) {
            *out_change = &watch->change;
        }
    } while (*out_change == nullptr && act(watch, deadline_ns));
    if (watch->action == RETRY_ACTION_FINISH) {
        failure = watch->failure;
        begin(watch);
    } else if (!watch->stream.open &&
               io->now(io->ctx) >= max_u64(deadline_ns, watch->shown_ns + ms_to_ns(length_ms))) {
        failure = watch->failure;
    }
    if (out_failure != nullptr) {
        *out_failure = failure;
    }
    return failure.error;
}

const char *tenure_watch_resume(struct tenure_watch *watch)
{
    struct slice bytes = buf_slice(&watch->stream.resume);
    buf_clear(&watch->resume);
    for (size_t i = 0; i < bytes.len; i++) {
        char hex[3];
        hex_encode(&bytes.base[i], 1, hex);
        buf_append(&watch->resume, hex, 2);
    }
    buf_append_u8(&watch->resume, 0);
    return bytes.len > 0 ? (const char *)watch->resume.base : nullptr;
}

void tenure_watch_destroy(struct tenure_watch *watch)
{
    if (watch == nullptr) {
        return;
    }
    disconnect(watch);
    watch_stream_deinit(&watch->stream);
    buf_deinit(&watch->request);
    buf_deinit(&watch->names);
    buf_deinit(&watch->resume);
    free(watch->ns);
    free(watch->key);
    free(watch->prefix);
    free(watch->owner);
    free(watch);
}

/* Stores a copy of `text` in *out_copy and returns it as a slice. Returns an absent slice for
 * NULL. */
static struct slice keep_text(char **out_copy, const char *text)
{
    if (text == nullptr) {
        return (struct slice){0};
    }
    *out_copy = strdup(text);
    CHECK(*out_copy != nullptr);
    return slice_text(*out_copy);
}

bool client_read_resume(const char *text, struct buf *out_bytes)
{
    size_t len = strlen(text);
    if (len == 0 || len % 2 != 0 || strspn(text, "0123456789abcdef") != len) {
        return false;
    }
    uint8_t *bytes = buf_reserve(out_bytes, len / 2);
    if (bytes == nullptr) {
        return false;
    }
    CHECK(sodium_hex2bin(bytes, len / 2, text, len, nullptr, nullptr, nullptr) == 0);
    buf_commit(out_bytes, len / 2);
    return true;
}

/* --- what is seen ----------------------------------------------------------------------------- */

/* Parses the next item of the data received from the node. Returns true if it is a change for the
 * application, which is then in `watch->change`. */
static bool take(struct tenure_watch *watch)
{
    struct watch_stream *stream = &watch->stream;
    struct change change;
    switch (watch_stream_next(stream, &change)) {
    case WATCH_STREAM_STEP_READ:
        return false;
    case WATCH_STREAM_STEP_CHANGE:
        show(watch, &change);
        return true;
    case WATCH_STREAM_STEP_LIST_AGAIN:
        watch->change = (struct tenure_change){.kind = TENURE_CHANGE_LIST_AGAIN};
        return true;
    case WATCH_STREAM_STEP_ASK:
        watch->action = RETRY_ACTION_SEND;
        return false;
    case WATCH_STREAM_STEP_REFUSED:
        (void)failure_set(&watch->failure, stream->reply.status, stream->reply.detail,
                          &stream->reply.violation);
        fail(watch, RETRY_EVENT_REFUSED,
             moves_on(watch) ? STATUS_NOT_CONNECTED : stream->reply.status);
        return false;
    case WATCH_STREAM_STEP_BROKEN:
        fail(watch, RETRY_EVENT_LOST, STATUS_NOT_CONNECTED);
        return false;
    }
    CHECK(false);
    return false;
}

/* Returns true if the watch was refused, but may work through another node or with a new token. */
static bool moves_on(struct tenure_watch *watch)
{
    struct remote *remote = watch->client->remote;
    return remote != nullptr && watch->conn >= 0 &&
           remote_note_answer(remote, watch->conn, watch->stream.reply.status);
}

static void show(struct tenure_watch *watch, const struct change *change)
{
    struct buf *names = &watch->names;
    buf_clear(names);
    CHECK(buf_reserve(names, change->ns.len + change->key.len + change->owner.len +
                                 change->previous_owner.len + 4) != nullptr);
    watch->change = (struct tenure_change){
        .kind = (enum tenure_change_kind)change->kind,
        .ns = copy_name(names, change->ns),
        .key = copy_name(names, change->key),
        .owner = copy_name(names, change->owner),
        .previous_owner = copy_name(names, change->previous_owner),
        .state = (enum tenure_state)change->state,
        .token = change->token,
        .index = change->position.index,
        .place = change->position.place,
    };
}

/* Appends `name` and a NUL to `names`, where the caller has reserved room. Returns the copy, or
 * NULL if `name` is absent. */
static const char *copy_name(struct buf *names, struct slice name)
{
    if (name.base == nullptr) {
        return nullptr;
    }
    const char *copy = (const char *)names->base + names->len;
    buf_append(names, name.base, name.len);
    buf_append_u8(names, 0);
    return copy;
}

/* --- the stream ------------------------------------------------------------------------------- */

static void begin(struct tenure_watch *watch)
{
    const struct io *io = watch->client->io;
    watch->action = retry_start(&watch->retry, UINT64_MAX, true, io->now(io->ctx));
}

/* Performs the watch's next I/O step: connects, sends the watch request, or waits for data or for
 * the end of a pause. Returns false if the current tenure_watch_next() should return. */
static bool act(struct tenure_watch *watch, uint64_t deadline_ns)
{
    const struct io *io = watch->client->io;
    const struct remote_need need = {
        .deadline_ns = deadline_ns, .cancel_fd = watch->cancel_fd, .rank.lane = SEARCH_LANE_WAIT};
    enum status st = STATUS_OK;
    switch (watch->action) {
    case RETRY_ACTION_CONNECT:
        st = client_connect(watch->client, &need, &watch->conn);
        if (st != STATUS_OK) {
            watch->conn = -1;
            fail(watch, RETRY_EVENT_CONNECT_FAILED, st);
            return true;
        }
        watch->process = process_stamp();
        step(watch, RETRY_EVENT_CONNECTED, st);
        return true;
    case RETRY_ACTION_SEND:
        watch_stream_encode_request(&watch->stream, &watch->request);
        st = io->send(io->ctx, watch->conn, buf_slice(&watch->request), deadline_ns, 0);
        if (st != STATUS_OK) {
            fail(watch, RETRY_EVENT_SEND_FAILED, st);
            return true;
        }
        step(watch, RETRY_EVENT_SENT, st);
        return true;
    case RETRY_ACTION_RECEIVE:
    case RETRY_ACTION_WAIT:
        return wait_for_more(watch, deadline_ns);
    case RETRY_ACTION_FINISH:
        return false;
    }
    CHECK(false);
    return false;
}

/* Waits for data from the node, or for the end of a retry pause, and handles it. Returns false if
 * the deadline has passed or the watch was cancelled. */
static bool wait_for_more(struct tenure_watch *watch, uint64_t deadline_ns)
{
    const struct io *io = watch->client->io;
    bool pauses = watch->action == RETRY_ACTION_WAIT;
    uint64_t until_ns = pauses ? watch->retry.wait_until_ns : silent_ns(watch);
    enum io_event event =
        io->await(io->ctx, watch->conn, watch->cancel_fd, min_u64(deadline_ns, until_ns));
    if (watch->stream.open) {
        watch->shown_ns = io->now(io->ctx);
    }
    if (event == IO_EVENT_CANCELLED || io->now(io->ctx) >= deadline_ns) {
        return false;
    }
    if (pauses) {
        step(watch, RETRY_EVENT_WAITED, STATUS_OK);
    } else if (event == IO_EVENT_TIME) {
        probe_silent_node(watch);
    } else if (io->receive(io->ctx, watch->conn, &watch->stream.in, 0) == STATUS_NOT_CONNECTED) {
        (void)failure_set(&watch->failure, STATUS_NOT_CONNECTED, slice_text(watch->client->socket),
                          nullptr);
        fail(watch, RETRY_EVENT_LOST, STATUS_NOT_CONNECTED);
    } else {
        watch->received_ns = io->now(io->ctx);
        watch->asked_ns = 0;
    }
    return true;
}

/* Returns when the node's silence must next be acted on, by a probe or by giving up the
 * connection. */
static uint64_t silent_ns(const struct tenure_watch *watch)
{
    if (!watch->stream.open) {
        return UINT64_MAX; /* without a stream, the caller's deadline reports the failure */
    }
    return watch->asked_ns != 0 ? watch->asked_ns + TIMEOUT_NS : watch->received_ns + QUIET_NS;
}

/* Handles a silent stream, which looks the same whether nothing changes or the node hangs. The
 * first time it sends a probe. If that goes unanswered, the stream counts as broken since the
 * node's last message. */
static void probe_silent_node(struct tenure_watch *watch)
{
    const struct io *io = watch->client->io;
    uint64_t now_ns = io->now(io->ctx);
    if (watch->asked_ns == 0) {
        watch->asked_ns = now_ns;
        watch_stream_probe(&watch->request);
        if (io->send(io->ctx, watch->conn, buf_slice(&watch->request), now_ns, 0) == STATUS_OK) {
            return;
        }
    }
    watch->shown_ns = watch->received_ns;
    fail(watch, RETRY_EVENT_LOST, STATUS_DEADLINE);
}

static void step(struct tenure_watch *watch, enum retry_event event, enum status status)
{
    const struct io *io = watch->client->io;
    watch->action = retry_step(&watch->retry, event, status, io->now(io->ctx));
}

/* Records a failure, closes any connection and schedules the next attempt. If the stream had been
 * working, the backoff restarts from its shortest pause. */
static void fail(struct tenure_watch *watch, enum retry_event event, enum status status)
{
    if (watch->stream.open) {
        begin(watch);
    }
    disconnect(watch);
    if (event != RETRY_EVENT_REFUSED) {
        (void)client_fail_connect(watch->client, status, &watch->failure);
    }
    step(watch, event, status);
    if (status == STATUS_OVERLOADED) {
        const struct io *io = watch->client->io;
        watch->retry.wait_until_ns = io->now(io->ctx) + FULL_NS;
    }
}

static void disconnect(struct tenure_watch *watch)
{
    const struct io *io = watch->client->io;
    if (watch->conn >= 0) {
        io->close(io->ctx, watch->conn, watch->process == process_stamp());
        watch->conn = -1;
    }
    watch->asked_ns = 0;
    watch_stream_lost(&watch->stream);
}
