/* A script's next command is another client, and may ask another node. So a remote write of a
 * process that just dies could take effect after that command. At a socket, the node prevents that
 * when it sees the hang-up. */
#include "client/cli/interrupt.h"

#include <poll.h>
#include <sys/signalfd.h>
#include <unistd.h>

#include "client/cli/socket_url.h"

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
    sigset_t signals;
    ending_signals(&signals);
    int fd = is_url(cli->options.socket) ? signalfd(-1, &signals, SFD_CLOEXEC) : -1;
    if (fd < 0) {
        return call(cli->client, verb, &ask, out_reply, out_failure);
    }
    (void)pthread_sigmask(SIG_BLOCK, &signals, nullptr);
    ask.call.cancel_fd = fd;
    enum tenure_error error = call(cli->client, verb, &ask, out_reply, out_failure);
    bool is_signalled = poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, 0) > 0;
    if (is_signalled) {
        tenure_client_destroy(cli->client); /* tries a new connection, if the channel is open */
    }
    (void)pthread_sigmask(SIG_UNBLOCK, &signals, nullptr);
    if (is_signalled) {
        _exit(EXIT_CODE_UNKNOWN); /* the first process of a container does not die of the signal */
    }
    (void)close(fd);
    return error;
}
