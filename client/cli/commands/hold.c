/* hold, teardown: acquire a key, run a command while it is held, then release it.
 *
 * Standard output belongs to the command, so all messages go to standard error. */
#include "client/cli/cli.h"

#include <limits.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/signalfd.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#include "client/cli/acquire_lock.h"
#include "client/cli/run_child.h"
#include "client/cli/wait_notice.h"

/* The shortest pause between attempts to acquire the key, even if the holder's lease is about to
 * expire. */
#define ASK_MS_MIN 10u
#define ASK_MS_MAX 100u
/* A repeated claim's timeout is cut to what is left of --wait, but not below this, so that the node
 * can still answer. */
#define ANSWER_MS_MIN 1000u
/* The longest that one claim waits at the node for the key. The call's timeout is 5 s longer. */
#define WAIT_MS_MAX 55000u
#define END_MS_MIN  100u

/* The key that this command acquires and holds: through a keeper, or as a teardown marker. */
struct held {
    struct cli *cli;
    struct tenure_item item;
    uint64_t ttl_ms;
    uint64_t token;
    bool destroys;
    /* True once an outcome was printed. Later refusals because the key is held or being torn down
     * are then not printed. */
    bool reported;
    /* True if the next claim may wait in the node's queue for the key, which it does only after a
     * refusal. */
    bool queues;
    /* True if an earlier attempt may have left this process a lease on the key, as when its reply
     * was lost. */
    bool unsettled;
    /* An eventfd that the keeper's callback signals when the lease is lost. */
    int news_fd;
    /* A signalfd that is readable while a signal that ends the wait for the key is pending. */
    int signal_fd;
    struct tenure_keeper *keeper;
    /* The teardown marker that `tenure teardown` holds; NULL until it is granted. */
    struct tenure_teardown *teardown;
    /* Keeps `hold` processes with the same owner name from claiming the key at the same time. NULL
     * unless other processes may share the name. */
    struct acquire_lock *lock;
    sigset_t signals; /* the signals that end the wait for the key */
};

/* The result of one attempt to acquire the key. */
struct answer {
    enum exit_code code;
    bool busy; /* true if the key or the node is unavailable now, so a later attempt may succeed */
    uint64_t holder_ms_left;
    struct tenure_failure failure; /* why the call failed, if it got no outcome */
};

static enum exit_code run(struct cli *cli, bool destroys);
static void end_by_interrupt(void);
static enum exit_code check(const struct cli *cli);
static bool start(struct held *held, bool named);
static void on_event(void *ctx, const struct tenure_event *event);
static bool obtain(struct held *held, enum exit_code *out_code);
static uint64_t wait_end_ns(const struct held *held);
static uint64_t ask_again_ns(const struct answer *answer, uint64_t asked_ns);
static int wait_for_signal(const struct held *held, uint64_t until_ns);
static struct answer ask(struct held *held, bool again, uint64_t end_ns);
static struct answer claim_under_lock(struct held *held, uint64_t deadline_ms);
static struct answer look_up_holder(struct held *held, uint64_t deadline_ms);
static struct answer claim(struct held *held, uint64_t wait_ms, uint64_t deadline_ms);
static struct answer read_failure(struct held *held, const struct tenure_failure *failure);
static struct answer read_answer(struct held *held, const struct tenure_outcome *outcome);
static struct answer give_back(struct held *held);
static enum exit_code run_under(struct held *held);
static bool export_lease(const struct held *held);
static bool export_socket(const char *path);
static uint64_t until_ns(void *ctx);
static bool let_go(struct held *held);

enum exit_code command_hold(struct cli *cli)
{
    return run(cli, false);
}

enum exit_code command_teardown(struct cli *cli)
{
    return run(cli, true);
}

