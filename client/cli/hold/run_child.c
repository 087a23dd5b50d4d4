/* A single thread waits for signals, for lease events, and for its next periodic check of the
 * lease.
 *
 * The lease may be released only when no process acts under it any more. So this process adopts the
 * command's orphans, and continues until the command's group is empty. Processes left in the group
 * after the command has exited get some time to finish, as the last stage of a pipeline needs, and
 * are then killed, with a line on standard error.
 *
 * If a signal or the loss of the lease stops the command, the same goes for its strays (strays.h).
 * If it ends by itself, it has left them on purpose: they run on, as a process with its own session
 * always does, and get such a line too. */
#include "client/cli/hold/run_child.h"

#include <poll.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client/cli/child.h"
#include "client/cli/hold/strays.h"
#include "client/cli/hold/watchdog.h"
#include "client/cli/interrupt.h"

#define AHEAD_MS_MAX 5000u
/* The command gets SIGTERM a sixth of the TTL before its lease expires, but at most AHEAD_MS_MAX
 * before. */
#define AHEAD_PARTS 6u
/* The lease's deadline is checked this many times in each TTL, or more often if LOOK_MS_MAX
 * requires it. The lease is renewed three times in each TTL. */
#define LOOK_PARTS 12u
/* The longest time between two checks of the lease's deadline. Polling is needed because a renewal
 * sends no event, and a teardown marker sends none at all. */
#define LOOK_MS_MAX 500u
/* How long adopted processes get to exit before they are reported. The watchdog of an inner `hold`
 * that was killed needs a moment to end its own command. */
#define ESCAPE_MS 100u

struct child_run {
    const struct run_plan *plan;
    struct watchdog watchdog;
    struct child child;
    bool interrupted; /* true if a SIGINT was sent to this process */
    bool lost;
    bool no_watchdog;
    uint64_t until_ns; /* the lease's deadline as last sent to the watchdog */
    /* When to kill the processes that remain in the command's group after the command itself has
     * exited. */
    uint64_t rest_ns;
    bool is_rest_killed; /* true once this process has killed such a process */
    /* The signal for the strays once the command has ended; 0 while they may run on. */
    int stop_signal;
    struct strays strays;
};

static void signal_group(void *ctx, int number);
static bool launch(struct child_run *run, bool had_children);
static bool job_runs(struct child_run *run);
static void poll_child(struct child_run *run);
static void kill_job(struct child_run *run);
static void pass_signal(struct child_run *run, int number);
static void collect(struct child_run *run);
static void note_watchdog_death(struct child_run *run);
static int look_interval_ms(const struct child_run *run);
static void look_at_lease(struct child_run *run);
static bool has_children(void);
static void report_escape(void);

uint64_t ahead_ns_of(uint64_t ttl_ms)
{
    uint64_t part_ms = ttl_ms / AHEAD_PARTS;
    return (part_ms < AHEAD_MS_MAX ? part_ms : AHEAD_MS_MAX) * NS_PER_MS;
}

enum exit_code run_child(const struct run_plan *plan, int *out_code)
{
    struct child_run run = {.plan = plan, .watchdog = {.control_fd = -1}};
    bool had_children = has_children();
    /* Earlier children, and all that init adopts, cannot be told from the command's orphans. */
    bool has_strangers = getpid() == 1 || had_children;
    if (!child_open(&run.child, plan->argv, signal_group, &run.watchdog) ||
        !child_fork(&run.child, NULL) || !launch(&run, had_children)) {
        complain("INTERNAL: out of processes or file descriptors; check `ulimit -u -n`", NULL);
        run.no_watchdog = true;
    }
    while (job_runs(&run)) {
        poll_child(&run);
    }
    run.lost = watchdog_end(&run.watchdog) || run.lost;
    child_close(&run.child);
    if (!has_strangers) {
        report_escape();
    }
    if (run.lost) {
        return EXIT_CODE_LOST;
    }
    if (run.is_rest_killed && !run.no_watchdog) { /* the exit code does not show it */
        complain("the command has exited, so the processes that it left were killed; to let one "
                 "run on without the lease, start it with `setsid`",
                 NULL);
    }
    if (WIFSIGNALED(run.child.status) && WTERMSIG(run.child.status) == SIGINT) {
        (void)kill(run.child.reads && !run.interrupted ? 0 : getpid(), SIGINT);
    }
    *out_code = child_exit_code(&run.child);
    return run.no_watchdog ? EXIT_CODE_INTERNAL : EXIT_CODE_DONE;
}

