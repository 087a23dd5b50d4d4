/* The state that a process inherits from whatever started it: descriptors, umask, signals. */
#ifndef NODE_OS_PROCESS_H_
#define NODE_OS_PROCESS_H_

/* Opens /dev/null in place of a closed standard descriptor. Otherwise a file of the node would get
 * that number, and with it whatever is printed. */
void process_open_standard_files(void);

/* The owner may use the files that this process creates, and no other user may write to them. */
void process_correct_umask(void);

/* For tenured, before it starts a thread. No signal is blocked. SIGTERM and SIGINT end the process
 * with code 0 until the node catches them. Signals that are sent to reload, rotate logs or report
 * an event, and that would kill it, are ignored; SIGQUIT and faults still dump core. */
void process_reset_signals(void);

/* Sends READY=1 to the supervisor that NOTIFY_SOCKET names, if any; see sd_notify(3). Returns 0 or
 * an errno. */
int process_notify_started(void);

#endif
