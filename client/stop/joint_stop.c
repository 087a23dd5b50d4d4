/* The lease's key is the client's owner name, which is unique to this node. */
#include "client/stop/joint_stop.h"

#include <poll.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "client/rpc/base/sleeper.h"
#include "client/tenure_admin.h"
#include "fsm/base/status.h"
#include "fsm/base/units.h"
#include "fsm/codec/types.h"

#define NAMESPACE "tenure.run"
/* A voter stays at least this long after its shutdown began, because the signals of a joint stop do
 * not arrive at the same instant. */
#define STAY_NS_MIN NS_PER_S
/* The same from the start of a node that was restarted during the shutdown. The other nodes may be
 * restarting too, and their shutdowns are announced only once they have a leader again. */
#define RESTART_STAY_NS (5 * NS_PER_S)
/* A voter stops waiting when it has seen no quorum for this long, which outlasts an election. */
#define NO_QUORUM_NS (5 * NS_PER_S)
/* The TTL is short, so that a process that is killed during its shutdown delays nobody for long. */
#define TTL_MS   5000u
#define RENEW_NS NS_PER_S
#define RETRY_NS (100 * NS_PER_MS)
#define CALL_MS  1000u
/* How long a write may take in a cluster with slow disks. */
#define WRITE_MS_MAX 4000u
/* How many announcements a voter reads. It must exceed the number that the voter ignores. */
#define LIST_LIMIT 100u

/* The `reason` in the status of a node that has received a stop signal. */
#define REASON_STOPPING "this node is shutting down"

/* What the node's status says about its stay. */
enum node_state {
    NODE_STATE_NOT_NEEDED, /* no other member depends on its vote */
    NODE_STATE_RESTARTING, /* it is stopping, is down, or has just started */
    NODE_STATE_NO_QUORUM,
    NODE_STATE_WRITABLE,
};

static void end_announcer(struct joint_stop *stop);

static uint64_t ms_until(uint64_t end_ns)
{
    return sub_or_zero_u64(end_ns, tenure_now_ns()) / NS_PER_MS;
}

static void notify(const struct joint_stop *stop, const char *what, const char *detail)
{
    if (stop->on_notice != nullptr) {
        stop->on_notice(what, detail);
    }
}

/* Returns a field of the node's status. An absent field has the number 0 and an empty text. */
static struct tenure_field status_field(const struct tenure_reply *status, const char *name)
{
    struct tenure_field field = {0};
    for (size_t i = 0; i < status->field_count; i++) {
        if (strcmp(status->fields[i].name, name) == 0) {
            field = status->fields[i];
        }
    }
    field.text = field.text == nullptr ? "" : field.text;
    return field;
}

void joint_stop_begin(struct joint_stop *stop)
{
    if (!joint_stop_is_active(stop)) {
        end_announcer(stop);
        stop->begin_ns = tenure_now_ns();
    }
}

bool joint_stop_is_active(const struct joint_stop *stop)
{
    return stop->begin_ns != 0 && tenure_now_ns() - stop->begin_ns < stop->limit_ns;
}

/* Claims or extends the lease. Returns the time of the next claim. */
static uint64_t claim(struct joint_stop *stop)
{
    const struct tenure_item item = {.key = tenure_client_owner(stop->client)};
    const struct tenure_call call = {.ns = NAMESPACE,
                                     .ttl_ms = TTL_MS,
                                     .deadline_ms = WRITE_MS_MAX,
                                     .cancel_fd = stop->end_fd,
                                     .items = &item,
                                     .item_count = 1};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    uint64_t began_ns = tenure_now_ns();
    enum tenure_error error = tenure_claim(stop->client, &call, &reply, &failure);
    bool granted = error == TENURE_ERROR_NONE && reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED;
    tenure_reply_free(reply);
    stop->refused = error == TENURE_ERROR_DENIED;
    if (stop->refused) {
        notify(stop, "the voters will not wait for this shutdown", failure.message);
    }
    return granted ? began_ns + RENEW_NS : tenure_now_ns() + RETRY_NS;
}

/* The announcer's thread. The node undoes a claim that is cancelled or times out, so the claims
 * cannot run in the main thread, whose calls give way to every signal. */
static void *announce(void *ctx)
{
    struct joint_stop *stop = ctx;
    struct pollfd end = {.fd = stop->end_fd, .events = POLLIN};
    while (!stop->refused && joint_stop_is_active(stop) &&
           poll(&end, 1, (int)ms_until(claim(stop))) <= 0) {
    }
    return nullptr;
}

static void start_announcer(struct joint_stop *stop)
{
    stop->end_fd = eventfd(0, EFD_CLOEXEC);
    if (stop->end_fd >= 0) {
        stop->is_announcing = sleeper_thread(&stop->announcer, announce, stop);
        if (!stop->is_announcing) {
            (void)close(stop->end_fd);
        }
    }
}

static void end_announcer(struct joint_stop *stop)
{
    if (stop->is_announcing) {
        (void)eventfd_write(stop->end_fd, 1);
        (void)pthread_join(stop->announcer, nullptr);
        (void)close(stop->end_fd);
        stop->is_announcing = false;
    }
}

uint64_t joint_stop_announce(struct joint_stop *stop)
{
    if (!joint_stop_is_active(stop)) {
        end_announcer(stop);
        return UINT64_MAX;
    }
    if (!stop->is_announcing) {
        start_announcer(stop);
    }
    return stop->is_announcing ? stop->begin_ns + stop->limit_ns : tenure_now_ns() + RETRY_NS;
}

void joint_stop_pause(struct joint_stop *stop)
{
    end_announcer(stop);
    stop->was_paused = true;
    stop->begin_ns = 0;
}

