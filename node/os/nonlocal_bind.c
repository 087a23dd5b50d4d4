/* IP_FREEBIND is an option of IPv4, but Linux applies it to IPv6 sockets too. */
#include "node/os/nonlocal_bind.h"

#include <errno.h>
#include <netinet/in.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

void nonlocal_bind_allow(int fd)
{
    int on = 1;
    (void)setsockopt(fd, IPPROTO_IP, IP_FREEBIND, &on, sizeof on);
}

bool nonlocal_bind_allow_retry(const uv_handle_t *handle, int code)
{
    uv_os_fd_t fd = -1;
    if (code != UV_EADDRNOTAVAIL || uv_fileno(handle, &fd) != 0) {
        return false;
    }
    nonlocal_bind_allow(fd);
    return true;
}

bool nonlocal_bind_is_needed(const struct address *address)
{
    struct sockaddr_in6 v6 = {.sin6_family = AF_INET6};
    struct sockaddr_in v4 = {.sin_family = AF_INET};
    memcpy(&v6.sin6_addr, address->ip, sizeof v6.sin6_addr);
    memcpy(&v4.sin_addr, address->ip, sizeof v4.sin_addr);
    int fd = socket(address->v6 ? AF_INET6 : AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        return false;
    }
    int code = address->v6 ? bind(fd, (const struct sockaddr *)&v6, sizeof v6)
                           : bind(fd, (const struct sockaddr *)&v4, sizeof v4);
    bool missing = code != 0 && errno == EADDRNOTAVAIL;
    (void)close(fd);
    return missing;
}
