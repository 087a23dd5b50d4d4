/* What a call costs where the node is in the same process, beside the same call of another process,
 * which has a socket in between: system calls everywhere, times with an argument, on a machine that
 * does nothing else (`tests/bench/run direct`). */
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include "tests/node/host_bed.h"
#include "tests/unit.h"

#define CALLS  2000u
#define BLOCKS 10u /* of each kind, in turns; the best one counts, as others share the machine */

#define ANY_CORE (-1)

static bool times_count;

struct cost {
    uint64_t cpu_us; /* of caller and node */
    uint64_t median_ns;
};

/* read() and write() and their like, of the whole process; not what sockets have of their own. */
struct traffic {
    uint64_t reads;
    uint64_t writes;
};

static uint64_t cpu_now_us(void)
{
    struct rusage used;
    assert_int_equal(getrusage(RUSAGE_SELF, &used), 0);
    return (uint64_t)(used.ru_utime.tv_sec + used.ru_stime.tv_sec) * 1000000u +
           (uint64_t)(used.ru_utime.tv_usec + used.ru_stime.tv_usec);
}

static struct traffic traffic_now(void)
{
    struct traffic traffic = {0};
    char line[64];
    FILE *file = fopen("/proc/self/io", "r");
    assert_non_null(file);
    while (fgets(line, sizeof line, file) != nullptr) {
        if (strncmp(line, "syscr: ", 7) == 0) {
            traffic.reads = strtoull(line + 7, nullptr, 10);
        } else if (strncmp(line, "syscw: ", 7) == 0) {
            traffic.writes = strtoull(line + 7, nullptr, 10);
        }
    }
    (void)fclose(file);
    return traffic;
}

static int by_size(const void *a, const void *b)
{
    uint64_t left = *(const uint64_t *)a;
    uint64_t right = *(const uint64_t *)b;
    return left < right ? -1 : left > right;
}

static struct cost measure(struct tenure_client *client)
{
    static uint64_t times[CALLS];
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {.stale = true, .items = &item, .item_count = 1};
    uint64_t cpu_us = cpu_now_us();
    for (unsigned i = 0; i < CALLS; i++) {
        struct tenure_reply *reply = nullptr;
        uint64_t begin_ns = tenure_now_ns();
        assert_int_equal(tenure_owner(client, &call, &reply, nullptr), TENURE_ERROR_NONE);
        times[i] = tenure_now_ns() - begin_ns;
        tenure_reply_free(reply);
    }
    cpu_us = cpu_now_us() - cpu_us;
    qsort(times, CALLS, sizeof times[0], by_size);
    return (struct cost){.cpu_us = cpu_us, .median_ns = times[CALLS / 2]};
}

/* By the socket, from another process. */
static struct cost measure_outside(const char *socket)
{
    int ends[2];
    assert_int_equal(pipe(ends), 0);
    uint64_t cpu_us = cpu_now_us();
    pid_t child = fork();
    if (child == 0) {
        const struct tenure_options options = {.socket = socket};
        struct tenure_client *client = nullptr;
        if (tenure_client_create(&options, &client, nullptr) != TENURE_ERROR_NONE) {
            _exit(1);
        }
        struct cost cost = measure(client);
        _exit(write(ends[1], &cost, sizeof cost) == (ssize_t)sizeof cost ? 0 : 1);
    }
    (void)close(ends[1]);
    struct cost cost = {0};
    assert_int_equal(read(ends[0], &cost, sizeof cost), sizeof cost);
    (void)close(ends[0]);
    assert_int_equal(waitpid(child, nullptr, 0), child);
    cost.cpu_us += cpu_now_us() - cpu_us;
    return cost;
}

static void take_better(struct cost *best, struct cost cost)
{
    best->cpu_us = cost.cpu_us < best->cpu_us ? cost.cpu_us : best->cpu_us;
    best->median_ns = cost.median_ns < best->median_ns ? cost.median_ns : best->median_ns;
}

/* This thread, and what it starts from now on, runs on that one of the allowed cores. */
static void stay_on(const cpu_set_t *allowed, int core_idx)
{
    cpu_set_t cores = *allowed;
    int idx = 0;
    for (size_t core = 0; core < CPU_SETSIZE && core_idx != ANY_CORE; core++) {
        if (CPU_ISSET(core, allowed) && idx++ != core_idx % CPU_COUNT(allowed)) {
            CPU_CLR(core, &cores);
        }
    }
    assert_int_equal(sched_setaffinity(0, sizeof cores, &cores), 0);
}

/* A wake-up at most, and seven tenths of a socket. */
static void compare(int node_core_idx, int caller_core_idx)
{
    cpu_set_t allowed;
    assert_int_equal(sched_getaffinity(0, sizeof allowed, &allowed), 0);
    char folder[64];
    host_open(folder);
    stay_on(&allowed, node_core_idx);
    struct host_node *host = host_start(folder, "a", nullptr);
    stay_on(&allowed, caller_core_idx);
    host_found(host);
    host_take(host->client, "box", "one");

    struct cost direct = {UINT64_MAX, UINT64_MAX};
    struct cost socket = {UINT64_MAX, UINT64_MAX};
    struct traffic sum = {0};
    for (unsigned block = 0; block < BLOCKS; block++) {
        take_better(&socket, measure_outside(host->socket));
        struct traffic before = traffic_now();
        take_better(&direct, measure(host->client));
        struct traffic after = traffic_now();
        sum.reads += after.reads - before.reads;
        sum.writes += after.writes - before.writes;
    }
    host_stop(host);
    host_close(folder);
    stay_on(&allowed, ANY_CORE);

    print_message(
        "a call of another process: %.1f us of cpu, median %.1f us; of this one: %.1f, %.1f, "
        "%.2f reads, %.2f writes\n",
        (double)socket.cpu_us / CALLS, (double)socket.median_ns / 1000,
        (double)direct.cpu_us / CALLS, (double)direct.median_ns / 1000,
        (double)sum.reads / (BLOCKS * CALLS), (double)sum.writes / (BLOCKS * CALLS));
    /* One of each wakes the loop; a node that runs for a while does little else. */
    uint64_t calls_max = BLOCKS * CALLS + BLOCKS * CALLS / 20;
    assert_true(sum.reads <= calls_max && sum.writes <= calls_max);
    assert_true(!times_count || 10 * direct.cpu_us <= 7 * socket.cpu_us);
    assert_true(!times_count || direct.median_ns <= socket.median_ns);
}

UNIT(test_direct_cost__where_the_scheduler_puts_them)
{
    compare(ANY_CORE, ANY_CORE);
}

UNIT(test_direct_cost__on_one_core)
{
    compare(0, 0);
}

/* Here a wake-up costs most: a core has to be woken, too. */
UNIT(test_direct_cost__on_two_cores)
{
    compare(0, 1);
}

int main(int argc, char **argv)
{
    times_count = argc > 1 && strcmp(argv[1], "times") == 0;
#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
    (void)puts("test_direct_cost: skipped, a sanitizer costs more than what is measured");
    return 77;
#endif
    return unit_main(times_count ? 1 : argc, argv);
}
