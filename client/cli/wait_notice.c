/* The library's calls block, so a separate thread times the notice. That thread takes no lock and
 * blocks all signals, because `hold` forks and reads its signals from a descriptor. */
#include "client/cli/wait_notice.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#include "client/cli/socket_url.h"

#define LINE_LEN 1024u

/* The state of the "waiting for ..." message that a thread prints if a command is slow. It is
 * static because there is only one standard error, and the thread may outlive main(). */
static struct {
    atomic_bool is_pending;
    struct sockaddr_un socket; /* the node's socket; its path is empty if no node is needed */
    char line[LINE_LEN];
    char line_without_node[LINE_LEN];
} notice;

static const char *awaited_by(const struct cli *cli);
static void format_notice(const char *what, const char *value, char out_line[LINE_LEN]);
static void *print_later(void *unused);
static bool is_node_absent(void);

void wait_notice_start(const struct cli *cli)
{
    if (!isatty(STDERR_FILENO) || cli->options.quiet) {
        return;
    }
    const char *path = cli->options.socket != nullptr ? cli->options.socket : TENURE_SOCKET_DEFAULT;
    if (strcmp(cli->command, "cluster dev") != 0 && !is_url(path) &&
        strlen(path) < sizeof notice.socket.sun_path) {
        notice.socket.sun_family = AF_UNIX;
        memcpy(notice.socket.sun_path, path, strlen(path));
    }
    format_notice(awaited_by(cli), "", notice.line);
    format_notice("a node to listen on ", notice.socket.sun_path, notice.line_without_node);
    wait_notice_restart();
}

void wait_notice_restart(void)
{
    if (notice.line[0] == '\0') {
        return;
    }
    atomic_store(&notice.is_pending, true);

    sigset_t all;
    sigset_t before;
    pthread_t thread;
    (void)sigfillset(&all);
    (void)pthread_sigmask(SIG_SETMASK, &all, &before);
    if (pthread_create(&thread, nullptr, print_later, nullptr) == 0) {
        (void)pthread_detach(thread);
    }
    (void)pthread_sigmask(SIG_SETMASK, &before, nullptr);
}

void wait_notice_cancel(void)
{
    atomic_store(&notice.is_pending, false);
}

void wait_notice_print(const char *what)
{
    if (isatty(STDERR_FILENO)) {
        char line[LINE_LEN];
        format_notice(what, "", line);
        fputs(line, stderr);
    }
}

static const char *awaited_by(const struct cli *cli)
{
    static const char *const awaited[][2] = {
        {"watch", "changes; Ctrl-C stops"},
        {"cluster transfer", "the new leader"},
        {"cluster remove", "the cluster to remove the member"},
        {"cluster replace", "a standby to take over the vote"},
        {"cluster leave", "the cluster to remove this node"},
        {"cluster rotate-keys", "every running member to get the new key"},
        {"cluster rotate-authority", "every member to get a new certificate"},
    };
    if (strcmp(cli->command, "cluster dev") == 0) {
        return cli->options.stop ? "the nodes to stop" : "the nodes to start";
    }
    for (size_t i = 0; i < sizeof awaited / sizeof awaited[0]; i++) {
        if (strcmp(cli->command, awaited[i][0]) == 0) {
            return awaited[i][1];
        }
    }
    return cli->options.wait_ms > 0 ? "the key to be granted, until --wait is over"
                                    : "the node's answer";
}

static void format_notice(const char *what, const char *value, char out_line[LINE_LEN])
{
    out_line[0] = '\0';
    FILE *line = fmemopen(out_line, LINE_LEN, "w");
    if (line != nullptr) {
        fprintf(line, "tenure: waiting for %s", what);
        print_text(line, value);
        fputc('\n', line);
        (void)fclose(line);
    }
}

static void *print_later(void *unused)
{
    (void)nanosleep(&(struct timespec){.tv_sec = 1}, nullptr);
    /* After a quick answer to a question two threads are asleep, and only one may print. */
    if (atomic_exchange(&notice.is_pending, false)) {
        const char *line = is_node_absent() ? notice.line_without_node : notice.line;
        ssize_t written = write(STDERR_FILENO, line, strlen(line));
        (void)written;
    }
    return unused;
}

static bool is_node_absent(void)
{
    if (notice.socket.sun_path[0] == '\0') {
        return false;
    }
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        return false;
    }
    bool is_absent =
        connect(fd, (const struct sockaddr *)&notice.socket, sizeof notice.socket) != 0 &&
        (errno == ENOENT || errno == ECONNREFUSED);
    (void)close(fd);
    return is_absent;
}
