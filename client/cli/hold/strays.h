/* Finds and ends the strays of a command: its descendants that have made a process group of their
 * own, as `timeout` and a shell with job control do. A process that has called setsid() is no
 * stray, nor are its descendants.
 *
 * A search starts from the command's group and from the orphans that `tenure` has adopted. What it
 * finds is remembered, since a process cannot be traced once another process has adopted it.
 * Without a /proc of this PID namespace, nothing is found.
 *
 * Nothing here allocates or locks, so the watchdog may use its copy of the struct. */
#ifndef CLIENT_CLI_HOLD_STRAYS_H_
#define CLIENT_CLI_HOLD_STRAYS_H_

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/* The most processes that are tracked at a time. Others are found as these end. */
#define STRAYS_MAX 4096u

struct job_process {
    uint64_t start; /* in clock ticks; tells it from a later process with the same pid */
    pid_t pid;
    pid_t parent;
    pid_t group;
    bool is_asked; /* true once strays_ask_orphans() has signalled its group */
};

/* The fields are private. */
struct strays {
    pid_t session;
    pid_t group;    /* the command's; 0 once the id may have been reused */
    pid_t adopter;  /* `tenure`, if all that it adopts in the session is the command's; else 0 */
    uint64_t since; /* no process that started before this tick is the command's */
    size_t count;
    struct job_process processes[STRAYS_MAX]; /* the strays, and the members of `group` */
};

/* Call it in the parent of `command`, before that executes. `has_children` is true if the caller
 * has other children. The command's group id must stay in use until strays_forget_group(). */
void strays_init(struct strays *strays, pid_t command, bool has_children);
void strays_forget_group(struct strays *strays);

/* Searches, and returns true if a stray or a member of the command's group runs. Call it before a
 * signal that may end the parent of a stray. */
bool strays_find(struct strays *strays);

/* Signals the group of each stray that has lost its parent, once. Other strays are left to their
 * parents: an inner `hold` passes a signal on, and a second one makes many programs quit at once.
 */
void strays_ask_orphans(struct strays *strays, int number);

/* Sends SIGKILL to the command's group and to all strays. It does not wait for their end. */
void strays_kill(struct strays *strays);

#endif
