/* The user's command as a child process, for `hold` and `run`: its start in its own process group,
 * the signals that are meant for it, job control at a terminal, and its end.
 *
 * The caller polls `signal_fd`, and then drains child_next_signal() and child_reap(). */
#ifndef CLIENT_CLI_CHILD_H_
#define CLIENT_CLI_CHILD_H_

#include <signal.h>
#include <sys/types.h>

#include "client/cli/terminal.h"

/* Callers only read the fields. */
struct child {
    char *const *argv; /* the command and its arguments, NULL-terminated */
    struct terminal terminal;
    int signal_fd; /* readable when a signal has arrived or any child process has changed state */
    /* A socket to the child. The parent tells the child through it to execute the command, and the
     * child sends back errno if that fails. */
    int gate_fd;
    pid_t pid;  /* the command's pid, which is also its process group id; 0 before the fork */
    bool reads; /* true if the command uses the terminal and gets it back after a stop */
    bool ended; /* true once the command has exited */
    int status; /* the command's wait status, once it has ended */
};

/* A signal that this process has received on the command's behalf. */
struct child_signal {
    int number;
    bool from_kernel; /* true if no process sent it, as with ^C at a terminal */
    pid_t sender;     /* 0 if it is the kernel, or outside this PID namespace */
};

/* Returns 0 if `program` names an executable file, directly or in PATH. Otherwise prints why not,
 * and returns the exit code that a shell would: 126 or 127. */
int child_check_program(const char *program);

/* Ignores SIGPIPE, and stops ignoring SIGCHLD, which would hide the exit codes of children. The
 * second function restores what this process had inherited; it is meant for a forked child. */
void child_override_signals(void);
void child_restore_signals(void);

/* Blocks the signals that are passed on to the command, except the job control signals, so that
 * none of them kills this process before the command starts. */
void block_passed_signals(void);

/* Directs this process's signals to `signal_fd`, and makes it adopt orphans. Returns false on
 * failure. Call child_close() in either case. */
bool child_open(struct child *child, char *const *argv);
void child_close(struct child *child);

/* Forks the child, which calls `prepare` unless that is NULL, and then waits for child_start() or
 * child_close_gate(). Returns false if a process or a descriptor could not be created. */
bool child_fork(struct child *child, void (*prepare)(void));

/* Gives the command the terminal now, if this process has it. Without this call the command gets
 * the terminal when it first needs it. */
void child_lend_terminal(struct child *child);

/* Gives the terminal to a command that has tried to use it, and resumes the command's group.
 * Returns false if this process does not have the terminal. */
bool child_resume_at_terminal(struct child *child);

/* Lets the child execute the command. Unless `keeps_files`, this process gives up its standard
 * input and output. */
void child_start(struct child *child, bool keeps_files);

/* Makes a child that still waits exit, and prints the exec error if one has arrived. It does not
 * wait for one, since before exec the child may be stopped or hang in a file system. */
void child_close_gate(struct child *child);

/* Returns true while the command, or a process that it left in its group, is not yet reaped. */
bool child_group_runs(const struct child *child);

/* Send a signal to the command alone, or to its process group. They do nothing if that is gone. */
void child_signal(const struct child *child, int number);
void child_signal_group(const struct child *child, int number);

/* Passes SIGTSTP on. At a terminal this process stops too, once the command has stopped or ended.
 */
void child_suspend(struct child *child);

/* Reads the next signal that the caller should pass on. Returns false if none is pending. */
bool child_next_signal(struct child *child, struct child_signal *out_signal);

/* Reaps one child of this process, whether the command or another, and returns its pid and wait
 * status. Returns 0 if none has exited. If the terminal has stopped the command, this process may
 * stop here too. */
pid_t child_reap(struct child *child, int *out_status);

/* Returns the exit code of the ended command: 128 + N if signal N ended it, and 126 or 127 if it
 * could not be run. */
int child_exit_code(const struct child *child);

#endif
