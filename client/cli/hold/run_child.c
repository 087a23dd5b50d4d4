/* A single thread waits for signals, for lease events, and for its next periodic check of the
 * lease.
 *
 * The lease may be released only when no process acts under it any more. So this process adopts the
 * command's orphans, and continues until the command's group is empty. Processes left in the group
 * after the command has exited get some time to finish, as the last stage of a pipeline needs, and
 * are then killed. */
#include "client/cli/hold/run_child.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client/cli/hold/watchdog.h"
#include "client/cli/interrupt.h"
#include "client/cli/terminal.h"

#define AHEAD_MS_MAX 5000u
/* The command gets SIGTERM a sixth of the TTL before its lease expires, but at most AHEAD_MS_MAX
 * before. */
#define AHEAD_PARTS 6u
/* The lease's deadline is checked this many times in each TTL, or more often if LOOK_MS_MAX
 * requires it. The lease is renewed three times in each TTL. */
#define LOOK_PARTS 12u
/* The longest time between two checks of the lease's deadline. Polling is needed because a teardown
 * marker sends no events. */
#define LOOK_MS_MAX 500u
/* The exit code if the command was not found, as in shells. */
#define CODE_NOT_FOUND 127
/* The exit code if the command was found but could not be executed, as in shells. */
#define CODE_UNRUNNABLE 126

struct child_run {
    const struct run_plan *plan;
    struct watchdog watchdog;
    struct terminal terminal;
    sigset_t signals; /* the signals that are read from signal_fd */
    int signal_fd;
    /* A socket to the child. The parent tells the child through it to execute the command, and the
     * child sends back errno if that fails. */
    int gate_fd;
    pid_t leader;     /* the command's pid, which is also its process group id */
    bool reads;       /* true if the command uses the terminal and gets it back after a stop */
    bool interrupted; /* true if a SIGINT was sent to this process */
    bool ended;       /* true once the command has exited */
    int status;       /* the command's wait status, once it has ended */
    bool lost;
    bool no_watchdog;
    uint64_t until_ns; /* the lease's deadline as last sent to the watchdog */
    /* When to kill the processes that remain in the command's group after the command itself has
     * exited. */
    uint64_t rest_ns;
};

static void passed_signals(sigset_t *out_signals);
static void discard_early_signals(void);
static bool begin(struct child_run *run);
static bool launch(struct child_run *run);
__attribute__((noreturn)) static void exec_command(const struct run_plan *plan, int gate_fd);
static void let_go_of_files(void);
static void close_gate(struct child_run *run);
static bool goes_on(const struct child_run *run);
static void poll_child(struct child_run *run);
static void take_signals(struct child_run *run);
static void pass_signal(struct child_run *run, int number);
static void collect(struct child_run *run);
static void note_end(struct child_run *run, int status);
static void note_stop(struct child_run *run, int signal_number);
static bool stop_ourselves(void);
static void resume(struct child_run *run);
static int look_interval_ms(const struct run_plan *plan);
static void look_at_lease(struct child_run *run);

void block_passed_signals(void)
{
    sigset_t signals;
    passed_signals(&signals);
    (void)sigprocmask(SIG_BLOCK, &signals, NULL);
}

uint64_t ahead_ns_of(uint64_t ttl_ms)
{
    uint64_t part_ms = ttl_ms / AHEAD_PARTS;
    return (part_ms < AHEAD_MS_MAX ? part_ms : AHEAD_MS_MAX) * NS_PER_MS;
}

enum exit_code run_child(const struct run_plan *plan, int *out_code)
{
    struct child_run run = {
        .plan = plan, .signal_fd = -1, .gate_fd = -1, .watchdog = {.control_fd = -1}};
    terminal_open(&run.terminal);
    if (!begin(&run)) {
        complain("INTERNAL: out of processes or file descriptors; check `ulimit -u -n`", NULL);
        run.no_watchdog = true;
    }
    while (goes_on(&run)) {
        poll_child(&run);
    }
    run.lost = watchdog_end(&run.watchdog) || run.lost;
    close_gate(&run);
    terminal_close(&run.terminal);
    if (run.signal_fd >= 0) {
        (void)close(run.signal_fd);
    }
    if (run.lost) {
        return EXIT_CODE_LOST;
    }
    if (WIFSIGNALED(run.status) && WTERMSIG(run.status) == SIGINT) {
        (void)kill(run.reads && !run.interrupted ? 0 : getpid(), SIGINT);
    }
    *out_code =
        WIFSIGNALED(run.status) ? CODE_SIGNALLED + WTERMSIG(run.status) : WEXITSTATUS(run.status);
    return run.no_watchdog ? EXIT_CODE_INTERNAL : EXIT_CODE_DONE;
}