static enum exit_code run(struct cli *cli, bool destroys)
{
    const struct options *options = &cli->options;
    const char *given = getenv("TENURE_OWNER");
    enum exit_code code = check(cli);
    if (code != EXIT_CODE_DONE) {
        return code;
    }
    struct held *held = calloc(1, sizeof *held); /* on the heap: a keeper thread may outlive us */
    if (held == NULL) {
        complain("INTERNAL: out of memory", NULL);
        return EXIT_CODE_INTERNAL;
    }
    *held = (struct held){
        .cli = cli,
        .item = {.key = options->args[0],
                 .meta = options->meta,
                 .meta_len = options->meta == NULL ? 0 : strlen(options->meta),
                 .identity = options->identity,
                 .identity_len = options->identity == NULL ? 0 : strlen(options->identity)},
        .ttl_ms = options->has_ttl ? options->ttl_ms : TTL_MS_DEFAULT,
        .destroys = destroys,
        .news_fd = -1,
    };
    if (!start(held, options->owner != NULL || (given != NULL && given[0] != '\0'))) {
        complain("INTERNAL: out of threads or file descriptors; check `ulimit -u -n`", NULL);
        return EXIT_CODE_INTERNAL;
    }
    bool obtained = obtain(held, &code);
    acquire_lock_destroy(held->lock);
    held->lock = NULL;
    if (obtained) {
        code = run_under(held);
    }
    if (let_go(held)) {
        free(held);
    }
    if (cli->own_code == CODE_SIGNALLED + SIGINT) {
        end_by_interrupt();
    }
    return code;
}

/* Unblocks SIGINT, so that a pending one kills this process. After ^C, a shell continues its script
 * unless the program that it waited for died of that signal. */
static void end_by_interrupt(void)
{
    sigset_t interrupt;
    (void)sigemptyset(&interrupt);
    (void)sigaddset(&interrupt, SIGINT);
    (void)sigprocmask(SIG_UNBLOCK, &interrupt, NULL);
}

static enum exit_code check(const struct cli *cli)
{
    const struct options *options = &cli->options;
    size_t words = 0;
    while (options->behind != NULL && options->behind[words] != NULL) {
        words++;
    }
    if (words == 0 || options->arg_count != words + 1) {
        return usage_error(cli, "expected one key, then -- and a command", NULL);
    }
    return options->json
               ? usage_error(cli, "--json is not possible: standard output belongs to CMD", NULL)
               : EXIT_CODE_DONE;
}

static bool start(struct held *held, bool named)
{
    const struct tenure_keeper_options options = {.on_event = on_event, .ctx = held};
    ending_signals(&held->signals);
    block_passed_signals();
    held->signal_fd = signalfd(-1, &held->signals, SFD_CLOEXEC);
    if (held->signal_fd < 0 || held->destroys) {
        return held->signal_fd >= 0;
    }
    if (named) {
        held->lock = acquire_lock_create(&held->cli->options, held->item.key, held->signal_fd);
        if (held->lock == NULL) {
            return false;
        }
    }
    held->news_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    return held->news_fd >= 0 && tenure_keeper_create(held->cli->client, &options, &held->keeper,
                                                      NULL) == TENURE_ERROR_NONE;
}

/* Runs on the keeper's thread, and wakes the main thread when the lease is lost. */
static void on_event(void *ctx, const struct tenure_event *event)
{
    const struct held *held = ctx;
    if (event->kind == TENURE_EVENT_LOST) {
        (void)eventfd_write(held->news_fd, 1);
    }
}

/* --- getting the key -------------------------------------------------------------------------- */

/* Tries to acquire the key until the wait is over. Returns true if it was granted. Returns false,
 * with the exit code in *out_code, if it was not or a signal ended the wait. */
static bool obtain(struct held *held, enum exit_code *out_code)
{
    uint64_t end_ns = wait_end_ns(held);
    bool failed_before = false;
    for (bool again = false;; again = true) {
        uint64_t asked_ns = tenure_now_ns();
        struct answer answer = ask(held, again, end_ns);
        bool failed = answer.failure.error != TENURE_ERROR_NONE;
        /* Without --wait a node that was never there is an error, not a reason to wait for ever. */
        bool gives_up = failed && !again && !held->cli->options.has_wait;
        bool last = !answer.busy || gives_up || tenure_now_ns() >= end_ns;
        if (!last && (!again || failed != failed_before)) {
            wait_notice_print(failed ? "the cluster to answer; Ctrl-C gives up"
                                     : "the key to become free; Ctrl-C gives up");
        }
        failed_before = failed;
        bool queued = held->queues;
        held->queues = !failed && held->lock == NULL;
        bool at_once = last || (held->queues && !queued);
        uint64_t again_ns = at_once ? 0 : ask_again_ns(&answer, asked_ns);
        int signal_number = wait_for_signal(held, again_ns < end_ns ? again_ns : end_ns);
        if (signal_number > 0) {
            (void)raise(signal_number); /* it is blocked, and pending for end_by_interrupt */
            held->cli->own_code = CODE_SIGNALLED + signal_number;
            *out_code = EXIT_CODE_DONE;
            return false;
        }
        if (last) {
            if (failed) {
                (void)report_failure(held->cli, &answer.failure);
            }
            *out_code = answer.code;
            return answer.code == EXIT_CODE_DONE;
        }
    }
}

