/* Hosts of a network that exists only for one test: `virtual_hosts COUNT`, as root.
 *
 * Each host is a network namespace with one interface, 10.77.0.1 for the first; this program is the
 * wire between them, packet by packet, so that connections meet what a bad network does to them and
 * neither firewall nor bridge of the machine is touched. Each host's namespace is printed as a path
 * for `nsenter --net=`; nothing has a name, and everything is gone when this and what runs on the
 * hosts has ended. Then it obeys lines on standard input, answers each with `ok` and ends with
 * them:
 *
 *   FROM TO DELAY_MS LOST_PER_MILLE [PROTOCOL]    the way from one host to another, from 0 on
 *
 * The delay may have a fraction. 1000 per mille is a cut in that direction. With a protocol
 * (6: TCP, 17: UDP) only its packets get lost. */
#include <errno.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <netinet/in.h>
#include <poll.h>
#include <sched.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "fsm/base/rng.h"

#define HOSTS_MAX      12u
#define NETWORK        0x0a4d0000u /* 10.77.0.0 */
#define PACKET_LEN_MAX 2048u       /* the interfaces carry 1,500 bytes */
#define WAITING_MAX    4096u       /* packets on one slow way; a full one loses what comes */
#define READ_AT_ONCE   64u
#define NS_PER_MS      1000000u
#define NS_PER_S       1000000000u

struct packet {
    uint64_t due_ns;
    size_t len;
    uint8_t bytes[PACKET_LEN_MAX];
};

/* From one host to another. What waits is in the order in which it came. */
struct way {
    uint64_t delay_ns;
    uint64_t lost_per_mille;
    unsigned long lost_protocol; /* 0: all */
    struct packet *waiting; /* a ring of WAITING_MAX, made when first needed */
    size_t first;
    size_t count;
};

struct network {
    unsigned host_count;
    int hosts[HOSTS_MAX]; /* the wire's end of each interface */
    struct way ways[HOSTS_MAX][HOSTS_MAX];
    struct rng rng;
};

static void host_create(struct network *network, unsigned host);
static void interface_up(const char *name, uint32_t address);
static void carry(struct network *network, unsigned from);
static void put(struct network *network, struct way *way, int to, const struct packet *packet);
static bool deliver_due(struct network *network, struct timespec *out_wait);
static bool obey(struct network *network);
static uint64_t now_ns(void);
static void network_destroy(struct network *network);
static void fail(const char *what);

int main(int argc, char **argv)
{
    struct network *network = calloc(1, sizeof *network);
    unsigned long count = argc == 2 ? strtoul(argv[1], nullptr, 10) : 0;
    if (network == nullptr || count < 2 || count > HOSTS_MAX) {
        (void)fprintf(stderr, "usage: virtual_hosts 2..%u\n", HOSTS_MAX);
        return 2;
    }
    rng_init(&network->rng, now_ns());
    while (network->host_count < count) {
        host_create(network, network->host_count);
        network->host_count++;
    }
    struct pollfd ready[HOSTS_MAX + 1] = {{.fd = STDIN_FILENO, .events = POLLIN}};
    for (unsigned host = 0; host < count; host++) {
        ready[host + 1] = (struct pollfd){.fd = network->hosts[host], .events = POLLIN};
    }
    (void)prctl(PR_SET_TIMERSLACK, 1ul); /* by default each delay would be 50 us longer */
    for (;;) {
        struct timespec wait;
        bool has_waiting = deliver_due(network, &wait);
        if (ppoll(ready, count + 1, has_waiting ? &wait : nullptr, nullptr) < 0 && errno != EINTR) {
            fail("poll");
        }
        for (unsigned host = 0; host < count; host++) {
            if ((ready[host + 1].revents & POLLIN) != 0) {
                carry(network, host);
            }
        }
        if (ready[0].revents != 0 && !obey(network)) {
            network_destroy(network);
            return 0;
        }
    }
}

static void network_destroy(struct network *network)
{
    for (unsigned idx = 0; idx < HOSTS_MAX * HOSTS_MAX; idx++) {
        free(network->ways[idx / HOSTS_MAX][idx % HOSTS_MAX].waiting);
    }
    free(network);
}

static uint64_t now_ns(void)
{
    struct timespec now;
    (void)clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * NS_PER_S + (uint64_t)now.tv_nsec;
}

static void fail(const char *what)
{
    (void)fprintf(stderr, "virtual_hosts: %s: %s\n", what, strerror(errno));
    exit(1);
}

/* The namespace lives as long as its descriptor, which others open through /proc. */
static void host_create(struct network *network, unsigned host)
{
    if (unshare(CLONE_NEWNET) != 0) {
        fail("a network namespace");
    }
    int space = open("/proc/self/ns/net", O_RDONLY | O_CLOEXEC);
    int wire = open("/dev/net/tun", O_RDWR | O_NONBLOCK | O_CLOEXEC);
    struct ifreq request = {.ifr_name = "eth0"};
    request.ifr_flags = IFF_TUN | IFF_NO_PI;
    if (space < 0 || wire < 0 || ioctl(wire, TUNSETIFF, &request) != 0) {
        fail("/dev/net/tun");
    }
    interface_up("lo", INADDR_LOOPBACK);
    interface_up("eth0", NETWORK + host + 1);
    network->hosts[host] = wire;
    (void)printf("/proc/%d/fd/%d\n", getpid(), space);
    (void)fflush(stdout);
}