/* --- its beginning ---------------------------------------------------------------------------- */

/* Fills *out_signals with the signals to pass on to the command: all except those of job control
 * and those that report a fault in this process. Ignored signals are included, because Linux queues
 * a blocked signal regardless and the command may install a handler. */
static void passed_signals(sigset_t *out_signals)
{
    static const int others[] = {SIGCHLD, SIGCONT, SIGTSTP, SIGTTIN, SIGTTOU, SIGSEGV,
                                 SIGBUS,  SIGFPE,  SIGILL,  SIGTRAP, SIGSYS};
    (void)sigfillset(out_signals);
    for (size_t i = 0; i < sizeof others / sizeof others[0]; i++) {
        (void)sigdelset(out_signals, others[i]);
    }
}

/* Discards the pending signals, except those that ask a program to end. A SIGUSR1 that arrived
 * during the wait for the lease would kill the command before it has a handler. */
static void discard_early_signals(void)
{
    sigset_t signals;
    sigset_t ending;
    passed_signals(&signals);
    ending_signals(&ending);
    for (int number = 1; number < NSIG; number++) {
        if (sigismember(&ending, number) == 1) {
            (void)sigdelset(&signals, number);
        }
    }
    while (sigtimedwait(&signals, NULL, &(struct timespec){0}) > 0) {
    }
}

/* Forks the child and starts the watchdog, which kills the command when its lease ends. The child
 * waits in its own process group until the watchdog runs, and then executes the command. Returns
 * false if a process or a descriptor could not be created. */
static bool begin(struct child_run *run)
{
    int ends[2];
    discard_early_signals();
    passed_signals(&run->signals);
    (void)sigaddset(&run->signals, SIGCHLD);
    (void)sigaddset(&run->signals, SIGTSTP);
    (void)sigaddset(&run->signals, SIGCONT);
    (void)sigaddset(&run->signals, SIGTTIN);
    (void)sigaddset(&run->signals, SIGTTOU);
    (void)sigprocmask(SIG_BLOCK, &run->signals, NULL);
    run->signal_fd = signalfd(-1, &run->signals, SFD_CLOEXEC | SFD_NONBLOCK);
    if (run->signal_fd < 0 || prctl(PR_SET_CHILD_SUBREAPER, 1) != 0 ||
        socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) != 0) {
        run->ended = true;
        return false;
    }
    run->leader = fork();
    if (run->leader == 0) {
        (void)close(ends[0]);
        exec_command(run->plan, ends[1]);
    }
    (void)close(ends[1]);
    run->ended = run->leader < 0;
    run->gate_fd = ends[0];
    return !run->ended && launch(run);
}

static bool launch(struct child_run *run)
{
    const struct run_plan *plan = run->plan;
    char go = 1;
    (void)setpgid(run->leader, run->leader);
    run->until_ns = plan->until_ns(plan->ctx);
    const struct watchdog_plan guarded = {.group = run->leader,
                                          .until_ns = run->until_ns,
                                          .ahead_ns = ahead_ns_of(plan->ttl_ms),
                                          .argv = plan->argv,
                                          .nested = plan->nested,
                                          .lease = plan->lease};
    run->lost = run->until_ns == 0;
    if (run->lost || !watchdog_start(&run->watchdog, &guarded)) {
        close_gate(run);
        return run->lost;
    }
    /* The command starts once the watch runs, because a later watch cannot tell a new grant to the
     * same owner from a re-establishment. It waits 5 s or a sixth of the TTL at most. Meanwhile the
     * lease is renewed, and with a short TTL the watchdog must be told. */
    uint64_t end_ns = tenure_now_ns() + ahead_ns_of(plan->ttl_ms);
    do {
        look_at_lease(run);
    } while (!run->lost && tenure_now_ns() < end_ns &&
             !watchdog_await_watch(&run->watchdog, look_interval_ms(plan)));
    look_at_lease(run);
    if (run->lost) {
        close_gate(run);
        return true;
    }
    /* In a pipeline its other end may be a pager, which needs the terminal more. */
    if (isatty(STDIN_FILENO) && isatty(STDOUT_FILENO)) {
        run->reads = terminal_lend(&run->terminal, run->leader);
    }
    if (plan->out_asked_to_end == NULL) {
        let_go_of_files();
    }
    (void)send(run->gate_fd, &go, sizeof go, MSG_NOSIGNAL);
    return true;
}

