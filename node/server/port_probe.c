/* The probe connects and closes again without sending anything, which is harmless to a node. */
#include "node/server/port_probe.h"

#include <errno.h>
#include <netinet/in.h>
#include <poll.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "node/os/address.h"

static int begin(const struct address *address, int fd)
{
    struct sockaddr_in6 v6 = {.sin6_family = AF_INET6, .sin6_port = htons(address->port)};
    struct sockaddr_in v4 = {.sin_family = AF_INET, .sin_port = htons(address->port)};
    memcpy(&v6.sin6_addr, address->ip, sizeof v6.sin6_addr);
    memcpy(&v4.sin_addr, address->ip, sizeof v4.sin_addr);
    return address->v6 ? connect(fd, (const struct sockaddr *)&v6, sizeof v6)
                       : connect(fd, (const struct sockaddr *)&v4, sizeof v4);
}

bool port_probe(const char *text, int wait_ms)
{
    struct address address;
    if (address_parse(slice_text(text), &address) != STATUS_OK) {
        return false;
    }
    int fd = socket(address.v6 ? AF_INET6 : AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        return false;
    }
    struct pollfd connecting = {.fd = fd, .events = POLLOUT};
    int error = 0;
    socklen_t len = sizeof error;
    bool open = begin(&address, fd) == 0 ||
                (errno == EINPROGRESS && poll(&connecting, 1, wait_ms) == 1 &&
                 getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &len) == 0 && error == 0);
    (void)close(fd);
    return open;
}
