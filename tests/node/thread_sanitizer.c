/* What the thread sanitizer has to know of a node's libraries, for programs that embed a node. */
#include <dlfcn.h>
#include <stdarg.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#ifdef __SANITIZE_THREAD__
/* libraft composes the texts of errors in memory that all its instances share: at worst one is
 * garbled. */
[[gnu::visibility("default")]] const char *__tsan_default_suppressions(void);
const char *__tsan_default_suppressions(void)
{
    return "race:^_msg\n";
}

/* libuv closes files past the C library, so that the next one of the same number, perhaps another
 * thread's, would seem to be the old one. */
[[gnu::visibility("default")]] long syscall(long number, ...)
{
    long values[6];
    va_list arguments;
    va_start(arguments, number);
    for (unsigned i = 0; i < 6; i++) {
        values[i] = va_arg(arguments, long);
    }
    va_end(arguments);
    if (number == SYS_close) {
        return close((int)values[0]);
    }
    long (*next)(long number, ...) = nullptr;
    void *found = dlsym(RTLD_NEXT, "syscall");
    memcpy(&next, &found, sizeof next);
    return next(number, values[0], values[1], values[2], values[3], values[4], values[5]);
}
#endif