/* --- its beginning ---------------------------------------------------------------------------- */

static void signal_group(void *ctx, int number)
{
    watchdog_signal(ctx, number);
}

/* Starts the watchdog, which kills the command when its lease ends, and then lets the forked child
 * execute the command. Returns false if a process or a descriptor could not be created. */
static bool launch(struct child_run *run, bool had_children)
{
    const struct run_plan *plan = run->plan;
    strays_init(&run->strays, run->child.pid, had_children);
    run->until_ns = plan->until_ns(plan->ctx);
    const struct watchdog_plan guarded = {.group = run->child.pid,
                                          .strays = &run->strays,
                                          .until_ns = run->until_ns,
                                          .ahead_ns = ahead_ns_of(plan->ttl_ms),
                                          .argv = plan->argv,
                                          .nested = plan->nested,
                                          .lease = plan->lease};
    run->lost = run->until_ns == 0;
    if (run->lost || !watchdog_start(&run->watchdog, &guarded)) {
        strays_forget_group(&run->strays);
        child_close_gate(&run->child);
        return run->lost;
    }
    /* The command starts once the watch runs, because a later watch cannot tell a new grant to the
     * same owner from a re-establishment. It waits 5 s or a sixth of the TTL at most. Meanwhile the
     * lease is renewed, and with a short TTL the watchdog must be told. */
    uint64_t end_ns = tenure_now_ns() + ahead_ns_of(plan->ttl_ms);
    do {
        look_at_lease(run);
    } while (!run->lost && tenure_now_ns() < end_ns &&
             !watchdog_await_watch(&run->watchdog, look_interval_ms(run)));
    look_at_lease(run);
    if (run->lost) {
        child_close_gate(&run->child);
        return true;
    }
    /* In a pipeline its other end may be a pager, which needs the terminal more. */
    if (isatty(STDIN_FILENO) && isatty(STDOUT_FILENO)) {
        child_lend_terminal(&run->child);
    }
    child_start(&run->child, plan->out_asked_to_end != NULL);
    return true;
}

/* --- while it runs ---------------------------------------------------------------------------- */

static bool job_runs(struct child_run *run)
{
    return child_group_runs(&run->child) || (run->stop_signal != 0 && strays_find(&run->strays));
}

static void poll_child(struct child_run *run)
{
    struct pollfd files[] = {{.fd = run->child.signal_fd, .events = POLLIN},
                             {.fd = run->plan->news_fd, .events = POLLIN}};
    (void)poll(files, 2, look_interval_ms(run));
    if (files[1].revents != 0) {
        uint64_t count = 0;
        (void)!read(run->plan->news_fd, &count, sizeof count);
    }
    for (struct child_signal received; child_next_signal(&run->child, &received);) {
        pass_signal(run, received.number);
    }
    collect(run);
    if (watchdog_has_acted(&run->watchdog) && run->stop_signal == 0) {
        run->stop_signal = SIGTERM;
    }
    look_at_lease(run);
    if (run->child.ended && tenure_now_ns() >= run->rest_ns) {
        kill_job(run);
    } else if (run->child.ended && run->stop_signal != 0) {
        strays_ask_orphans(&run->strays, run->stop_signal);
    }
}

