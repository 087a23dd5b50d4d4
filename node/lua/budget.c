/* The kernel's timers of processor time fire only at its tick, which is longer than the small
 * budget. So a timer of real time fires often, and its handler reads the processor time. */
#include "node/lua/budget.h"

#include <setjmp.h>
#include <signal.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "node/lua/heap.h"

#define HOOK_INSTRUCTIONS 1000
#define TIMER_US          1000

static struct {
    struct budget budget;
    struct heap *heap;
    lua_State *lua;
    sigjmp_buf way_out;
    uint64_t instructions;
    volatile uint64_t deadline_cpu_ns; /* 0 until the timer's first signal in this run */
    volatile sig_atomic_t running;
    volatile sig_atomic_t fragile;
} meter;

static void set_timer(suseconds_t interval_us)
{
    const struct timeval interval = {.tv_usec = interval_us};
    CHECK(setitimer(ITIMER_REAL, &(struct itimerval){interval, interval}, nullptr) == 0);
}

/* Most runs end before the first signal, and so never pay for reading the clock. */
static void on_timer(int)
{
    struct timespec now;
    if (meter.running == 0 || clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now) != 0) {
        return;
    }
    uint64_t now_ns = (uint64_t)now.tv_sec * NS_PER_S + (uint64_t)now.tv_nsec;
    if (meter.deadline_cpu_ns == 0) {
        meter.deadline_cpu_ns = now_ns + meter.budget.cpu_ns;
    } else if (now_ns >= meter.deadline_cpu_ns) {
        budget_abort();
    }
}

static void on_instructions(lua_State *, lua_Debug *)
{
    meter.instructions += HOOK_INSTRUCTIONS;
    if (meter.instructions > meter.budget.instructions) {
        budget_abort();
    }
}

static void *on_allocation(void *ctx, void *block, size_t old_len, size_t new_len)
{
    void *moved = heap_resize(ctx, block, old_len, new_len);
    if (moved == nullptr && new_len > 0) {
        budget_abort();
    }
    return moved;
}

void budget_init(const struct budget *budget, void (*prepare)(lua_State *lua, void *ctx), void *ctx)
{
    meter.budget = *budget;
    meter.heap = heap_create(budget->memory_len);
    meter.lua = lua_newstate(on_allocation, meter.heap);
    prepare(meter.lua, ctx);
    lua_settop(meter.lua, 0);
    (void)lua_gc(meter.lua, LUA_GCCOLLECT, 0);
    (void)lua_sethook(meter.lua, on_instructions, LUA_MASKCOUNT, HOOK_INSTRUCTIONS);
    heap_save(meter.heap);
    const struct sigaction action = {.sa_handler = on_timer, .sa_flags = SA_NODEFER | SA_RESTART};
    CHECK(sigaction(SIGALRM, &action, nullptr) == 0);
}

bool budget_run(void (*run)(void *ctx), void *ctx)
{
    if (sigsetjmp(meter.way_out, 0) != 0) {
        set_timer(0);
        return false;
    }
    meter.instructions = 0;
    meter.deadline_cpu_ns = 0;
    meter.running = 1;
    set_timer(TIMER_US);
    run(ctx);
    meter.running = 0;
    set_timer(0);
    return true;
}

lua_State *budget_fresh_state(void)
{
    heap_restore(meter.heap);
    return meter.lua;
}

void budget_abort(void)
{
    if (meter.running == 0 || meter.fragile != 0) {
        _exit(1);
    }
    meter.running = 0;
    siglongjmp(meter.way_out, 1);
}

void budget_set_fragile(bool fragile)
{
    meter.fragile = fragile ? 1 : 0;
}
