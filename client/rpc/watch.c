/* Blocking calls over one stream: watch_stream.h says what has come, a session when to connect, ask
 * and pause. The session knows no deadline, so that a call with a short one goes on where the call
 * before it was. */
#include <stdlib.h>

#include "client/rpc/client.h"
#include "client/rpc/process.h"
#include "client/rpc/reply.h"
#include "client/rpc/retry.h"
#include "client/rpc/watch_stream.h"
#include "fsm/base/alloc.h"
#include "fsm/base/digits.h"

#define RULE_PREFIX "must not be given beside a key"
#define RULE_FROM   "must be what an earlier watch has said as resume"
#define QUIET_NS    (5 * NS_PER_S) /* of a stream, before the node is asked whether it is there */
#define TIMEOUT_NS  (5 * NS_PER_S) /* with its answer: a busy machine may stand still for a second \
                                    */
#define FULL_NS (2 * NS_PER_S)     /* before a node is asked again that has too many streams */

_Static_assert((int)TENURE_CHANGE_GRANTED == (int)CHANGE_KIND_GRANTED &&
                   (int)TENURE_CHANGE_TEARDOWN == (int)CHANGE_KIND_TEARDOWN &&
                   (int)TENURE_CHANGE_RESTORED == (int)CHANGE_KIND_RESTORED,
               "changes have the same numbers inside and outside");

struct tenure_watch {
    struct tenure_client *client;
    char *ns; /* as the next ones NULL where it was not given */
    char *key;
    char *prefix;
    char *owner;
    int cancel_fd;
    struct watch_stream stream;
    struct buf request;
    int conn;             /* -1: none */
    uint64_t process;     /* that opened it */
    uint64_t shown_ns;    /* until when changes were shown, as far as is known; 0: never */
    uint64_t received_ns; /* when the node said something, in an open stream */
    uint64_t asked_ns;    /* since when it has not said whether it is there; 0: it was not asked */
    struct retry retry;
    enum retry_action action;      /* the next one of the session */
    struct tenure_failure failure; /* why nothing can be seen, while that is so */
    struct tenure_change change;
    struct buf names;  /* of the change */
    struct buf resume; /* as a text */
};