/* Runs in the child: waits for the parent's go-ahead on `gate_fd`, then executes the command. */
__attribute__((noreturn)) static void exec_command(const struct run_plan *plan, int gate_fd)
{
    char go = 0;
    sigset_t none;
    (void)sigemptyset(&none);
    (void)setpgid(0, 0);
    (void)signal(SIGPIPE, SIG_DFL);
    (void)sigprocmask(SIG_SETMASK, &none, NULL);
    if (recv(gate_fd, &go, sizeof go, 0) != sizeof go) {
        _exit(CODE_UNRUNNABLE);
    }
    (void)execvp(plan->argv[0], plan->argv);
    int error = errno;
    (void)!send(gate_fd, &error, sizeof error, MSG_NOSIGNAL);
    _exit(error == ENOENT || error == ENOTDIR ? CODE_NOT_FOUND : CODE_UNRUNNABLE);
}

/* Points standard input and output at /dev/null. A reader of the command's output sees its end only
 * when no other process has it open. */
static void let_go_of_files(void)
{
    int nothing = open("/dev/null", O_RDWR | O_CLOEXEC);
    if (nothing >= 0) {
        (void)dup2(nothing, STDIN_FILENO);
        (void)dup2(nothing, STDOUT_FILENO);
        (void)close(nothing);
    }
}

/* Closes the socket to the child, and prints the exec error if one has arrived. It does not wait
 * for one, since before exec the child may be stopped or hang in a file system. */
static void close_gate(struct child_run *run)
{
    int error = 0;
    if (run->gate_fd < 0) {
        return;
    }
    if (recv(run->gate_fd, &error, sizeof error, MSG_DONTWAIT) == sizeof error) {
        char what[512];
        (void)snprintf(what, sizeof what, "cannot run %s", run->plan->argv[0]);
        complain(what, strerror(error));
        if (error == ENOENT && strpbrk(run->plan->argv[0], " ;|&<>$=") != NULL) {
            hint("No shell runs the command. For shell syntax, write `-- sh -c '...'`.");
        }
    }
    (void)close(run->gate_fd);
    run->gate_fd = -1;
}

/* --- while it runs ---------------------------------------------------------------------------- */

static bool goes_on(const struct child_run *run)
{
    siginfo_t info;
    return !run->ended || (run->leader > 0 && waitid(P_PGID, (id_t)run->leader, &info,
                                                     WEXITED | WNOHANG | WNOWAIT) == 0);
}

static void poll_child(struct child_run *run)
{
    struct pollfd files[] = {{.fd = run->signal_fd, .events = POLLIN},
                             {.fd = run->plan->news_fd, .events = POLLIN}};
    (void)poll(files, 2, look_interval_ms(run->plan));
    if (files[1].revents != 0) {
        uint64_t count = 0;
        (void)!read(run->plan->news_fd, &count, sizeof count);
    }
    take_signals(run);
    collect(run);
    look_at_lease(run);
    if (run->ended && tenure_now_ns() >= run->rest_ns) {
        watchdog_signal(&run->watchdog, SIGKILL);
    }
}

static void take_signals(struct child_run *run)
{
    struct signalfd_siginfo info;
    while (read(run->signal_fd, &info, sizeof info) == sizeof info) {
        int number = (int)info.ssi_signo;
        /* Do not pass on a SIGPIPE from our own write, or the terminal's stop of our own group. */
        bool own = (number == SIGPIPE && info.ssi_pid == (uint32_t)getpid()) ||
                   ((number == SIGTTIN || number == SIGTTOU) && info.ssi_code == SI_KERNEL);
        if (number == SIGCONT) {
            resume(run);
        } else if (number != SIGCHLD && !own) {
            pass_signal(run, number);
        }
    }
}

/* Passes a signal on. One that ends or stops a job, or comes from a terminal, goes to the whole
 * group. Any other goes to the command alone, since only the command knows its meaning and it would
 * kill the command's children. */
