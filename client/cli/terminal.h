/* Controls which process group is in the foreground of the controlling terminal, and so may read it
 * and receives ^C. A command that runs in its own group has to be lent the terminal, which is taken
 * back afterwards. Without a terminal these functions do nothing. SIGTTOU must be blocked. */
#ifndef CLIENT_CLI_TERMINAL_H_
#define CLIENT_CLI_TERMINAL_H_

#include <sys/types.h>
#include <termios.h>

struct terminal {
    int fd; /* the controlling terminal, or -1 if there is none */
    bool lent;
    /* The terminal's settings from before terminal_lend() gave it to another process group. */
    struct termios modes;
};

void terminal_open(struct terminal *terminal);
void terminal_close(struct terminal *terminal);

/* Makes `group` the terminal's foreground process group. Returns false if there is no terminal or
 * this process is in the background. */
bool terminal_lend(struct terminal *terminal, pid_t group);

/* Makes this process's group the terminal's foreground group again, after terminal_lend(). Pass
 * `broken` if the group that had the terminal was killed and may have left it in any mode; the
 * saved settings are then restored. */
void terminal_take_back(struct terminal *terminal, bool broken);

#endif
