/* Keeps a reader of standard error that hangs from blocking `tenure run`.
 *
 * While the relay runs, the stream `stderr` writes to a pipe, and a thread copies that pipe to
 * descriptor 2. Messages that do not fit into the pipe are dropped. Descriptor 2 itself stays in
 * blocking mode, because the command shares it. */
#ifndef CLIENT_CLI_RUN_LOG_RELAY_H_
#define CLIENT_CLI_RUN_LOG_RELAY_H_

/* If a pipe or a thread cannot be created, `stderr` stays as it is. */
void log_relay_start(void);

/* Waits briefly for the last messages to be written, and restores `stderr`. */
void log_relay_stop(void);

/* Restores `stderr` in a forked child, which closes the pipe. */
void log_relay_bypass(void);

#endif