void joint_stop_withdraw(struct joint_stop *stop)
{
    bool was_announcing = stop->is_announcing || stop->was_paused;
    end_announcer(stop);
    stop->quorum_ns = tenure_now_ns();
    stop->barrier_ms = CALL_MS;
    if (was_announcing && !stop->refused) {
        const struct tenure_call call = {.ns = NAMESPACE, .deadline_ms = CALL_MS};
        struct tenure_reply *reply = nullptr;
        (void)tenure_release_all(stop->client, &call, &reply, nullptr);
        tenure_reply_free(reply);
    }
}

/* Only an embedded node ends like this. */
static bool has_ended_for_good(const struct tenure_failure *failure)
{
    return strcmp(failure->status, status_name(STATUS_NODE_ENDED)) == 0 ||
           strcmp(failure->status, status_name(STATUS_NODE_FAILED)) == 0;
}

/* Asks the node for its state, and notes whether it sees a quorum. A restart counts as a quorum, so
 * that the node has the whole NO_QUORUM_NS to find one afterwards. */
static enum node_state probe_node(struct joint_stop *stop)
{
    const struct tenure_call call = {.deadline_ms = CALL_MS, .cancel_fd = stop->cancel_fd};
    struct tenure_reply *status = nullptr;
    struct tenure_failure failure;
    if (tenure_status(stop->client, &call, &status, &failure) != TENURE_ERROR_NONE) {
        return has_ended_for_good(&failure) ? NODE_STATE_NOT_NEEDED : NODE_STATE_RESTARTING;
    }
    uint64_t now_ns = tenure_now_ns();
    uint64_t start_ns = now_ns - status_field(status, "uptime_ms").number * NS_PER_MS;
    bool is_stopping = strcmp(status_field(status, "reason").text, REASON_STOPPING) == 0;
    bool is_restarted =
        stop->may_restart && start_ns > stop->begin_ns && now_ns - start_ns < RESTART_STAY_NS;
    bool writes = status_field(status, "write").number != 0;
    if (writes || is_stopping || is_restarted) {
        stop->quorum_ns = now_ns;
    }
    bool is_alone =
        status_field(status, "voters").number == 1 && status_field(status, "members").number == 1;
    bool votes = strcmp(status_field(status, "role").text, "voter") == 0;
    tenure_reply_free(status);
    if (is_alone || !votes) {
        return NODE_STATE_NOT_NEEDED;
    }
    return is_stopping || is_restarted ? NODE_STATE_RESTARTING
           : writes                    ? NODE_STATE_WRITABLE
                                       : NODE_STATE_NO_QUORUM;
}

/* Makes a write that changes nothing, and notes its index. The announcements that other nodes have
 * sent by now precede it in the log, however slow the disks are. Returns false to be called again.
 */
static bool pass_barrier(struct joint_stop *stop)
{
    uint64_t left_ms = max_u64(ms_until(stop->begin_ns + stop->limit_ns), DEADLINE_MS_MIN);
    uint64_t deadline_ms = left_ms < stop->barrier_ms ? left_ms : stop->barrier_ms;
    const struct tenure_call call = {
        .ns = NAMESPACE, .deadline_ms = deadline_ms, .cancel_fd = stop->cancel_fd};
    struct tenure_reply *reply = nullptr;
    enum tenure_error error = tenure_release_all(stop->client, &call, &reply, nullptr);
    /* The first try is short, since the other voters may leave during it and take the quorum. */
    stop->barrier_ms = WRITE_MS_MAX;
    stop->index = error == TENURE_ERROR_NONE ? reply->index : 0;
    stop->past_barrier = error != TENURE_ERROR_UNAVAILABLE && error != TENURE_ERROR_UNKNOWN;
    tenure_reply_free(reply);
    return stop->past_barrier;
}

static bool is_of_another(const struct joint_stop *stop, const char *key)
{
    const char *prefix = stop->ignored_prefix;
    return strcmp(key, tenure_client_owner(stop->client)) != 0 &&
           (prefix == nullptr || strncmp(key, prefix, strlen(prefix)) != 0);
}

/* Returns false if the node knows of no other shutdown. It reads the node's own table, because the
 * last voter to look has no quorum left. With a quorum, that table must include the barrier. */
static bool others_may_be_stopping(struct joint_stop *stop, bool has_quorum)
{
    const struct tenure_call call = {.ns = NAMESPACE,
                                     .stale = true,
                                     .limit = LIST_LIMIT,
                                     .deadline_ms = CALL_MS,
                                     .cancel_fd = stop->cancel_fd};
    struct tenure_reply *reply = nullptr;
    if (tenure_list(stop->client, &call, &reply, nullptr) != TENURE_ERROR_NONE) {
        return true;
    }
    bool found = false;
    for (size_t i = 0; i < reply->lease_count; i++) {
        found = found || is_of_another(stop, reply->leases[i].key);
    }
    bool lags = has_quorum && reply->index < stop->index;
    tenure_reply_free(reply);
    if (found && !stop->reported) {
        stop->reported = true;
        notify(stop, "the node stays while the commands of other nodes shut down", nullptr);
    }
    return found || lags;
}

bool joint_stop_needs_node(struct joint_stop *stop)
{
    enum node_state state = joint_stop_is_active(stop) ? probe_node(stop) : NODE_STATE_NOT_NEEDED;
    if (state == NODE_STATE_NOT_NEEDED || tenure_now_ns() - stop->quorum_ns >= NO_QUORUM_NS) {
        return false;
    }
    if (state == NODE_STATE_RESTARTING || tenure_now_ns() - stop->begin_ns < STAY_NS_MIN) {
        return true;
    }
    bool has_quorum = state == NODE_STATE_WRITABLE;
    return (has_quorum && !stop->past_barrier && !pass_barrier(stop)) ||
           others_may_be_stopping(stop, has_quorum);
}
