/* The one place with state of its own: none of these functions takes any. */
#define OPENSSL_SUPPRESS_DEPRECATED /* a provider would say no more than these six functions */
#include "tests/sim/sim_machine.h"

#include <openssl/rand.h>
#include <sodium.h>
#include <string.h>
#include <sys/random.h>
#include <time.h>

#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "node/cluster/trust/credentials.h"
#include "node/os/wall_clock.h"
#include "tests/sim/sim.h"

#define BUILD_S 1700000000u /* the product knows that an earlier date is wrong */

static struct {
    struct rng rng;
    const struct sim *sim;
    unsigned idx; /* of the node that runs */
    int64_t errors_s[SIM_NODES_MAX];
} machine;

static void draw(void *out, size_t len)
{
    uint8_t *bytes = out;
    while (len > 0) {
        uint64_t word = rng_next(&machine.rng);
        size_t part = min_u64(len, sizeof word);
        memcpy(bytes, &word, part);
        bytes += part;
        len -= part;
    }
}

static int draw_for_openssl(unsigned char *out, int len)
{
    draw(out, (size_t)len);
    return 1;
}

static int is_seeded(void)
{
    return 1;
}

static const char *name_of_source(void)
{
    return "the seed of a simulated run";
}

static uint32_t draw_number(void)
{
    uint32_t number = 0;
    draw(&number, sizeof number);
    return number;
}

/* OpenSSL draws more the first time that a process uses it: not in the run. */
static void warm_up(void)
{
    struct credentials credentials;
    credentials_init(&credentials);
    credentials_bootstrap(&credentials, &(struct certificate_subject){.node_id = 1}, node_wall_s());
    credentials_deinit(&credentials);
}

void sim_machine_begin(const struct sim *sim)
{
    static const RAND_METHOD for_openssl = {
        .bytes = draw_for_openssl,
        .pseudorand = draw_for_openssl,
        .status = is_seeded,
    };
    static struct randombytes_implementation for_sodium = {
        .implementation_name = name_of_source,
        .random = draw_number,
        .buf = draw,
    };
    machine.sim = sim;
    machine.idx = 0;
    memset(machine.errors_s, 0, sizeof machine.errors_s);
    rng_init(&machine.rng, 0);
    CHECK(RAND_set_rand_method(&for_openssl) == 1);
    CHECK(randombytes_set_implementation(&for_sodium) == 0);
    warm_up();
    rng_init(&machine.rng, ~sim->config.seed);
}

void sim_machine_run_on(unsigned idx)
{
    CHECK(idx < SIM_NODES_MAX);
    machine.idx = idx;
}

bool sim_machine_set_date(unsigned idx, int64_t error_s)
{
    bool changed = machine.errors_s[idx] != error_s;
    machine.errors_s[idx] = error_s;
    return changed;
}

ssize_t getrandom(void *out, size_t len, unsigned)
{
    draw(out, len);
    return (ssize_t)len;
}

int clock_gettime(clockid_t, struct timespec *out_time)
{
    uint64_t now_ns = machine.sim->clock.now_ns;
    *out_time = (struct timespec){
        .tv_sec = (time_t)(SIM_MACHINE_START_S + machine.sim->asleep_s + now_ns / NS_PER_S) +
                  machine.errors_s[machine.idx],
        .tv_nsec = (long)(now_ns % NS_PER_S),
    };
    return 0;
}

uint64_t node_wall_ms(void)
{
    struct timespec now;
    (void)clock_gettime(CLOCK_REALTIME, &now);
    return (uint64_t)now.tv_sec * MS_PER_S + (uint64_t)now.tv_nsec / NS_PER_MS;
}

uint64_t node_wall_s(void)
{
    return node_wall_ms() / MS_PER_S;
}

uint64_t node_wall_known_s(void)
{
    return node_wall_s() < BUILD_S ? 0 : node_wall_s();
}
