/* Only a change that the holder cannot undo counts as a loss. The keeper of a `hold` re-establishes
 * an expired or purged lease under a new token, but never a teardown marker or a lease
 * with permits. A release is left for the holder to notice, since the command may release the key
 * itself as its last step. Any later grant of the key is a loss. */
#include "client/cli/hold/loss_watch.h"

#include <poll.h>
#include <signal.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <unistd.h>

#define RETRY_MS 250 /* pause before retrying a watch or a read that failed */

static void watch_lease(const struct watched_lease *lease);
static void send_report(enum loss_report report);
static bool change_is_loss(const struct watched_lease *lease, const struct tenure_change *change);
static bool table_shows_loss(const struct watched_lease *lease, struct tenure_client *client);

void watched_lease_init(struct watched_lease *lease, const struct cli *cli, const char *key,
                        uint64_t token, bool is_final)
{
    const struct options *options = &cli->options;
    *lease = (struct watched_lease){.token = token, .is_final = is_final};
    (void)snprintf(lease->socket, sizeof lease->socket, "%s",
                   options->socket != nullptr ? options->socket : TENURE_SOCKET_DEFAULT);
    (void)snprintf(lease->ns, sizeof lease->ns, "%s",
                   options->ns != nullptr ? options->ns : TENURE_NAMESPACE_DEFAULT);
    (void)snprintf(lease->key, sizeof lease->key, "%s", key);
    (void)snprintf(lease->owner, sizeof lease->owner, "%s", tenure_client_owner(cli->client));
}

pid_t loss_watch_start(const struct watched_lease *lease, int *out_fd)
{
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) != 0) {
        return -1;
    }
    (void)!send(ends[0], lease, sizeof *lease, MSG_NOSIGNAL);
    pid_t parent = getpid();
    pid_t pid = fork();
    if (pid == 0) {
        if (prctl(PR_SET_PDEATHSIG, SIGKILL) == 0 && getppid() == parent &&
            dup2(ends[1], STDIN_FILENO) == STDIN_FILENO) {
            /* The keeper's threads may have held a lock at the fork, such as the allocator's, and
             * nothing would release it here. So the watch runs in a new program image. Without
             * /proc it runs in this one, and relies on the C library's fork handlers. */
            (void)execl("/proc/self/exe", LOSS_WATCH_NAME, (char *)nullptr);
            loss_watch_run();
        }
        _exit(0);
    }
    (void)close(ends[1]);
    if (pid < 0) {
        (void)close(ends[0]);
        return -1;
    }
    *out_fd = ends[0];
    return pid;
}

void loss_watch_run(void)
{
    struct watched_lease lease;
    (void)prctl(PR_SET_NAME, LOSS_WATCH_NAME);
    if (recv(STDIN_FILENO, &lease, sizeof lease, 0) == sizeof lease) {
        watch_lease(&lease);
    }
    _exit(0);
}

/* Watches the key and sends reports until the lease is lost. The process exits when this returns,
 * so nothing is freed. */
static void watch_lease(const struct watched_lease *lease)
{
    const struct tenure_options options = {.socket = lease->socket, .ns = lease->ns};
    const struct tenure_watch_options wanted = {.key = lease->key};
    struct tenure_client *client = nullptr;
    struct tenure_watch *watch = nullptr;
    if (tenure_client_create(&options, &client, nullptr) != TENURE_ERROR_NONE ||
        tenure_watch_create(client, &wanted, &watch, nullptr) != TENURE_ERROR_NONE) {
        return;
    }
    for (bool lost = false; !lost;) {
        const struct tenure_change *change = nullptr;
        if (tenure_watch_next(watch, DEADLINE_MS_MAX, &change, nullptr) != TENURE_ERROR_NONE) {
            send_report(LOSS_REPORT_REFUSED);
            (void)poll(nullptr, 0, RETRY_MS);
        } else if (change != nullptr) {
            bool missed = change->kind == TENURE_CHANGE_LIST_AGAIN;
            lost = missed ? table_shows_loss(lease, client) : change_is_loss(lease, change);
            if (lost || missed) {
                send_report(lost ? LOSS_REPORT_LOST : LOSS_REPORT_STARTED);
            }
        }
    }
}

static void send_report(enum loss_report report)
{
    char byte = (char)report;
    (void)!send(STDIN_FILENO, &byte, sizeof byte, MSG_NOSIGNAL);
}

static bool change_is_loss(const struct watched_lease *lease, const struct tenure_change *change)
{
    if (change->token < lease->token) {
        return false; /* a follower may still be applying what came before the grant */
    }
    switch (change->kind) {
    case TENURE_CHANGE_GRANTED:
    case TENURE_CHANGE_TRANSFERRED:
    case TENURE_CHANGE_REGRANTED:
    case TENURE_CHANGE_TEARDOWN:
        return change->token > lease->token;
    case TENURE_CHANGE_REESTABLISHED:
        return lease->is_final || strcmp(change->owner, lease->owner) != 0;
    case TENURE_CHANGE_EXPIRED:
    case TENURE_CHANGE_SETTLED:
    case TENURE_CHANGE_PURGED:
    case TENURE_CHANGE_RESTORED:
        return lease->is_final;
    case TENURE_CHANGE_RELEASED:
    case TENURE_CHANGE_LIST_AGAIN:
        break;
    }
    return false;
}

/* Reads the key's lease from the node, and returns true if it is lost. Called when the watch
 * begins, and whenever the watch has missed changes. */
static bool table_shows_loss(const struct watched_lease *lease, struct tenure_client *client)
{
    const struct tenure_item item = {.key = lease->key};
    const struct tenure_call call = {.items = &item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    while (tenure_owner(client, &call, &reply, nullptr) != TENURE_ERROR_NONE) {
        (void)poll(nullptr, 0, RETRY_MS);
    }
    const struct tenure_lease *found = &reply->leases[0];
    bool lost = lease->is_final;
    if (found->owner != nullptr && lease->is_final) {
        lost = found->token != lease->token;
    } else if (found->owner != nullptr) {
        lost = found->state != TENURE_STATE_OWN || strcmp(found->owner, lease->owner) != 0;
    }
    tenure_reply_free(reply);
    return lost;
}
