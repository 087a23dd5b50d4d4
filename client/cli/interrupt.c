/* A script's next command is another client, and may ask another node. So a remote write of a
 * process that just dies could take effect after that command. At a socket, the node prevents that
 * when it sees the hang-up. */
#include "client/cli/interrupt.h"

#include <poll.h>
#include <sys/signalfd.h>
#include <unistd.h>

#include "client/cli/socket_url.h"

/* What interrupt_defer() has set up. Like the signal mask, it belongs to the process. */
static struct {
    int fd; /* -1 while no signal is deferred */
    void (*cleanup)(void *ctx);
    void *ctx;
} deferred = {.fd = -1};

void ending_signals(sigset_t *out_signals)
{
    static const int numbers[] = {SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGALRM, SIGABRT};
    (void)sigemptyset(out_signals);
    for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++) {
        struct sigaction action;
        if (sigaction(numbers[i], nullptr, &action) == 0 && action.sa_handler != SIG_IGN) {
            (void)sigaddset(out_signals, numbers[i]);
        }
    }
}

int interrupt_defer(void (*cleanup)(void *ctx), void *ctx)
{
    sigset_t signals;
    ending_signals(&signals);
    deferred.fd = signalfd(-1, &signals, SFD_CLOEXEC);
    deferred.cleanup = cleanup;
    deferred.ctx = ctx;
    if (deferred.fd >= 0) {
        (void)pthread_sigmask(SIG_BLOCK, &signals, nullptr);
    }
    return deferred.fd;
}

void interrupt_resume(void)
{
    if (deferred.cleanup != nullptr) {
        deferred.cleanup(deferred.ctx);
    }
    sigset_t signals;
    ending_signals(&signals);
    (void)pthread_sigmask(SIG_UNBLOCK, &signals, nullptr);
    (void)close(deferred.fd);
    deferred.fd = -1;
}

static bool await_signal(int ms)
{
    return poll(&(struct pollfd){.fd = deferred.fd, .events = POLLIN}, 1, ms) > 0;
}

[[noreturn]] static void end_by_signal(void)
{
    interrupt_resume();
    _exit(EXIT_CODE_UNKNOWN); /* the first process of a container does not die of the signal */
}

void interrupt_sleep(int ms)
{
    if (await_signal(ms)) {
        end_by_signal();
    }
}

static enum tenure_error call(struct tenure_client *client, lease_verb verb,
                              const struct tenure_permit_call *ask, struct tenure_reply **out_reply,
                              struct tenure_failure *out_failure)
{
    return verb == nullptr        ? tenure_acquire(client, ask, out_reply, out_failure)
           : verb == tenure_take  ? tenure_take_permits(client, ask, out_reply, out_failure)
           : verb == tenure_claim ? tenure_claim_permits(client, ask, out_reply, out_failure)
           : verb == tenure_renew ? tenure_renew_permits(client, ask, out_reply, out_failure)
                                  : verb(client, &ask->call, out_reply, out_failure);
}

enum tenure_error call_interruptibly(const struct cli *cli, lease_verb verb,
                                     struct tenure_permit_call ask, struct tenure_reply **out_reply,
                                     struct tenure_failure *out_failure)
{
    bool defers = deferred.fd < 0 && is_url(cli->options.socket);
    if (defers) {
        (void)interrupt_defer(nullptr, nullptr);
    }
    if (deferred.fd >= 0) {
        ask.call.cancel_fd = deferred.fd;
    }
    enum tenure_error error = call(cli->client, verb, &ask, out_reply, out_failure);
    if (await_signal(0)) {
        tenure_client_destroy(cli->client); /* tries a new connection, if the channel is open */
        end_by_signal();
    }
    if (defers) {
        interrupt_resume();
    }
    return error;
}
