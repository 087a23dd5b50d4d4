/* Keeps a static program from loading the host's code, finds the host's certificates, and keeps
 * the event loop off io_uring.
 *
 * A shared object of the host needs the host's C library, and a process that has two C libraries
 * crashes. The linker's --wrap sends the archives' calls to the functions here. */
#include <errno.h>
#include <nss.h>
#include <stdarg.h>
#include <stddef.h>
#include <sys/syscall.h>
#include <unistd.h>

void *host_dlopen(const char *file, int mode) __asm__("__wrap_dlopen");
const char *host_certificate_file(void) __asm__("__wrap_X509_get_default_cert_file");
const char *host_openssl_directory(void) __asm__("__wrap_X509_get_default_cert_area");
long host_syscall(long number, ...) __asm__("__wrap_syscall");
long real_syscall(long number, ...) __asm__("__real_syscall");

/* The services `files` and `dns` are part of libc.a. glibc would load any other that the host's
 * nsswitch.conf names, such as `myhostname` or `systemd`. */
[[gnu::constructor]] static void host_ignore_nsswitch(void)
{
    (void)__nss_configure_lookup("hosts", "files dns");
    (void)__nss_configure_lookup("group", "files");
    (void)__nss_configure_lookup("passwd", "files");
    (void)__nss_configure_lookup("services", "files");
}

/* Refuses to load OpenSSL's providers and engines, and Lua's modules. */
void *host_dlopen(const char *, int)
{
    return nullptr;
}

/* Debian's OpenSSL would look in /usr/lib/ssl, which only Debian and Ubuntu have. */
const char *host_certificate_file(void)
{
    static const char *const bundles[] = {
        "/etc/ssl/certs/ca-certificates.crt",                /* Debian, Ubuntu, Alpine, Arch */
        "/etc/pki/tls/certs/ca-bundle.crt",                  /* RHEL, Amazon Linux */
        "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", /* Fedora */
        "/etc/ssl/ca-bundle.pem",                            /* SUSE */
    };
    for (size_t i = 0; i < sizeof bundles / sizeof bundles[0]; i++) {
        if (access(bundles[i], R_OK) == 0) {
            return bundles[i];
        }
    }
    return "/etc/ssl/cert.pem";
}

/* Returns the directory of openssl.cnf. The host's file is written for the host's OpenSSL, and may
 * ask for providers. OPENSSL_CONF still names another file. */
const char *host_openssl_directory(void)
{
    return "/etc/tenure";
}

/* libuv 1.50 sets up an io_uring for each loop, and has no switch against that. It aborts if a
 * seccomp filter then refuses io_uring_enter, and some filters kill a process for the attempt. The
 * log's own io_uring is not affected, since liburing does not use this function. */
long host_syscall(long number, ...)
{
    if (number == SYS_io_uring_setup) {
        errno = ENOSYS;
        return -1;
    }
    long words[6]; /* as glibc's own function, this passes on six whatever the caller gave */
    va_list arguments;
    va_start(arguments, number);
    for (size_t i = 0; i < sizeof words / sizeof words[0]; i++) {
        words[i] = va_arg(arguments, long);
    }
    va_end(arguments);
    return real_syscall(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}