/* Returns when the wait for the key ends. Without --wait, `hold` waits forever and `teardown` not
 * at all, since a sandbox that is in use is likely to stay so. */
static uint64_t wait_end_ns(const struct held *held)
{
    const struct options *options = &held->cli->options;
    uint64_t now_ns = tenure_now_ns();
    if (!options->has_wait) {
        return held->destroys ? now_ns : UINT64_MAX;
    }
    bool fits = options->wait_ms < (UINT64_MAX - now_ns) / NS_PER_MS;
    return fits ? now_ns + options->wait_ms * NS_PER_MS : UINT64_MAX;
}

/* Returns when to try again after the attempt made at `asked_ns`: when the holder's lease expires,
 * but within 10 to 100 ms of that attempt, since the holder may release it early. If the attempt
 * waited at the node, the result is already in the past. */
static uint64_t ask_again_ns(const struct answer *answer, uint64_t asked_ns)
{
    uint64_t ms = answer->holder_ms_left < ASK_MS_MAX ? answer->holder_ms_left : ASK_MS_MAX;
    return asked_ns + (ms > ASK_MS_MIN ? ms : ASK_MS_MIN) * NS_PER_MS;
}

/* Waits until `until_ns` for a signal that ends the wait. Returns its number, or 0 or less if none
 * came. */
static int wait_for_signal(const struct held *held, uint64_t until_ns)
{
    uint64_t now_ns = tenure_now_ns();
    uint64_t length_ns = until_ns > now_ns ? until_ns - now_ns : 0;
    const struct timespec length = {.tv_sec = (time_t)(length_ns / NS_PER_S),
                                    .tv_nsec = (long)(length_ns % NS_PER_S)};
    return sigtimedwait(&held->signals, NULL, &length);
}

/* Makes one attempt to acquire the key. After an earlier refusal, the claim waits in the node's
 * queue for the key, until `end_ns` and for at most WAIT_MS_MAX. If other processes may share the
 * owner name, it never waits there, because the node would grant the key to every waiter with that
 * name. */
static struct answer ask(struct held *held, bool again, uint64_t end_ns)
{
    uint64_t left_ms = ms_until(end_ns) + 1;
    if (held->queues) {
        uint64_t wait_ms = left_ms < WAIT_MS_MAX ? left_ms : WAIT_MS_MAX;
        return claim(held, wait_ms, deadline_for_wait_ms(wait_ms));
    }
    uint64_t deadline_ms = deadline_of_command_ms(&held->cli->options);
    uint64_t limit_ms = left_ms > ANSWER_MS_MIN ? left_ms : ANSWER_MS_MIN;
    deadline_ms = again && limit_ms < deadline_ms ? limit_ms : deadline_ms;
    if (held->lock == NULL) {
        return claim(held, 0, deadline_ms);
    }
    struct answer answer = look_up_holder(held, deadline_ms); /* waiters need not write */
    return answer.code == EXIT_CODE_DONE ? claim_under_lock(held, deadline_ms) : answer;
}

/* Reads the key and claims it if it is free, both under a short lock (acquire_lock.h), so that no
 * other `tenure hold` can acquire it in between. The read is needed because a claim would take the
 * key from a process with the same owner name. */
static struct answer claim_under_lock(struct held *held, uint64_t deadline_ms)
{
    static const struct tenure_failure late = {
        .error = TENURE_ERROR_UNAVAILABLE,
        .status = "DEADLINE",
        .message = "the deadline passed before the key could be claimed"};
    struct tenure_failure failure;
    if (!acquire_lock_take(held->lock, &failure)) {
        return read_failure(held, &failure);
    }
    struct answer answer = look_up_holder(held, deadline_ms);
    if (answer.code == EXIT_CODE_DONE) {
        uint64_t left_ms = acquire_lock_left_ms(held->lock);
        answer = left_ms == 0 ? read_failure(held, &late)
                              : claim(held, 0, left_ms < deadline_ms ? left_ms : deadline_ms);
    }
    if (answer.code != EXIT_CODE_UNKNOWN) { /* else the claim may still be on its way */
        acquire_lock_release(held->lock);
    }
    return answer;
}

