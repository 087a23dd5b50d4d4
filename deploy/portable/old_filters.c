/* Lets a static program run under a seccomp filter that is older than its C library.
 *
 * glibc tries a new system call first, and falls back to the old one only after ENOSYS. But older
 * container engines and systemd units answer a call that they do not know with EPERM. The linker's
 * --wrap sends the two calls that the programs cannot do without to the functions here. */
#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <sys/syscall.h>
#include <unistd.h>

typedef int clone_start_cb(void *ctx);

int old_filters_clone3(void *args, size_t len, clone_start_cb *start,
                       void *ctx) __asm__("__wrap___clone3");
int real_clone3(void *args, size_t len, clone_start_cb *start,
                void *ctx) __asm__("__real___clone3");
int old_filters_faccessat(int directory, const char *path, int mode,
                          int flags) __asm__("__wrap_faccessat");
int real_faccessat(int directory, const char *path, int mode,
                   int flags) __asm__("__real_faccessat");

/* pthread_create() and posix_spawn() call this internal function of glibc, and use clone after
 * ENOSYS. If the process really lacks a permission, clone fails too. */
int old_filters_clone3(void *args, size_t len, clone_start_cb *start, void *ctx)
{
    int result = real_clone3(args, len, start, ctx);
    if (result < 0 && errno == EPERM) {
        errno = ENOSYS;
    }
    return result;
}

/* glibc calls faccessat2 even without flags. The old call has no flags and checks the real user and
 * group, which serves for AT_EACCESS too, because the programs are not setuid or setgid. */
int old_filters_faccessat(int directory, const char *path, int mode, int flags)
{
    int result = real_faccessat(directory, path, mode, flags);
    if (result < 0 && errno == EPERM && (flags & ~AT_EACCESS) == 0) {
        return (int)syscall(SYS_faccessat, directory, path, mode);
    }
    return result;
}