static void interface_up(const char *name, uint32_t address)
{
    int control = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    struct ifreq request = {0};
    memcpy(request.ifr_name, name, strlen(name) + 1);
    struct sockaddr_in in = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(address)};
    memcpy(&request.ifr_addr, &in, sizeof in);
    bool set = control >= 0 && ioctl(control, SIOCSIFADDR, &request) == 0;
    in.sin_addr.s_addr = htonl(0xffffff00u);
    memcpy(&request.ifr_netmask, &in, sizeof in);
    set = set && ioctl(control, SIOCSIFNETMASK, &request) == 0;
    request.ifr_flags = IFF_UP | IFF_RUNNING;
    if (!set || ioctl(control, SIOCSIFFLAGS, &request) != 0) {
        fail(name);
    }
    (void)close(control);
}

/* Takes what the host has sent; the last byte of an address says whom it is for. */
static void carry(struct network *network, unsigned from)
{
    struct packet packet;
    for (unsigned i = 0; i < READ_AT_ONCE; i++) {
        ssize_t len = read(network->hosts[from], packet.bytes, sizeof packet.bytes);
        if (len <= 0) {
            return;
        }
        unsigned to = packet.bytes[19] - 1u;
        bool is_ipv4 = len >= 20 && packet.bytes[0] >> 4 == 4;
        if (is_ipv4 && to < network->host_count && to != from) {
            packet.len = (size_t)len;
            put(network, &network->ways[from][to], network->hosts[to], &packet);
        }
    }
}

static void put(struct network *network, struct way *way, int to, const struct packet *packet)
{
    bool may_be_lost = way->lost_protocol == 0 || way->lost_protocol == packet->bytes[9];
    if (may_be_lost && rng_below(&network->rng, 1000) < way->lost_per_mille) {
        return;
    }
    if (way->delay_ns == 0 && way->count == 0) {
        (void)!write(to, packet->bytes, packet->len); /* a host that takes nothing loses it */
        return;
    }
    if (way->waiting == nullptr) {
        way->waiting = calloc(WAITING_MAX, sizeof *way->waiting);
    }
    if (way->waiting == nullptr || way->count == WAITING_MAX) {
        return;
    }
    struct packet *place = &way->waiting[(way->first + way->count) % WAITING_MAX];
    place->due_ns = now_ns() + way->delay_ns;
    place->len = packet->len;
    memcpy(place->bytes, packet->bytes, packet->len);
    way->count++;
}

/* Delivers what has waited long enough; true if more waits, and then how long the next one must. */
static bool deliver_due(struct network *network, struct timespec *out_wait)
{
    uint64_t now = now_ns();
    uint64_t next_ns = UINT64_MAX;
    for (unsigned idx = 0; idx < network->host_count * network->host_count; idx++) {
        unsigned to = idx % network->host_count;
        struct way *way = &network->ways[idx / network->host_count][to];
        while (way->count > 0 && way->waiting[way->first].due_ns <= now) {
            const struct packet *packet = &way->waiting[way->first];
            (void)!write(network->hosts[to], packet->bytes, packet->len);
            way->first = (way->first + 1) % WAITING_MAX;
            way->count--;
        }
        if (way->count > 0 && way->waiting[way->first].due_ns < next_ns) {
            next_ns = way->waiting[way->first].due_ns;
        }
    }
    *out_wait = (struct timespec){.tv_sec = (time_t)((next_ns - now) / NS_PER_S),
                                  .tv_nsec = (long)((next_ns - now) % NS_PER_S)};
    return next_ns != UINT64_MAX;
}

/* One line; false at the end of the input. */
static bool obey(struct network *network)
{
    char line[128];
    size_t len = 0;
    while (len < sizeof line - 1 && read(STDIN_FILENO, &line[len], 1) == 1 && line[len] != '\n') {
        len++;
    }
    if (len == 0) {
        return false;
    }
    line[len] = '\0';
    char *rest = line;
    unsigned long from = strtoul(rest, &rest, 10);
    unsigned long to = strtoul(rest, &rest, 10);
    double delay_ms = strtod(rest, &rest);
    unsigned long lost_per_mille = strtoul(rest, &rest, 10);
    unsigned long lost_protocol = strtoul(rest, &rest, 10);
    if (from >= network->host_count || to >= network->host_count || from == to) {
        errno = EINVAL;
        fail(line);
    }
    network->ways[from][to].delay_ns = (uint64_t)(delay_ms * NS_PER_MS);
    network->ways[from][to].lost_per_mille = lost_per_mille;
    network->ways[from][to].lost_protocol = lost_protocol;
    (void)printf("ok\n");
    (void)fflush(stdout);
    return true;
}
