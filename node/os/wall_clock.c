/* A clock that was never set shows 1970 or the date of its firmware. A time before the build date
 * is therefore treated as unknown. */
#include "node/os/wall_clock.h"

#include <time.h>

#include "fsm/base/units.h"

uint64_t node_wall_ms(void)
{
    struct timespec t;
    (void)clock_gettime(CLOCK_REALTIME, &t);
    return t.tv_sec < 0 ? 0 : (uint64_t)t.tv_sec * MS_PER_S + (uint64_t)t.tv_nsec / NS_PER_MS;
}

uint64_t node_wall_s(void)
{
    return node_wall_ms() / MS_PER_S;
}

uint64_t node_wall_known_s(void)
{
    uint64_t now_s = node_wall_s();
    return now_s < TENURE_BUILD_UNIX_S ? 0 : now_s;
}

uint64_t token_floor_now(void)
{
    uint64_t now_ms = node_wall_ms();
    return now_ms / MS_PER_S < TENURE_BUILD_UNIX_S ? 0 : now_ms * 1024;
}
