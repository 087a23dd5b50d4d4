/* This process adopts the command's orphans, so it can tell when the command's group is empty. */
#include "client/cli/child.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client/cli/cli.h"
#include "client/cli/interrupt.h"

/* The exit code if the command was not found, as in shells. */
#define CODE_NOT_FOUND 127
/* The exit code if the command was found but could not be executed, as in shells. */
#define CODE_UNRUNNABLE 126
/* Where execvp() searches if PATH is unset. */
#define PATH_DEFAULT "/bin:/usr/bin"

/* The dispositions that this process inherited. */
static sighandler_t inherited_sigpipe;
static sighandler_t inherited_sigchld;

/* --- finding the program ---------------------------------------------------------------------- */

static int code_of_exec_error(int error)
{
    return error == ENOENT || error == ENOTDIR ? CODE_NOT_FOUND : CODE_UNRUNNABLE;
}

static void report_exec_error(const char *program, int error)
{
    char what[512];
    (void)snprintf(what, sizeof what, "cannot run %s", program);
    complain(what, strerror(error));
    if (error == ENOENT && strpbrk(program, " ;|&<>$=") != nullptr) {
        /* Not a hint(), which needs a terminal: this mistake is most often made in a crontab. */
        fputs("No shell runs the command. For shell syntax, write `-- sh -c '...'`.\n", stderr);
    }
}

/* Returns 0 if `path` is an executable file, and otherwise the error that exec would give. */
static int check_file(const char *path)
{
    struct stat about;
    if (stat(path, &about) != 0) {
        return errno;
    }
    return S_ISREG(about.st_mode) && access(path, X_OK) == 0 ? 0 : EACCES;
}

/* As check_file(), for a name that is looked up in PATH. */
static int search_path(const char *name)
{
    const char *directories = getenv("PATH");
    int error = ENOENT;
    for (const char *at = directories != nullptr ? directories : PATH_DEFAULT;; at++) {
        char path[PATH_MAX];
        int len = (int)strcspn(at, ":");
        (void)snprintf(path, sizeof path, "%.*s%s%s", len, at, len > 0 ? "/" : "", name);
        error = access(path, F_OK) == 0 ? check_file(path) : error;
        at += len;
        if (error == 0 || *at == '\0') {
            return error;
        }
    }
}

int child_check_program(const char *program)
{
    bool is_path = program[0] == '\0' || strchr(program, '/') != nullptr;
    int error = is_path ? check_file(program) : search_path(program);
    if (error == 0) {
        return 0;
    }
    report_exec_error(program, error);
    return code_of_exec_error(error);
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

void child_override_signals(void)
{
    inherited_sigpipe = signal(SIGPIPE, SIG_IGN);
    inherited_sigchld = signal(SIGCHLD, SIG_DFL);
}

void child_restore_signals(void)
{
    (void)signal(SIGPIPE, inherited_sigpipe);
    (void)signal(SIGCHLD, inherited_sigchld);
}

void block_passed_signals(void)
{
    sigset_t signals;
    passed_signals(&signals);
    (void)sigprocmask(SIG_BLOCK, &signals, nullptr);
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
    while (sigtimedwait(&signals, nullptr, &(struct timespec){0}) > 0) {
    }
}

bool child_open(struct child *child, char *const *argv)
{
    *child = (struct child){.argv = argv, .gate_fd = -1};
    terminal_open(&child->terminal);
    discard_early_signals();
    sigset_t signals;
    passed_signals(&signals);
    (void)sigaddset(&signals, SIGCHLD);
    (void)sigaddset(&signals, SIGTSTP);
    (void)sigaddset(&signals, SIGCONT);
    (void)sigaddset(&signals, SIGTTIN);
    (void)sigaddset(&signals, SIGTTOU);
    (void)sigprocmask(SIG_BLOCK, &signals, nullptr);
    child->signal_fd = signalfd(-1, &signals, SFD_CLOEXEC | SFD_NONBLOCK);
    return child->signal_fd >= 0 && prctl(PR_SET_CHILD_SUBREAPER, 1) == 0;
}

void child_close(struct child *child)
{
    child_close_gate(child);
    terminal_close(&child->terminal);
    if (child->signal_fd >= 0) {
        (void)close(child->signal_fd);
    }
}

/* Runs in the child: waits for the parent's go-ahead on `gate_fd`, then executes the command. */
[[noreturn]] static void exec_command(char *const *argv, int gate_fd)
{
    char go = 0;
    sigset_t none;
    (void)sigemptyset(&none);
    (void)setpgid(0, 0);
    (void)sigprocmask(SIG_SETMASK, &none, nullptr);
    if (recv(gate_fd, &go, sizeof go, 0) != sizeof go) {
        _exit(CODE_UNRUNNABLE);
    }
    (void)execvp(argv[0], argv);
    int error = errno;
    (void)!send(gate_fd, &error, sizeof error, MSG_NOSIGNAL);
    _exit(code_of_exec_error(error));
}

bool child_fork(struct child *child, void (*prepare)(void))
{
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) != 0) {
        return false;
    }
    pid_t pid = fork();
    if (pid == 0) {
        (void)close(ends[0]);
        (void)signal(SIGPIPE, SIG_DFL);
        if (prepare != nullptr) {
            prepare();
        }
        exec_command(child->argv, ends[1]);
    }
    (void)close(ends[1]);
    child->gate_fd = ends[0];
    if (pid < 0) {
        return false;
    }
    child->pid = pid;
    (void)setpgid(pid, pid);
    return true;
}

