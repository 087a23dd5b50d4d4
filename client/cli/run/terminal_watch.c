/* The helper needs no parent-death signal, since the command's whole group dies with its parent. */
#include "client/cli/run/terminal_watch.h"

#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

/* Ends the helper if its parent sends it. Linux delivers this signal after all other pending ones,
 * and never merges it with one from another sender. */
#define SIGNAL_END SIGRTMAX

[[noreturn]] static void report_signals(pid_t parent)
{
    const int numbers[] = {SIGINT, SIGQUIT, SIGHUP, SIGTTIN, SIGTTOU, SIGNAL_END};
    sigset_t signals;
    (void)sigemptyset(&signals);
    for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++) {
        (void)sigaddset(&signals, numbers[i]);
    }
    for (;;) {
        siginfo_t info = {0};
        int number = sigwaitinfo(&signals, &info);
        if (number == SIGNAL_END && info.si_pid == parent) {
            _exit(0);
        }
        if (number > 0 && info.si_code == SI_KERNEL) {
            (void)kill(parent, number);
        }
    }
}

bool terminal_watch_start(struct terminal_watch *watch, pid_t group)
{
    pid_t parent = getpid();
    pid_t pid = fork();
    if (pid == 0) {
        (void)setpgid(0, group);
        closefrom(STDIN_FILENO);
        report_signals(parent);
    }
    if (pid < 0) {
        return false;
    }
    (void)setpgid(pid, group);
    *watch = (struct terminal_watch){.pid = pid, .runs = true};
    return true;
}

void terminal_watch_on_exit(struct terminal_watch *watch, pid_t pid)
{
    watch->runs = watch->runs && pid != watch->pid;
}

void terminal_watch_stop(struct terminal_watch *watch)
{
    if (watch->runs) {
        (void)kill(watch->pid, SIGNAL_END);
        (void)kill(watch->pid, SIGCONT);
        (void)waitpid(watch->pid, nullptr, 0);
        watch->runs = false;
    }
}
