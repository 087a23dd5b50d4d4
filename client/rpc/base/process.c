/* The stamp has a fork generation, which lies in a page that the kernel clears in every child that
 * has memory of its own (MADV_WIPEONFORK, Linux 4.14). A process that finds it cleared draws the
 * next number from a counter that it has inherited. Where the kernel cannot do that, a fork handler
 * clears it, and the stamp also has the pid, for a child that was made without the handlers. */
#include "client/rpc/base/process.h"

#include <pthread.h>
#include <stdatomic.h>
#include <sys/auxv.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client/tenure.h"
#include "fsm/base/check.h"

#define HOST_PID_NAMESPACE 0xEFFFFFFCu /* PROC_PID_INIT_INO in Linux */

static _Atomic(const char *) program_path;
static _Atomic uint32_t last_generation;
/* Points to a number that tells this process from those that it was forked from. A fork resets the
 * number to 0, and process_stamp() then assigns a new one. */
static _Atomic uint32_t *generation;
static bool kernel_clears_generation;

static void clear_generation(void)
{
    atomic_store(generation, 0);
}

static void map_generation(void)
{
    void *page = mmap(nullptr, sizeof *generation, PROT_READ | PROT_WRITE,
                      MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    CHECK(page != MAP_FAILED);
    /* An emulator such as QEMU may accept any advice, even an invalid one, and follow none. */
    kernel_clears_generation = madvise(page, sizeof *generation, MADV_WIPEONFORK) == 0 &&
                               madvise(page, sizeof *generation, -1) != 0;
    generation = page;
    CHECK(pthread_atfork(nullptr, nullptr, clear_generation) == 0);
}

uint64_t process_stamp(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    CHECK(pthread_once(&once, map_generation) == 0);
    uint32_t seen = atomic_load(generation);
    if (seen == 0) {
        uint32_t drawn = atomic_fetch_add(&last_generation, 1) + 1;
        if (atomic_compare_exchange_strong(generation, &seen, drawn)) {
            seen = drawn;
        }
    }
    /* A remote call takes the stamp six times, and getpid() is a system call. */
    return (uint64_t)seen << 32 | (kernel_clears_generation ? 0 : (uint32_t)getpid());
}

void tenure_set_program(const char *path)
{
    atomic_store(&program_path, path);
}

uint64_t process_pid_namespace(void)
{
    struct stat file;
    return stat("/proc/self/ns/pid", &file) == 0 && file.st_ino != HOST_PID_NAMESPACE ? file.st_ino
                                                                                      : 0;
}

/* The name does not come from argv[0], which a program may overwrite with a title. */
void process_introduce(struct proto_request *request, char host[HOST_NAME_MAX + 1])
{
    const char *path = atomic_load(&program_path);
    path = path != nullptr ? path : (const char *)getauxval(AT_EXECFN);
    const char *name = path != nullptr ? basename(path) : "";
    request->client_program = slice_from(name, strnlen(name, NAME_MAX));
    request->client_host = slice_text(gethostname(host, HOST_NAME_MAX + 1) == 0 ? host : "");
    request->client_pid = (uint32_t)getpid();
    request->client_pid_namespace = process_pid_namespace();
}
