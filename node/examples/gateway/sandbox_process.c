/* The sandbox's side of fencing: it remembers the highest token that it has seen, and refuses a
 * stop with a lower one. Such a stop was decided before the latest turn began. */
#define _GNU_SOURCE

#include "sandbox_process.h"

#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <tenure.h>

#include "message.h"

struct process {
    uint64_t incarnation;
    uint64_t highest_token;
    bool is_stopped;
};

/* Returns the word of the answer. */
static const char *apply_request(struct process *process, const struct message *request)
{
    bool is_stale = request->number < process->highest_token;
    if (!is_stale) {
        process->highest_token = request->number;
    }
    if (strcmp(request->word, "stop") == 0) {
        if (is_stale) {
            return "refused";
        }
        process->is_stopped = true;
    }
    return request->word;
}

/* If the connection fails, the gateway at its other end reports that. */
static void serve_gateway(struct process *process, int fd)
{
    struct message request;
    struct error ignored;
    if (!message_receive(fd, &request, &ignored)) {
        return;
    }
    const char *verb = apply_request(process, &request);
    dprintf(STDOUT_FILENO, "%" PRIu64 " %s %" PRIu64 "\n", process->incarnation, verb,
            request.number);
    message_send(fd, verb, process->incarnation, &ignored);
}

/* Leaves the gateway's session, to outlive its terminal, and unblocks the signals it blocks. */
static void detach_from_gateway(void)
{
    setsid();

    sigset_t none;
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    signal(SIGPIPE, SIG_IGN);
}

int sandbox_process_run(uint64_t token)
{
    detach_from_gateway();

    /* The token would not do as the incarnation, since one turn may start a sandbox twice. */
    struct process process = {.incarnation = tenure_now_ns(), .highest_token = token};
    while (!process.is_stopped) {
        int fd = accept(STDIN_FILENO, NULL, NULL);
        if (fd < 0) {
            dprintf(STDERR_FILENO, "sandbox: cannot accept a request: %s\n", strerror(errno));
            return EXIT_FAILURE;
        }
        serve_gateway(&process, fd);
        close(fd);
    }
    return EXIT_SUCCESS;
}