static struct slice keep_text(char **out_copy, const char *text);
static bool read_resume(const char *text, struct buf *out_bytes);
static void begin(struct tenure_watch *watch);
static bool take(struct tenure_watch *watch);
static void show(struct tenure_watch *watch, const struct change *change);
static const char *copy_name(struct buf *names, struct slice name);
static bool act(struct tenure_watch *watch, uint64_t deadline_ns);
static bool wait_for_more(struct tenure_watch *watch, uint64_t deadline_ns);
static uint64_t silent_ns(const struct tenure_watch *watch);
static void look_after(struct tenure_watch *watch);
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
    const struct tenure_watch_options *given = options == NULL ? &nothing : options;
    struct violation violation = {0};
    struct buf from;
    buf_init(&from, MESSAGE_LEN_MAX);
    if (given->key != NULL && given->prefix != NULL) {
        violation_set(&violation, "prefix", slice_text(given->prefix), RULE_PREFIX);
    } else if (given->from != NULL && !read_resume(given->from, &from)) {
        violation_set(&violation, "from", slice_text(given->from), RULE_FROM);
    }
    if (violation.field != NULL) {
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
    const char *ns = given->ns != NULL ? given->ns : client->ns;
    const struct proto_request request = {
        .op = {.ns = keep_text(&watch->ns, given->all_namespaces ? NULL : ns),
               .owner = keep_text(&watch->owner, given->owner)},
        .prefix = keep_text(&watch->prefix, given->prefix),
        .from = buf_slice(&from),
    };
    watch_stream_init(&watch->stream, &request, keep_text(&watch->key, given->key));
    buf_deinit(&from);
    (void)failure_set(&watch->failure, STATUS_DEADLINE, (struct slice){0}, NULL);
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
    *out_change = NULL;
    struct tenure_failure failure = {.error = TENURE_ERROR_NONE};
    do {
        if (take(watch)) {
            *out_change = &watch->change;
        }
    } while (*out_change == NULL && act(watch, deadline_ns));
    if (watch->action == RETRY_ACTION_FINISH) {
        failure = watch->failure;
        begin(watch);
    } else if (!watch->stream.open &&
               io->now(io->ctx) >= max_u64(deadline_ns, watch->shown_ns + ms_to_ns(length_ms))) {
        failure = watch->failure;
    }
    if (out_failure != NULL) {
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
    return bytes.len > 0 ? (const char *)watch->resume.base : NULL;
}

void tenure_watch_destroy(struct tenure_watch *watch)
{
    if (watch == NULL) {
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

/* Absent where there is no text. */
static struct slice keep_text(char **out_copy, const char *text)
{
    if (text == NULL) {
        return (struct slice){0};
    }
    *out_copy = strdup(text);
    CHECK(*out_copy != NULL);
    return slice_text(*out_copy);
}

/* Two hexadecimal digits a byte. */
static bool read_resume(const char *text, struct buf *out_bytes)
{
    static const char digits[] = "0123456789abcdef";
    size_t len = strlen(text);
    if (len == 0 || len % 2 != 0 || strspn(text, digits) != len) {
        return false;
    }
    for (size_t i = 0; i < len; i += 2) {
        size_t high = (size_t)(strchr(digits, text[i]) - digits);
        size_t low = (size_t)(strchr(digits, text[i + 1]) - digits);
        buf_append_u8(out_bytes, (uint8_t)(high << 4 | low));
    }
    return !buf_overflown(out_bytes);
}

/* --- what is seen ----------------------------------------------------------------------------- */

/* True: there is another change. */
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
        fail(watch, RETRY_EVENT_REFUSED, stream->reply.status);
        return false;
    case WATCH_STREAM_STEP_BROKEN:
        fail(watch, RETRY_EVENT_LOST, STATUS_NOT_CONNECTED);
        return false;
    }
    CHECK(false);
    return false;
}

static void show(struct tenure_watch *watch, const struct change *change)
{
    struct buf *names = &watch->names;
    buf_clear(names);
    CHECK(buf_reserve(names, change->ns.len + change->key.len + change->owner.len +
                                 change->previous_owner.len + 4) != NULL);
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

/* There is room. */
static const char *copy_name(struct buf *names, struct slice name)
{
    if (name.base == NULL) {
        return NULL;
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

/* False: nothing more is to be done in this call. */
static bool act(struct tenure_watch *watch, uint64_t deadline_ns)
{
    const struct io *io = watch->client->io;
    enum status st = STATUS_OK;
    switch (watch->action) {
    case RETRY_ACTION_CONNECT:
        st = io->connect(io->ctx, watch->client->socket, &watch->conn);
        if (st != STATUS_OK) {
            watch->conn = -1;
            fail(watch, RETRY_EVENT_CONNECT_FAILED, st);
            return true;
        }
        watch->process = process_stamp();
        step(watch, RETRY_EVENT_CONNECTED, st);
        return true;
    case RETRY_ACTION_SEND:
        watch_stream_ask(&watch->stream, &watch->request);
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

/* For something on the connection, or for the end of a pause, when there is none. */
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
        look_after(watch);
    } else if (io->receive(io->ctx, watch->conn, &watch->stream.in, 0) == STATUS_NOT_CONNECTED) {
        (void)failure_set(&watch->failure, STATUS_NOT_CONNECTED, slice_text(watch->client->socket),
                          NULL);
        fail(watch, RETRY_EVENT_LOST, STATUS_NOT_CONNECTED);
    } else {
        watch->received_ns = io->now(io->ctx);
        watch->asked_ns = 0;
    }
    return true;
}

/* When to look after a node that goes on saying nothing. */
static uint64_t silent_ns(const struct tenure_watch *watch)
{
    if (!watch->stream.open) {
        return UINT64_MAX; /* nobody takes that for a stream */
    }
    return watch->asked_ns != 0 ? watch->asked_ns + TIMEOUT_NS : watch->received_ns + QUIET_NS;
}

/* Where nothing happens and where the node is stopped or hangs, the stream looks the same. So it is
 * asked whether it is there, and if it does not say so nothing was shown since it spoke last. */
static void look_after(struct tenure_watch *watch)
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

/* The connection is of no use, or there is none. After a stream that was open the pauses are short
 * again. */
static void fail(struct tenure_watch *watch, enum retry_event event, enum status status)
{
    if (event != RETRY_EVENT_REFUSED) {
        (void)client_fail_connect(watch->client, status, &watch->failure);
    }
    if (watch->stream.open) {
        begin(watch);
    }
    disconnect(watch);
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
