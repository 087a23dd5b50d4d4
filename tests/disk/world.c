/* See the header. */
#include "tests/disk/world.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

struct world *world;

void *world_share(size_t len)
{
    void *memory = mmap(nullptr, len, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    CHECK(memory != MAP_FAILED);
    return memory;
}

void world_reset(uint64_t seed)
{
    rng_init(&world->rng, seed);
    world->now_ms = 1000;
    world->segment_len = (size_t)4096 << between(0, 3);
    /* Long entries fill many segments. Short ones often fill a segment to its last bytes. */
    world->entry_words_max = chance(500) ? world->segment_len / 256 : 4;
    world->turn_per_mille = chance(700) ? 700 : 150;
    world->joins = chance(200);
    world->calls_fail = chance(750);
    world->may_be_torn = false;
    world->failure[0] = '\0';
}

uint64_t between(uint64_t low, uint64_t high)
{
    CHECK(low <= high);
    return low + rng_below(&world->rng, high - low + 1);
}

bool chance(unsigned per_mille)
{
    return rng_chance(&world->rng, per_mille);
}

const char *base_name(const char *path)
{
    const char *slash = strrchr(path, '/');
    return slash != nullptr ? slash + 1 : path;
}

void path_of(int fd, char out_path[PATH_MAX])
{
    char link[32];
    (void)snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t len = readlink(link, out_path, PATH_MAX - 1);
    out_path[len > 0 ? len : 0] = '\0';
}

void say(const char *format, ...)
{
    if (world->verbose) {
        va_list args;
        va_start(args, format);
        (void)vprintf(format, args);
        va_end(args);
        (void)putchar('\n');
    }
}

void expect(bool holds, const char *format, ...)
{
    if (!holds) {
        va_list args;
        va_start(args, format);
        (void)vsnprintf(world->failure, sizeof world->failure, format, args);
        va_end(args);
        _exit(1);
    }
}
