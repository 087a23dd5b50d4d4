/* Uses /dev/tty, the controlling terminal, wherever standard input and output are redirected. */
#include "client/cli/terminal.h"

#include <fcntl.h>
#include <unistd.h>

void terminal_open(struct terminal *terminal)
{
    *terminal = (struct terminal){.fd = open("/dev/tty", O_RDWR | O_CLOEXEC)};
}

void terminal_close(struct terminal *terminal)
{
    if (terminal->fd >= 0) {
        (void)close(terminal->fd);
        terminal->fd = -1;
    }
}

bool terminal_lend(struct terminal *terminal, pid_t group)
{
    if (terminal->fd < 0 || tcgetpgrp(terminal->fd) != getpgrp() ||
        tcgetattr(terminal->fd, &terminal->modes) != 0) {
        return false;
    }
    terminal->lent = tcsetpgrp(terminal->fd, group) == 0;
    return terminal->lent;
}

void terminal_take_back(struct terminal *terminal, bool broken)
{
    if (!terminal->lent) {
        return;
    }
    terminal->lent = false;
    (void)tcsetpgrp(terminal->fd, getpgrp());
    if (broken) {
        (void)tcsetattr(terminal->fd, TCSANOW, &terminal->modes);
    }
}