static void kill_job(struct child_run *run)
{
    run->is_rest_killed |= run->child.ended && job_runs(run);
    if (run->stop_signal != 0) {
        strays_kill(&run->strays);
    }
    watchdog_signal(&run->watchdog, SIGKILL);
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
        run->stop_signal = number;
        (void)strays_find(&run->strays);
        watchdog_stop_job(&run->watchdog, number);
    } else if (number == SIGTSTP || number == SIGWINCH) {
        watchdog_signal(&run->watchdog, number);
    } else {
        child_signal(&run->child, number);
    }
}

/* By convention, `timeout` exits with 124, and a shell with 128 plus the signal that it trapped. */
static bool was_stopped(int status)
{
    int code = WEXITSTATUS(status);
    return WIFSIGNALED(status) || code == 124 || (code > 128 && code < 128 + NSIG);
}

/* Handles every child that has exited or stopped, including the command's orphans. */
static void collect(struct child_run *run)
{
    int status = 0;
    pid_t pid = 0;
    while ((pid = child_reap(&run->child, &status)) > 0) {
        if (pid == run->child.pid) {
            run->rest_ns = tenure_now_ns() + ahead_ns_of(run->plan->ttl_ms);
            if (run->stop_signal == 0 && was_stopped(status)) { /* as by ^C, which bypasses us */
                run->stop_signal = SIGTERM;
            }
        } else if (pid == run->watchdog.pid) {
            note_watchdog_death(run);
        }
    }
}

/* Kills the job. From now on, only an unreaped member keeps the group's id from being reused. */
static void note_watchdog_death(struct child_run *run)
{
    bool group_runs = child_group_runs(&run->child);
    run->watchdog.pid = 0;
    run->no_watchdog = !run->child.ended;
    if (!group_runs) {
        strays_forget_group(&run->strays);
    }
    if (job_runs(run)) {
        complain("INTERNAL: the watchdog process was killed, so the command is stopped", NULL);
    }
    if (run->no_watchdog || run->stop_signal != 0) {
        run->stop_signal = SIGKILL;
        strays_kill(&run->strays);
    } else if (group_runs) {
        (void)kill(-run->child.pid, SIGKILL);
    }
    strays_forget_group(&run->strays);
}

/* Returns the time until the next check of the lease. The watchdog learns of a renewal only through
 * such a check, so this process waits at most half the time until the watchdog's next signal. */
static int look_interval_ms(const struct child_run *run)
{
    uint64_t now_ns = tenure_now_ns();
    uint64_t term_ns = run->until_ns - ahead_ns_of(run->plan->ttl_ms);
    uint64_t signal_ns = now_ns < term_ns ? term_ns : run->until_ns;
    uint64_t wait_ms = run->plan->ttl_ms / LOOK_PARTS;
    if (now_ns < signal_ns) {
        uint64_t half_ms = (signal_ns - now_ns) / 2 / NS_PER_MS;
        wait_ms = half_ms < wait_ms ? half_ms : wait_ms;
    }
    return wait_ms < LOOK_MS_MAX ? (int)wait_ms + 1 : (int)LOOK_MS_MAX;
}

static void look_at_lease(struct child_run *run)
{
    uint64_t until_ns = run->plan->until_ns(run->plan->ctx);
    if (until_ns == 0) {
        run->lost = run->lost || !run->child.ended;
        run->stop_signal = run->lost ? SIGKILL : run->stop_signal;
        kill_job(run);
    } else if (until_ns != run->until_ns) {
        run->until_ns = until_ns;
        watchdog_extend(&run->watchdog, until_ns);
    }
}

/* --- its end ---------------------------------------------------------------------------------- */

/* Reaps the children that have exited, and returns true if one still runs. */
static bool has_children(void)
{
    pid_t pid = 0;
    while ((pid = waitpid(-1, NULL, WNOHANG)) > 0) {
    }
    return pid == 0;
}

/* Once the group is empty and the watchdog has ended, any child is an orphan of the command. */
static void report_escape(void)
{
    for (unsigned ms = 0; has_children(); ms++) {
        if (ms == ESCAPE_MS) {
            complain("a process has left the command's process group, and runs on without the "
                     "lease",
                     NULL);
            return;
        }
        (void)poll(NULL, 0, 1);
    }
}
