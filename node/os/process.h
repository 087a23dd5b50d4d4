/* Normalizes the state that a process inherits from its parent: descriptors, umask and signals. */
#ifndef NODE_OS_PROCESS_H_
#define NODE_OS_PROCESS_H_

/* Opens /dev/null in place of a closed standard descriptor. Otherwise a file of the node would get
 * that number, and with it whatever is printed. */
void process_open_standard_files(void);

/* Adjusts the umask so that new files keep all of the owner's permissions, and no other user can
 * write to them. */
void process_correct_umask(void);

/* Resets signal handling; tenured calls this before it starts a thread. Unblocks all signals but
 * SIGHUP. SIGTERM and SIGINT exit with code 0 until the node installs its handlers. Signals that
 * are commonly sent to reload, rotate logs or report an event, and that would kill the process, are
 * ignored. SIGQUIT and faults still dump core. */
void process_reset_signals(void);

/* Returns true if SIGHUP has arrived since the last call. Needs process_reset_signals(). */
bool process_take_sighup(void);

/* Sends READY=1 to the supervisor that NOTIFY_SOCKET names, if any; see sd_notify(3). Returns 0 or
 * an errno. */
int process_notify_started(void);

#endif