void child_lend_terminal(struct child *child)
{
    child->reads = terminal_lend(&child->terminal, child->pid);
}

bool child_resume_at_terminal(struct child *child)
{
    if (!terminal_lend(&child->terminal, child->pid)) {
        return false;
    }
    child->reads = true;
    child_signal_group(child, SIGCONT);
    return true;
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

void child_start(struct child *child, bool keeps_files)
{
    char go = 1;
    if (!keeps_files) {
        let_go_of_files();
    }
    (void)send(child->gate_fd, &go, sizeof go, MSG_NOSIGNAL);
}

void child_close_gate(struct child *child)
{
    if (child->gate_fd < 0) {
        return;
    }
    int error = 0;
    if (recv(child->gate_fd, &error, sizeof error, MSG_DONTWAIT) == sizeof error) {
        report_exec_error(child->argv[0], error);
    }
    (void)close(child->gate_fd);
    child->gate_fd = -1;
}

/* --- while it runs ---------------------------------------------------------------------------- */

bool child_group_runs(const struct child *child)
{
    siginfo_t info;
    return child->pid > 0 && (!child->ended || waitid(P_PGID, (id_t)child->pid, &info,
                                                      WEXITED | WNOHANG | WNOWAIT) == 0);
}

void child_signal(const struct child *child, int number)
{
    if (child->pid > 0 && !child->ended) {
        (void)kill(child->pid, number); /* not reaped yet, so the pid cannot have been reused */
    }
}

void child_signal_group(const struct child *child, int number)
{
    if (child_group_runs(child)) {
        (void)kill(-child->pid, number); /* an unreaped member keeps the id from being reused */
    }
}

static void resume(struct child *child)
{
    if (child->reads && !child->ended) {
        (void)terminal_lend(&child->terminal, child->pid);
    }
    child_signal_group(child, SIGCONT);
}

bool child_next_signal(struct child *child, struct child_signal *out_signal)
{
    struct signalfd_siginfo info;
    while (read(child->signal_fd, &info, sizeof info) == sizeof info) {
        int number = (int)info.ssi_signo;
        bool from_kernel = info.ssi_code == SI_KERNEL;
        /* Do not pass on a SIGPIPE from our own write, or the terminal's stop of our own group. */
        bool own = (number == SIGPIPE && info.ssi_pid == (uint32_t)getpid()) ||
                   ((number == SIGTTIN || number == SIGTTOU) && from_kernel);
        if (number == SIGCONT) {
            resume(child);
        } else if (number != SIGCHLD && !own) {
            *out_signal = (struct child_signal){
                .number = number, .from_kernel = from_kernel, .sender = (pid_t)info.ssi_pid};
            return true;
        }
    }
    return false;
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
    (void)sigprocmask(SIG_UNBLOCK, &stop, nullptr);
    (void)sigprocmask(SIG_BLOCK, &stop, nullptr);
    return sigpending(&pending) == 0 && sigismember(&pending, SIGCONT) == 1;
}

/* Handles a stop of the command. If it needs the terminal and this process has it, the command gets
 * it and continues. Otherwise this process stops too, so that the shell notices, and a lease
 * expires unless the job is resumed in time. Editors stop themselves with SIGSTOP. */
static void note_stop(struct child *child, int signal_number)
{
    bool wants_terminal = signal_number == SIGTTIN || signal_number == SIGTTOU;
    if (child->terminal.fd < 0 || (signal_number == SIGSTOP && !child->terminal.lent)) {
        return; /* the process that stopped it will also resume it */
    }
    if (wants_terminal && child_resume_at_terminal(child)) {
        return;
    }
    terminal_take_back(&child->terminal, false);
    if (!stop_ourselves()) { /* there is no shell that could let it go on */
        if (wants_terminal) {
            child_signal_group(child, SIGHUP); /* as the kernel does to a group like that */
        }
        resume(child);
    }
}

void child_suspend(struct child *child)
{
    child_signal_group(child, SIGTSTP);
    if (child->ended) { /* otherwise child_reap() sees the command stop */
        note_stop(child, SIGTSTP);
    }
}

pid_t child_reap(struct child *child, int *out_status)
{
    pid_t pid = 0;
    while ((pid = waitpid(-1, out_status, WNOHANG | WUNTRACED)) > 0) {
        bool is_command = pid == child->pid && !child->ended;
        if (WIFSTOPPED(*out_status)) {
            if (is_command) {
                note_stop(child, WSTOPSIG(*out_status));
            }
            continue;
        }
        if (is_command) {
            child->ended = true;
            child->status = *out_status;
            terminal_take_back(&child->terminal, WIFSIGNALED(child->status));
        }
        return pid;
    }
    return 0;
}

int child_exit_code(const struct child *child)
{
    return WIFSIGNALED(child->status) ? CODE_SIGNALLED + WTERMSIG(child->status)
                                      : WEXITSTATUS(child->status);
}
