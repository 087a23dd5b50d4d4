/* A program with an embedded node, which the harness runs in place of tenured: it has the same
 * options and log, and stops on SIGTERM. */
#include <signal.h>
#include <stdio.h>
#include <unistd.h>

#include "node/tenure_node.h"

static void on_log(void *, enum tenure_log_level level, const char *line)
{
    if (level <= TENURE_LOG_LEVEL_INFO) {
        (void)fprintf(stderr, "%s\n", line);
    }
}

static void on_end(void *, enum tenure_node_end end)
{
    _exit((int)end);
}

int main(int, char **argv)
{
    sigset_t stop;
    int number = 0;
    if (sigemptyset(&stop) != 0 || sigaddset(&stop, SIGTERM) != 0 ||
        pthread_sigmask(SIG_BLOCK, &stop, nullptr) != 0) {
        return 1;
    }
    const struct tenure_node_options options = {
        .arguments = (const char *const *)argv + 1, .on_log = on_log, .on_end = on_end};
    struct tenure_node *node = tenure_node_start(&options, nullptr);
    if (node == nullptr || sigwait(&stop, &number) != 0) {
        return 1;
    }
    return tenure_node_stop(node) ? 0 : TENURE_NODE_END_FAILED;
}