static void pass_signal(struct child_run *run, int number)
{
    sigset_t ending;
    ending_signals(&ending);
    if (run->plan->out_asked_to_end != NULL && sigismember(&ending, number) == 1) {
        *run->plan->out_asked_to_end = true;
    }
    run->interrupted = run->interrupted || number == SIGINT;
    if (number == SIGTERM || number == SIGINT || number == SIGHUP || number == SIGQUIT) {
        watchdog_signal(&run->watchdog, number);
        watchdog_signal(&run->watchdog, SIGCONT); /* a stopped process would not handle it */
    } else if (number == SIGTSTP || number == SIGWINCH) {
        watchdog_signal(&run->watchdog, number);
    } else if (!run->ended) {
        (void)kill(run->leader, number); /* not reaped yet, so the pid cannot have been reused */
    }
}

/* Handles every child that has exited or stopped, including the command's orphans. If the watchdog
 * has died, kills the command's group; its id cannot have been reused, since one member is not yet
 * reaped. */
static void collect(struct child_run *run)
{
    int status = 0;
    pid_t pid = 0;
    while ((pid = waitpid(-1, &status, WNOHANG | WUNTRACED)) > 0) {
        if (pid == run->leader && WIFSTOPPED(status)) {
            note_stop(run, WSTOPSIG(status));
        } else if (pid == run->leader) {
            note_end(run, status);
        } else if (pid == run->watchdog.pid && !WIFSTOPPED(status)) {
            run->watchdog.pid = 0;
            run->no_watchdog = !run->ended;
            if (goes_on(run)) {
                complain("INTERNAL: the watchdog process was killed, so the command is stopped",
                         NULL);
                (void)kill(-run->leader, SIGKILL);
            }
        }
    }
}

static void note_end(struct child_run *run, int status)
{
    run->ended = true;
    run->status = status;
    run->rest_ns = tenure_now_ns() + ahead_ns_of(run->plan->ttl_ms);
    terminal_take_back(&run->terminal, WIFSIGNALED(status));
}

/* Handles a stop of the command. If it needs the terminal and this process has it, the command gets
 * it and continues. Otherwise this process stops too, so that the shell notices, and the lease
 * expires unless the job is resumed in time. Editors stop themselves with SIGSTOP. */
static void note_stop(struct child_run *run, int signal_number)
{
    bool wants_terminal = signal_number == SIGTTIN || signal_number == SIGTTOU;
    if (run->terminal.fd < 0 || (signal_number == SIGSTOP && !run->terminal.lent)) {
        return; /* the process that stopped it will also resume it */
    }
    if (wants_terminal && terminal_lend(&run->terminal, run->leader)) {
        run->reads = true;
        watchdog_signal(&run->watchdog, SIGCONT);
        return;
    }
    terminal_take_back(&run->terminal, false);
    if (!stop_ourselves()) { /* there is no shell that could let it go on */
        if (wants_terminal) {
            watchdog_signal(&run->watchdog, SIGHUP); /* as the kernel does to a group like that */
        }
        resume(run);
    }
}

/* Stops this process's group, as ^Z would. Returns true after it was resumed, with SIGCONT pending
 * for signal_fd. Returns false if the kernel did not stop it, because the group is orphaned. */
static bool stop_ourselves(void)
{
    sigset_t stop;
    sigset_t pending;
    (void)sigemptyset(&stop);
    (void)sigaddset(&stop, SIGTSTP);
    (void)kill(0, SIGTSTP);
    (void)sigprocmask(SIG_UNBLOCK, &stop, NULL);
    (void)sigprocmask(SIG_BLOCK, &stop, NULL);
    return sigpending(&pending) == 0 && sigismember(&pending, SIGCONT) == 1;
}

static void resume(struct child_run *run)
{
    if (run->reads) {
        (void)terminal_lend(&run->terminal, run->leader);
    }
    watchdog_signal(&run->watchdog, SIGCONT);
}

static int look_interval_ms(const struct run_plan *plan)
{
    uint64_t part_ms = plan->ttl_ms / LOOK_PARTS;
    return part_ms < LOOK_MS_MAX ? (int)part_ms + 1 : (int)LOOK_MS_MAX;
}

static void look_at_lease(struct child_run *run)
{
    uint64_t until_ns = run->plan->until_ns(run->plan->ctx);
    if (until_ns == 0) {
        run->lost = run->lost || !run->ended;
        watchdog_signal(&run->watchdog, SIGKILL);
    } else if (until_ns != run->until_ns) {
        run->until_ns = until_ns;
        watchdog_extend(&run->watchdog, until_ns);
    }
}
