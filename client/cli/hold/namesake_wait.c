/* Errors are left for the command itself to meet and report. It needs no right to the name lock. */
#include "client/cli/hold/namesake_wait.h"

#include <stdlib.h>
#include <string.h>

#include "client/cli/hold/acquire_lock.h"
#include "client/cli/interrupt.h"

#define POLL_MS 100

struct holder {
    uint64_t token; /* 0 if the key is free or cannot be read */
    bool is_namesake;
    bool is_unknown; /* true if the key cannot be read */
};

static void release_lock(void *ctx);
static void shorten_wait(struct options *options, uint64_t spent_ms);
static bool await_namesake(const struct cli *cli, uint64_t began_ns, uint64_t wait_ms);
static struct holder read_holder(const struct cli *cli);

enum exit_code run_after_namesakes(struct cli *cli, enum exit_code (*command)(struct cli *cli))
{
    struct options *options = &cli->options;
    const char *given = getenv("TENURE_OWNER");
    bool is_named = options->owner != nullptr || (given != nullptr && given[0] != '\0');
    if (!is_named || options->wait_ms == 0 || options->arg_count != 1) {
        return command(cli);
    }
    uint64_t began_ns = tenure_now_ns();
    struct holder holder = read_holder(cli);
    if (holder.token == 0 || holder.is_namesake) {
        shorten_wait(options, (tenure_now_ns() - began_ns) / NS_PER_MS);
        return command(cli);
    }
    struct acquire_lock *lock = nullptr;
    int signal_fd = interrupt_defer(release_lock, &lock);
    lock = acquire_lock_create(cli, options->args[0], signal_fd);
    if (lock == nullptr) {
        interrupt_resume();
        complain("INTERNAL: out of memory or file descriptors; check `ulimit -n`", nullptr);
        return EXIT_CODE_INTERNAL;
    }
    bool is_clear = true;
    if (acquire_lock_share(lock, 0) == LOCK_BLOCKED) {
        uint64_t wait_ms = options->has_deadline ? min_u64(options->wait_ms, options->deadline_ms)
                                                 : options->wait_ms;
        (void)acquire_lock_share(lock, wait_ms);
        is_clear = await_namesake(cli, began_ns, wait_ms);
    }
    interrupt_sleep(0);
    shorten_wait(options, (tenure_now_ns() - began_ns) / NS_PER_MS);
    enum exit_code code = EXIT_CODE_REFUSED;
    if (is_clear) {
        code = command(cli);
    } else {
        complain("REFUSED: another process holds the key under the same owner name",
                 options->args[0]);
    }
    (void)fflush(stdout); /* a signal that comes now must not hide a grant */
    interrupt_resume();
    return code;
}

static void release_lock(void *ctx)
{
    struct acquire_lock **lock = ctx;
    acquire_lock_destroy(*lock);
}

static void shorten_wait(struct options *options, uint64_t spent_ms)
{
    options->wait_ms -= min_u64(spent_ms, options->wait_ms);
    if (options->has_deadline && options->deadline_ms > DEADLINE_MS_MIN) {
        options->deadline_ms -= min_u64(spent_ms, options->deadline_ms - DEADLINE_MS_MIN);
    }
}

/* Waits for the end of the lease that the owner has now, if any. Returns false if it outlasts the
 * wait. A later lease may be that of another `claim`, which this one may take over. */
static bool await_namesake(const struct cli *cli, uint64_t began_ns, uint64_t wait_ms)
{
    uint64_t token = 0;
    for (;;) {
        struct holder holder = read_holder(cli);
        token = token == 0 ? holder.token : token;
        if (!holder.is_unknown && (!holder.is_namesake || holder.token != token)) {
            return true;
        }
        if ((tenure_now_ns() - began_ns) / NS_PER_MS >= wait_ms) {
            return false;
        }
        interrupt_sleep(POLL_MS);
    }
}

static struct holder read_holder(const struct cli *cli)
{
    const struct tenure_item item = {.key = cli->options.args[0]};
    const struct tenure_call call = {
        .deadline_ms = cli->options.deadline_ms, .items = &item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    if (tenure_owner(cli->client, &call, &reply, nullptr) != TENURE_ERROR_NONE) {
        return (struct holder){.is_unknown = true};
    }
    const struct tenure_lease *lease = &reply->leases[0];
    struct holder holder = {0};
    if (lease->key != nullptr) {
        holder.token = lease->token;
        holder.is_namesake = strcmp(lease->owner, tenure_client_owner(cli->client)) == 0;
    }
    tenure_reply_free(reply);
    return holder;
}