/* Reads the key's lease without claiming it. The result's `code` is EXIT_CODE_DONE if the key is
 * free. If it is held, the result is the refusal that another owner's claim would get. */
static struct answer look_up_holder(struct held *held, uint64_t deadline_ms)
{
    const struct tenure_item item = {.key = held->item.key}; /* a read takes no metadata */
    const struct tenure_call call = {
        .deadline_ms = deadline_ms, .cancel_fd = held->signal_fd, .items = &item, .item_count = 1};
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (tenure_owner(held->cli->client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        return read_failure(held, &failure);
    }
    const struct tenure_lease *lease = &reply->leases[0];
    const struct tenure_outcome refusal = {.key = held->item.key,
                                           .kind = TENURE_OUTCOME_HELD,
                                           .holder = {.owner = lease->owner,
                                                      .state = lease->state,
                                                      .token = lease->token,
                                                      .ms_left = lease->ms_left}};
    struct answer answer = {.code = EXIT_CODE_DONE};
    if (lease->key != NULL) {
        answer = read_answer(held, &refusal);
    }
    tenure_reply_free(reply);
    return answer;
}

static struct answer claim(struct held *held, uint64_t wait_ms, uint64_t deadline_ms)
{
    const struct tenure_call call = {.ttl_ms = held->ttl_ms,
                                     .wait_ms = wait_ms,
                                     .deadline_ms = deadline_ms,
                                     .cancel_fd = held->signal_fd,
                                     .items = &held->item,
                                     .item_count = 1};
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    enum tenure_error error =
        held->destroys
            ? tenure_teardown_begin(held->cli->client, &call, &held->teardown, &reply, &failure)
            : tenure_keeper_claim(held->keeper, &call, &reply, &failure);
    if (error != TENURE_ERROR_NONE) {
        return read_failure(held, &failure);
    }
    struct answer answer = read_answer(held, &reply->outcomes[0]);
    tenure_reply_free(reply);
    return answer.code == EXIT_CODE_DONE && until_ns(held) == 0 ? give_back(held) : answer;
}

/* Converts a failed call into the result of an attempt. After UNAVAILABLE or UNKNOWN another
 * attempt may succeed. After UNKNOWN the key may have been granted, so the next attempt accepts an
 * existing lease of this owner as its own, unless other processes may share the owner name. */
static struct answer read_failure(struct held *held, const struct tenure_failure *failure)
{
    bool unknown = failure->error == TENURE_ERROR_UNKNOWN;
    held->unsettled = held->unsettled || (unknown && held->lock == NULL);
    return (struct answer){.code = exit_code_of(failure->error),
                           .busy = unknown || failure->error == TENURE_ERROR_UNAVAILABLE,
                           .holder_ms_left = ASK_MS_MAX,
                           .failure = *failure};
}

/* Converts the node's outcome into the result of an attempt, and prints it. If the key is held or
 * being torn down, only the first such refusal is printed. */
static struct answer read_answer(struct held *held, const struct tenure_outcome *outcome)
{
    struct answer answer = {
        .code = exit_code_of_outcome(outcome->kind),
        .busy = outcome->kind == TENURE_OUTCOME_HELD || outcome->kind == TENURE_OUTCOME_TEARDOWN,
        .holder_ms_left = outcome->holder.ms_left,
    };
    if (!answer.busy || !held->reported) {
        held->reported = true;
        fputs("tenure: ", stderr);
        print_outcome(stderr, held->cli, outcome);
    }
    if (outcome->held_before && !held->unsettled && !held->destroys) {
        /* A process that takes no lock acquired the key between the read and the claim. It stops
         * when it learns of our claim, at the latest when its lease ends. The command must not
         * start before that, so our lease is left to expire. */
        complain("REFUSED: another process holds the key under the same owner name", outcome->key);
        tenure_keeper_destroy(held->keeper);
        held->keeper = NULL;
        answer.code = EXIT_CODE_REFUSED;
    }
    held->token = outcome->token;
    return answer;
}

/* Releases a grant that expired before its reply was read, as after ^Z during the wait. Otherwise
 * the next attempt could mistake what is left of it for another process's lease. */
static struct answer give_back(struct held *held)
{
    const struct tenure_item item = {
        .key = held->item.key, .has_if_token = true, .if_token = held->token};
    const struct tenure_call call = {.cancel_fd = held->signal_fd, .items = &item, .item_count = 1};
    struct tenure_reply *reply = NULL;
    complain("LOST: the lease expired before the grant arrived; use a longer --ttl",
             held->item.key);
    if (held->destroys) {
        (void)tenure_teardown_end(held->teardown, END_MS_MIN, NULL);
        held->teardown = NULL;
    } else if (tenure_keeper_release(held->keeper, &call, &reply, NULL) == TENURE_ERROR_NONE) {
        tenure_reply_free(reply);
    }
    held->unsettled = held->lock == NULL;
    return (struct answer){.code = EXIT_CODE_LOST, .busy = true};
}

/* --- having it -------------------------------------------------------------------------------- */

static enum exit_code run_under(struct held *held)
{
    struct cli *cli = held->cli;
    bool nested = getenv("TENURE_TOKEN") != NULL;
    struct watched_lease lease;
    watched_lease_init(&lease, cli, held->token, held->destroys);
    if (!export_lease(held)) {
        complain("INTERNAL: out of memory", NULL);
        return EXIT_CODE_INTERNAL;
    }
    const struct run_plan plan = {
        .argv = cli->options.behind,
        .ttl_ms = held->ttl_ms,
        .until_ns = until_ns,
        .ctx = held,
        .news_fd = held->news_fd,
        .nested = nested,
        .lease = &lease,
    };
    enum exit_code code = run_child(&plan, &cli->own_code);
    if (code == EXIT_CODE_LOST) {
        complain("LOST: the lease ended, so the command was stopped", held->item.key);
    }
    return code;
}

/* Sets the environment variables through which a `tenure` inside the command refers to the same
 * lease and node. Returns false on failure. */
static bool export_lease(const struct held *held)
{
    const struct options *options = &held->cli->options;
    char token[24];
    (void)snprintf(token, sizeof token, "%llu", (unsigned long long)held->token);
    return setenv("TENURE_KEY", held->item.key, 1) == 0 && setenv("TENURE_TOKEN", token, 1) == 0 &&
           setenv("TENURE_OWNER", tenure_client_owner(held->cli->client), 1) == 0 &&
           (options->ns == NULL || setenv("TENURE_NAMESPACE", options->ns, 1) == 0) &&
           (options->socket == NULL || export_socket(options->socket));
}

/* Sets TENURE_SOCKET. The command may change its directory, so the path is made absolute if that
 * still fits a socket address. */
static bool export_socket(const char *path)
{
    char directory[PATH_MAX];
    struct sockaddr_un address;
    bool joins = path[0] != '/' && getcwd(directory, sizeof directory) != NULL &&
                 (size_t)snprintf(address.sun_path, sizeof address.sun_path, "%s/%s", directory,
                                  path) < sizeof address.sun_path;
    return setenv("TENURE_SOCKET", joins ? address.sun_path : path, 1) == 0;
}

static uint64_t until_ns(void *ctx)
{
    const struct held *held = ctx;
    return held->destroys ? tenure_teardown_until_ns(held->teardown)
                          : tenure_keeper_until_ns(held->keeper, NULL, held->item.key);
}

/* Releases the lease or marker, trying no longer than it would last anyway. Returns false if a call
 * still hangs; its client and thread are then left to the imminent exit of the process. */
static bool let_go(struct held *held)
{
    struct tenure_client **client = &held->cli->client;
    bool there = held->keeper != NULL || held->teardown != NULL;
    uint64_t end_ns = there ? until_ns(held) : 0;
    uint64_t now_ns = tenure_now_ns();
    uint64_t left_ms = end_ns > now_ns ? (end_ns - now_ns) / NS_PER_MS : 0;
    uint64_t ms = left_ms < TENURE_DEADLINE_MS_DEFAULT ? left_ms : TENURE_DEADLINE_MS_DEFAULT;
    const struct tenure_shutdown how = {.deadline_ms = ms > END_MS_MIN ? ms : END_MS_MIN};
    bool left = false;
    if (held->keeper != NULL) {
        left = tenure_client_shutdown(client, &held->keeper, &how) > 0;
        there = held->keeper != NULL;
    } else if (held->teardown != NULL && end_ns != 0) {
        left = tenure_teardown_end(held->teardown, how.deadline_ms, NULL) != TENURE_ERROR_NONE;
        there = false;
    }
    if (left) {
        complain("could not release the key; it stays held until its TTL runs out", held->item.key);
    }
    if (there) {
        *client = NULL;
    }
    return !there;
}
