/* Elect one leader among all processes that run this, and publish its address.
 *
 *     cc elect.c -o elect $(pkg-config --cflags --libs tenure)
 *     ./elect scheduler 10.0.0.7:80
 *
 * Leadership is a lease on the election's key, with the leader's address as its metadata.
 * Candidates wait in the key's queue, so they lead in their order of arrival. SIGINT and SIGTERM
 * make the process resign and exit. */
#define _POSIX_C_SOURCE 200809L
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/signalfd.h>

#include <tenure.h>

static int fail(const struct tenure_failure *failure)
{
    fprintf(stderr, "%s: %s\n", tenure_error_name(failure->error), failure->message);
    return 2;
}

/* Any program can find the leader in this way, without being a candidate. */
static void print_leader(struct tenure_client *client, const char *key)
{
    struct tenure_item item = {.key = key};
    struct tenure_call call = {.items = &item, .item_count = 1};
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (tenure_owner(client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        fprintf(stderr, "cannot read the leader: %s\n", failure.message);
        return;
    }
    const struct tenure_lease *lease = &reply->leases[0];
    if (lease->key != NULL && lease->meta != NULL) {
        printf("the leader is at %.*s\n", (int)lease->meta_len, (const char *)lease->meta);
    }
    tenure_reply_free(reply);
}

/* Returns true once a signal has come, and waits up to `wait_ms` for one. */
static bool is_stopping(int signal_fd, int wait_ms)
{
    return poll(&(struct pollfd){.fd = signal_fd, .events = POLLIN}, 1, wait_ms) > 0;
}

int main(int argc, char **argv)
{
    if (argc != 3) {
        fputs("usage: elect KEY ADDRESS\n", stderr);
        return 2;
    }
    setvbuf(stdout, NULL, _IOLBF, 0);
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGINT);
    sigaddset(&signals, SIGTERM);
    sigprocmask(SIG_BLOCK, &signals, NULL);
    int signal_fd = signalfd(-1, &signals, SFD_CLOEXEC);
    if (signal_fd < 0) {
        perror("signalfd");
        return 2;
    }

    struct tenure_options options = {.socket = getenv("TENURE_SOCKET")};
    struct tenure_client *client = NULL;
    struct tenure_keeper *keeper = NULL;
    struct tenure_failure failure;
    if (tenure_client_create(&options, &client, &failure) != TENURE_ERROR_NONE ||
        tenure_keeper_create(client, NULL, &keeper, &failure) != TENURE_ERROR_NONE) {
        return fail(&failure);
    }

    struct tenure_item item = {.key = argv[1], .meta = argv[2], .meta_len = strlen(argv[2])};
    struct tenure_permit_call campaign = {
        .call = {.items = &item,
                 .item_count = 1,
                 .ttl_ms = 10000,
                 .wait_ms = TENURE_WAIT_FOREVER,
                 .cancel_fd = signal_fd},
        .never_reestablish = true, /* a deposed leader queues up again */
    };
    struct tenure_call resign = {.items = &(struct tenure_item){.key = item.key}, .item_count = 1};
    int code = 0;
    while (!is_stopping(signal_fd, 0)) {
        print_leader(client, item.key);
        struct tenure_reply *reply = NULL;
        if (tenure_keeper_acquire(keeper, &campaign, &reply, &failure) != TENURE_ERROR_NONE) {
            code = is_stopping(signal_fd, 0) ? 0 : fail(&failure);
            break;
        }
        struct tenure_outcome outcome = reply->outcomes[0];
        tenure_reply_free(reply);
        if (outcome.kind != TENURE_OUTCOME_GRANTED) {
            fprintf(stderr, "%s: %s\n", item.key, tenure_outcome_name(outcome.kind));
            code = 1;
            break;
        }

        printf("leading with fencing token %ju\n", (uintmax_t)outcome.token);
        while (!is_stopping(signal_fd, 100) && tenure_keeper_holds(keeper, NULL, item.key)) {
            /* One step of the leader's work goes here. */
        }
        puts("no longer leading");
        /* Release after a loss too: the keeper could otherwise renew a lease that nobody uses. */
        if (tenure_keeper_release(keeper, &resign, &reply, NULL) == TENURE_ERROR_NONE) {
            tenure_reply_free(reply);
        }
    }
    tenure_client_shutdown(&client, &keeper, &(struct tenure_shutdown){0});
    return code;
}
