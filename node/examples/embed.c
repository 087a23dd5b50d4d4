/* A gateway with its replica inside: no daemon beside it, and no socket between the two.
 *
 *     cc embed.c -o embed $(pkg-config --cflags --libs tenure-node)
 *     tenure cluster secret secret
 *     for n in 1 2 3; do
 *         mkdir -p gateway-$n
 *         ./embed gateway-$n sandbox-1 --advertise 127.0.0.1:750$n \
 *             --join 127.0.0.1:7501,127.0.0.1:7502,127.0.0.1:7503 \
 *             --bootstrap-expect 3 --bootstrap-secret-file secret &
 *     done
 *
 * The options after the sandbox are those of `tenured`. The three copies form one cluster, so one
 * prints GRANTED and two print HELD. Each runs until SIGTERM or Ctrl-C, because the others need its
 * vote.
 *
 * A gateway must not call tenure_cluster_init() when it starts: each copy would make a cluster of
 * its own, and each cluster would grant the sandbox. */
#define _POSIX_C_SOURCE 200809L

#include <poll.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <tenure.h>
#include <tenure_node.h>

#define SIGNAL_FAILED SIGUSR1 /* a callback asks the main thread to exit with 1 */

/* Prints to standard error, unless that is a full pipe: a gateway must not wait for its log. */
__attribute__((format(printf, 1, 2))) static void say(const char *format, ...)
{
    struct pollfd log = {.fd = STDERR_FILENO, .events = POLLOUT};
    if (poll(&log, 1, 0) == 1 && log.revents == POLLOUT) {
        va_list values;
        va_start(values, format);
        vfprintf(stderr, format, values);
        va_end(values);
    }
}

static void on_log(void *ctx, enum tenure_log_level level, const char *line)
{
    (void)ctx;
    if (level <= TENURE_LOG_LEVEL_WARN) {
        say("%s\n", line);
    }
}

/* Runs on the node's thread, which must neither block nor stop the node itself. */
static void on_end(void *ctx, enum tenure_node_end end)
{
    (void)ctx;
    say("the node has ended: %d\n", (int)end);
    kill(getpid(), SIGNAL_FAILED);
}

/* Runs on a thread of the keeper. keep.c shows how to stop using a lost sandbox. */
static void on_event(void *sandbox, const struct tenure_event *event)
{
    if (event->kind == TENURE_EVENT_LOST) {
        printf("%s: LOST\n", (const char *)sandbox);
    }
}

static int fail(const struct tenure_failure *failure)
{
    say("%s: %s\n", tenure_error_name(failure->error), failure->message);
    return 1;
}

/* Starts a node that has its data and its socket in `directory`. Returns NULL on failure. */
static struct tenure_node *start(const char *directory, char **options, size_t option_count)
{
    char data[4096];
    char socket[4096]; /* for `tenure` and other processes */
    snprintf(data, sizeof data, "--data=%s/tenure", directory);
    snprintf(socket, sizeof socket, "--socket=%s/tenure.sock", directory);
    const char **arguments = calloc(2 + option_count + 1, sizeof *arguments);
    if (arguments == NULL) {
        perror("calloc");
        return NULL;
    }
    arguments[0] = data;
    arguments[1] = socket;
    memcpy(arguments + 2, options, option_count * sizeof *options);

    struct tenure_node_options setup = {.arguments = arguments, .on_log = on_log, .on_end = on_end};
    struct tenure_failure failure;
    struct tenure_node *node = tenure_node_start(&setup, &failure);
    if (node == NULL) {
        fail(&failure);
    }
    free(arguments);
    return node;
}

/* Waits until the node is ready. Returns false if one of `signals` arrives first. */
static bool await_cluster(struct tenure_node *node, const char *directory, const sigset_t *signals)
{
    for (unsigned tries = 0; !tenure_node_ready(node, 500); tries++) {
        if (sigtimedwait(signals, NULL, &(struct timespec){0}) > 0) {
            return false;
        }
        if (tries == 1) {
            say("waiting for a cluster: see `tenure doctor --socket %s/tenure.sock`\n", directory);
        }
    }
    return true;
}

/* Claims the sandbox, and keeps it until one of `signals` arrives. Returns the exit code. */
static int own(struct tenure_client *client, char *sandbox, const sigset_t *signals)
{
    struct tenure_keeper_options events = {.on_event = on_event, .ctx = sandbox};
    struct tenure_item item = {.key = sandbox};
    struct tenure_call call = {.ttl_ms = 30000, .items = &item, .item_count = 1};
    struct tenure_keeper *keeper = NULL;
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (tenure_keeper_create(client, &events, &keeper, &failure) != TENURE_ERROR_NONE ||
        tenure_keeper_claim(keeper, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        tenure_keeper_destroy(keeper);
        return fail(&failure);
    }
    printf("%s: %s\n", sandbox, tenure_outcome_name(reply->outcomes[0].kind));
    tenure_reply_free(reply);

    int received = 0;
    sigwait(signals, &received);   /* a real gateway serves its requests here */
    tenure_keeper_destroy(keeper); /* the lease ends with its TTL; stop.c shows a teardown */
    return received == SIGNAL_FAILED ? 1 : 0;
}

int main(int argc, char **argv)
{
    if (argc < 3 || argv[1][0] == '-' || argv[2][0] == '-') {
        fprintf(stderr, "usage: %s DIRECTORY SANDBOX [NODE OPTIONS]\n", argv[0]);
        return 2;
    }
    setvbuf(stdout, NULL, _IOLBF, 0);
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGINT);
    sigaddset(&signals, SIGTERM);
    sigaddset(&signals, SIGNAL_FAILED);
    sigprocmask(SIG_BLOCK, &signals, NULL); /* before any thread starts, so that all inherit it */

    struct tenure_node *node = start(argv[1], argv + 3, (size_t)argc - 3);
    int code = 1;
    if (node != NULL && await_cluster(node, argv[1], &signals)) {
        struct tenure_failure failure;
        struct tenure_client *client = tenure_node_client(node, NULL, &failure);
        code = client == NULL ? fail(&failure) : own(client, argv[2], &signals);
        tenure_client_destroy(client);
    }
    return tenure_node_stop(node) ? code : 1;
}
