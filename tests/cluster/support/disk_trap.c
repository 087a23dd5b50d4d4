/* Stands between a node and its disk, for tests: loaded by LD_PRELOAD. Whatever a test wants a disk
 * to do wrong happens here, under the real disk engine of libraft. The environment says what:
 *
 *   TRAP_FOLDER=DIR       the data directory; only calls on what is in there count
 *   TRAP_FROM=NAME        it sleeps until a file of that name is opened for writing
 *   TRAP_FAULT=KIND@N     what happens to the N-th call, from 1, in all threads, that it can happen
 *                         to; KIND@N+ from that one on; KIND/CALL@N only counts such calls,
 *                         and KIND/CALL,CALL@N those of both sorts
 *   TRAP_SWITCH=FILE      but only while this file exists; nothing is counted while it does not
 *   TRAP_ONLY=PATTERN     and only on the paths in DIR that match it (fnmatch, FNM_EXTMATCH)
 *   TRAP_HITS=FILE        gets a line for each call that it happens to: the call and the path
 *   TRAP_COUNT=FILE       gets a byte for each call that is counted
 *   TRAP_STALL_MS=MS      how long a stalled call waits; if not said, until the switch is gone
 *   TRAP_KEEP=TEXT        a file with that in its name can't be removed
 *   TRAP_RING=refused     the kernel has no io_uring for it, as in most containers
 *   TRAP_JOURNAL=FILE     everything that is done to files is put down there (disk_journal.h)
 *
 * The calls are make, write, log, room, name (rename and link), remove, cut, sync, and say: writing
 * to a socket, which only `kill` counts. Only `fail` counts the calls that change nothing: open,
 * read, look (access and stat), and statx, which is libuv's stat and so libraft's. The kinds are
 *
 *   kill     SIGKILL in place of the call
 *   eio      the call fails
 *   fail     the same, also for the calls that change nothing
 *   enospc   there is no space: for what needs some
 *   short    half of it is written, and the call says so
 *   stall    the call waits, and is done then
 *   freeze   the same, and the loop waits as well when it writes the log, as on a frozen volume
 *   lose     a write to the log is taken, and neither done nor ended, as by a disk that hangs
 *
 * The log is written by io_uring from the loop, or by pwritev2 in a thread of the pool
 * (log_write.c). The first may not wait: it is answered "try again", and the node repeats it in the
 * second way, where the fault happens. `write` to anything but a file is never touched: libuv wakes
 * its loop with it. */
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <liburing.h>
#include <limits.h>
#include <linux/aio_abi.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#include "tests/cluster/support/disk_journal.h"

#define TRAP [[gnu::visibility("default")]]

/* The function of that name that would have been called, of the type of ours. */
#define NEXT(name) (__extension__(typeof(&(name))) dlsym(RTLD_NEXT, #name))

#define SECTOR_LEN 512u
#define LOG_PLACE  "raft/open" /* stands for any open segment */

/* What a call does, as bits. */
enum call {
    CALL_MAKE = 1 << 0,
    CALL_WRITE = 1 << 1,
    CALL_LOG = 1 << 2,
    CALL_ROOM = 1 << 3,
    CALL_NAME = 1 << 4,
    CALL_REMOVE = 1 << 5,
    CALL_CUT = 1 << 6,
    CALL_SYNC = 1 << 7,
    CALL_FILES = (1 << 8) - 1,
    CALL_SAY = 1 << 8, /* to a socket */
    CALL_OPEN = 1 << 9,
    CALL_READ = 1 << 10,
    CALL_LOOK = 1 << 11,
    CALL_STATX = 1 << 12,
};

enum outcome {
    OUTCOME_DONE = 0, /* the call is made; an errno: it fails */
    OUTCOME_KILL = -1,
    OUTCOME_STALL = -2,
    OUTCOME_SHORT = -3,
    OUTCOME_LOSE = -4,
    OUTCOME_FREEZE = -5,
};

static const struct {
    const char *name;
    unsigned calls; /* that it can happen to */
    int outcome;
} kinds[] = {
    {"kill", CALL_FILES | CALL_SAY, OUTCOME_KILL},
    {"eio", CALL_FILES, EIO},
    {"fail", CALL_FILES | CALL_OPEN | CALL_READ | CALL_LOOK | CALL_STATX, EIO},
    {"enospc", CALL_MAKE | CALL_WRITE | CALL_LOG | CALL_ROOM | CALL_NAME, ENOSPC},
    {"short", CALL_WRITE | CALL_LOG, OUTCOME_SHORT},
    {"stall", CALL_FILES, OUTCOME_STALL},
    {"freeze", CALL_FILES, OUTCOME_FREEZE},
    {"lose", CALL_LOG, OUTCOME_LOSE},
};

/* In the order of their bits. */
static const char *const call_names[] = {"make", "write", "log",  "room", "name", "remove", "cut",
                                         "sync", "say",   "open", "read", "look", "statx"};

static const char *folder; /* NULL: the trap does nothing */
static const char *switch_path;
static const char *only;
static unsigned fault_calls;
static int fault_outcome;
static unsigned long fault_at;
static bool fault_lasts;
static unsigned long stall_ms;
static atomic_bool awake;
static atomic_ulong counted;
static int count_fd = -1;
static int hits_fd = -1;

/* The bytes of the write that was sent to another thread, and what shall happen to it there. */
static _Atomic(const struct iovec *) held;
static int held_outcome;

static void read_fault(const char *text)
{
    char kind[16] = "";
    char call[48] = "";
    char lasts = ' ';
    if (text == nullptr ||
        (sscanf(text, "%15[a-z]/%47[a-z,]@%lu%c", kind, call, &fault_at, &lasts) < 3 &&
         sscanf(text, "%15[a-z]@%lu%c", kind, &fault_at, &lasts) < 2)) {
        return;
    }
    for (size_t idx = 0; idx < sizeof kinds / sizeof kinds[0]; idx++) {
        if (strcmp(kind, kinds[idx].name) == 0) {
            fault_calls = kinds[idx].calls;
            fault_outcome = kinds[idx].outcome;
        }
    }
    for (size_t idx = 0; idx < sizeof call_names / sizeof call_names[0]; idx++) {
        if (call[0] != '\0' && strstr(call, call_names[idx]) == nullptr) {
            fault_calls &= ~(1u << idx);
        }
    }
    fault_lasts = lasts == '+';
}

static int open_report(const char *variable)
{
    const char *path = getenv(variable);
    return path == nullptr ? -1 : NEXT(open)(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
}

[[gnu::constructor]] static void read_environment(void)
{
    folder = getenv("TRAP_FOLDER");
    switch_path = getenv("TRAP_SWITCH");
    journal_open(getenv("TRAP_JOURNAL"));
    atomic_store(&awake, getenv("TRAP_FROM") == nullptr);
    only = getenv("TRAP_ONLY");
    count_fd = open_report("TRAP_COUNT");
    hits_fd = open_report("TRAP_HITS");
    const char *wait = getenv("TRAP_STALL_MS");
    stall_ms = wait == nullptr ? ULONG_MAX : strtoul(wait, nullptr, 10);
    read_fault(getenv("TRAP_FAULT"));
}

/* --- what shall happen ------------------------------------------------------------------------ */

/* Count the call, and say what happens to it. `place` is its path in the data directory. */
static int choose(unsigned call, const char *place)
{
    if ((fault_calls & call) == 0 || !atomic_load(&awake) ||
        (only != nullptr && fnmatch(only, place, FNM_EXTMATCH) != 0) ||
        (switch_path != nullptr && access(switch_path, F_OK) != 0)) {
        return OUTCOME_DONE;
    }
    unsigned long number = atomic_fetch_add(&counted, 1) + 1;
    if (count_fd >= 0) {
        (void)syscall(SYS_write, count_fd, "x", (size_t)1);
    }
    bool hit = number == fault_at || (fault_lasts && number > fault_at);
    if (hit && hits_fd >= 0) {
        (void)dprintf(hits_fd, "%s %s\n", call_names[__builtin_ctz(call)], place);
    }
    return hit ? fault_outcome : OUTCOME_DONE;
}

static void stall(void)
{
    const struct timespec pause = {.tv_nsec = 5000000};
    for (unsigned long ms = 0; ms < stall_ms; ms += 5) {
        if (switch_path != nullptr && access(switch_path, F_OK) != 0) {
            return;
        }
        (void)nanosleep(&pause, nullptr);
    }
}

/* Let it happen, as far as it does before the call. Returns what is left of it. */
static int suffer(int outcome)
{
    if (outcome == OUTCOME_KILL) {
        (void)kill(getpid(), SIGKILL);
    }
    if (outcome == OUTCOME_STALL || outcome == OUTCOME_FREEZE) {
        stall();
        return OUTCOME_DONE;
    }
    return outcome;
}

/* True with errno: the call is not made. */
static bool fails(unsigned call, const char *place)
{
    int outcome = suffer(choose(call, place));
    if (outcome > 0) {
        errno = outcome;
    }
    return outcome > 0;
}

/* --- which files ------------------------------------------------------------------------------ */

/* The path relative to the data directory, "" for that itself; NULL: it lies elsewhere. */
static const char *inside(const char *path)
{
    size_t len = folder == nullptr ? 0 : strlen(folder);
    if (len == 0 || strncmp(path, folder, len) != 0 || (path[len] != '/' && path[len] != '\0')) {
        return nullptr;
    }
    return path[len] == '/' ? path + len + 1 : path + len;
}

/* The same of an open file or directory. */
static const char *place_of(int fd, char out_path[PATH_MAX])
{
    char link[32];
    (void)snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t len = folder == nullptr ? -1 : readlink(link, out_path, PATH_MAX - 1);
    out_path[len < 0 ? 0 : len] = '\0';
    return inside(out_path);
}

/* The same of a path that may be relative to the open directory `at`. */
static const char *place_at(int at, const char *path, char out_path[PATH_MAX])
{
    size_t len = 0;
    if (path[0] != '/' && at != AT_FDCWD && place_of(at, out_path) != nullptr) {
        len = strlen(out_path);
        out_path[len++] = '/';
    }
    (void)snprintf(out_path + len, PATH_MAX - len, "%s", path);
    return inside(out_path);
}

static unsigned long inode_of(int fd)
{
    struct stat info;
    return fstat(fd, &info) == 0 ? (unsigned long)info.st_ino : 0;
}

static bool is_socket(int fd)
{
    struct stat info;
    return folder != nullptr && fstat(fd, &info) == 0 && S_ISSOCK(info.st_mode);
}

/* One record; the lock is held. */
#define PUT(...) journal_put(&(struct journal_record){__VA_ARGS__})

/* --- names ------------------------------------------------------------------------------------ */

static int open_at(int at, const char *path, int flags, mode_t mode)
{
    char full[PATH_MAX];
    const char *place = place_at(at, path, full);
    if (place != nullptr && (flags & O_CREAT) == 0 && fails(CALL_OPEN, place)) {
        return -1;
    }
    if (place == nullptr || (flags & O_ACCMODE) == O_RDONLY) {
        return NEXT(openat)(at, path, flags, mode);
    }
    const char *from = getenv("TRAP_FROM");
    if (from != nullptr && strcmp(strrchr(full, '/') + 1, from) == 0) {
        atomic_store(&awake, true);
    }
    bool nameless = (flags & O_TMPFILE) == O_TMPFILE;
    if ((nameless || (flags & O_CREAT) != 0) && fails(CALL_MAKE, place)) {
        return -1;
    }
    journal_lock();
    bool made = nameless || NEXT(access)(full, F_OK) != 0;
    int fd = NEXT(openat)(at, path, flags, mode);
    if (fd >= 0 && made) {
        PUT(.kind = 'c', .numbers = {inode_of(fd)}, .path = nameless ? nullptr : place);
    } else if (fd >= 0 && (flags & O_TRUNC) != 0) {
        PUT(.kind = 'x', .numbers = {inode_of(fd)});
    }
    journal_unlock();
    return fd;
}

static mode_t mode_of(int flags, va_list arguments)
{
    bool given = (flags & O_CREAT) != 0 || (flags & O_TMPFILE) == O_TMPFILE;
    return given ? va_arg(arguments, mode_t) : 0;
}

#define TRAP_OPEN(name, at, ...)                                                                   \
    TRAP int name(__VA_ARGS__ const char *path, int flags, ...)                                    \
    {                                                                                              \
        va_list arguments;                                                                         \
        va_start(arguments, flags);                                                                \
        mode_t mode = mode_of(flags, arguments);                                                   \
        va_end(arguments);                                                                         \
        return open_at(at, path, flags, mode);                                                     \
    }

#define FOLDER int folder_fd,

TRAP_OPEN(open, AT_FDCWD, )
TRAP_OPEN(open64, AT_FDCWD, )
TRAP_OPEN(openat, folder_fd, FOLDER)
TRAP_OPEN(openat64, folder_fd, FOLDER)

static int rename_at(int from_at, const char *from, int to_at, const char *to)
{
    char full_from[PATH_MAX];
    char full_to[PATH_MAX];
    const char *old = place_at(from_at, from, full_from);
    const char *new = place_at(to_at, to, full_to);
    if (old == nullptr || new == nullptr) {
        return NEXT(renameat)(from_at, from, to_at, to);
    }
    if (fails(CALL_NAME, new)) {
        return -1;
    }
    char both[2 * PATH_MAX];
    (void)snprintf(both, sizeof both, "%s\t%s", old, new);
    journal_lock();
    int code = NEXT(renameat)(from_at, from, to_at, to);
    if (code == 0) {
        PUT(.kind = 'r', .path = both);
    }
    journal_unlock();
    return code;
}

static int remove_at(int at, const char *path, int flags)
{
    char full[PATH_MAX];
    const char *place = place_at(at, path, full);
    if (place == nullptr) {
        return NEXT(unlinkat)(at, path, flags);
    }
    const char *kept = getenv("TRAP_KEEP");
    if (kept != nullptr && strstr(place, kept) != nullptr) {
        errno = EPERM;
        return -1;
    }
    if (fails(CALL_REMOVE, place)) {
        return -1;
    }
    journal_lock();
    int code = NEXT(unlinkat)(at, path, flags);
    if (code == 0) {
        PUT(.kind = 'u', .path = place);
    }
    journal_unlock();
    return code;
}

static int make_dir_at(int at, const char *path, mode_t mode)
{
    char full[PATH_MAX];
    const char *place = place_at(at, path, full);
    if (place != nullptr && fails(CALL_MAKE, place)) {
        return -1;
    }
    journal_lock();
    int code = NEXT(mkdirat)(at, path, mode);
    if (code == 0 && place != nullptr) {
        PUT(.kind = 'm', .path = place);
    }
    journal_unlock();
    return code;
}

TRAP int linkat(int from_at, const char *from, int to_at, const char *to, int flags)
{
    char full[PATH_MAX];
    const char *place = place_at(to_at, to, full);
    if (place == nullptr) {
        return NEXT(linkat)(from_at, from, to_at, to, flags);
    }
    if (fails(CALL_NAME, place)) {
        return -1;
    }
    struct stat info = {0};
    (void)NEXT(fstatat)(from_at, from, &info, 0);
    journal_lock();
    int code = NEXT(linkat)(from_at, from, to_at, to, flags);
    if (code == 0) {
        PUT(.kind = 'l', .numbers = {(unsigned long)info.st_ino}, .path = place);
    }
    journal_unlock();
    return code;
}

/* --- content ---------------------------------------------------------------------------------- */

/* A write at a place in the file; `moves`: at the present one, as write() does. */
static ssize_t write_at(int fd, const void *bytes, size_t len, off64_t at, bool moves)
{
    char full[PATH_MAX];
    int outcome = OUTCOME_DONE;
    bool ours = place_of(fd, full) != nullptr;
    if (ours) {
        outcome = suffer(choose(CALL_WRITE, inside(full)));
    }
    if (outcome > 0) {
        errno = outcome;
        return -1;
    }
    len = outcome == OUTCOME_SHORT ? (len + 1) / 2 : len;
    journal_lock();
    at = moves ? lseek64(fd, 0, SEEK_CUR) : at;
    ssize_t put = moves ? NEXT(write)(fd, bytes, len) : NEXT(pwrite64)(fd, bytes, len, at);
    if (put > 0 && ours) {
        PUT(.kind = 'w', .numbers = {inode_of(fd), (unsigned long)at, (unsigned long)put},
            .bytes = bytes, .len = (size_t)put);
    }
    journal_unlock();
    return put;
}

/* What libuv writes in several parts: each for itself. */
static ssize_t write_parts(int fd, const struct iovec *parts, int count, off64_t at)
{
    ssize_t put = 0;
    for (int idx = 0; idx < count; idx++) {
        ssize_t more = write_at(fd, parts[idx].iov_base, parts[idx].iov_len, at, false);
        if (more < 0) {
            return put > 0 ? put : -1;
        }
        put += more;
        at += more;
        if ((size_t)more < parts[idx].iov_len) {
            break;
        }
    }
    return put;
}

/* Somebody is told something: what that rests on must be on disk by now. */
static void say(int fd)
{
    if (is_socket(fd)) {
        (void)suffer(choose(CALL_SAY, ""));
        journal_lock();
        PUT(.kind = 'o');
        journal_unlock();
    }
}

TRAP ssize_t write(int fd, const void *bytes, size_t len)
{
    char full[PATH_MAX];
    if (place_of(fd, full) != nullptr) {
        return write_at(fd, bytes, len, 0, true);
    }
    say(fd);
    return NEXT(write)(fd, bytes, len);
}

TRAP ssize_t writev(int fd, const struct iovec *parts, int count)
{
    say(fd);
    return NEXT(writev)(fd, parts, count);
}

static int sync_file(int fd, int (*sync)(int fd))
{
    char full[PATH_MAX];
    const char *place = place_of(fd, full);
    if (place == nullptr) {
        return sync(fd);
    }
    if (fails(CALL_SYNC, place)) {
        return -1;
    }
    struct stat info = {0};
    (void)fstat(fd, &info);
    unsigned long before = journal_next();
    int code = sync(fd);
    journal_lock();
    if (code == 0 && S_ISDIR(info.st_mode)) {
        PUT(.kind = 'd', .numbers = {before}, .path = place);
    } else if (code == 0) {
        PUT(.kind = 's', .numbers = {(unsigned long)info.st_ino, before});
    }
    journal_unlock();
    return code;
}

static int cut(int fd, off64_t len)
{
    char full[PATH_MAX];
    bool ours = place_of(fd, full) != nullptr;
    if (ours && fails(CALL_CUT, inside(full))) {
        return -1;
    }
    journal_lock();
    int code = NEXT(ftruncate64)(fd, len);
    if (code == 0 && ours) {
        PUT(.kind = 'x', .numbers = {inode_of(fd), (unsigned long)len});
    }
    journal_unlock();
    return code;
}

/* Returns its error, and leaves errno alone. */
static int allocate(int fd, off64_t at, off64_t len)
{
    char full[PATH_MAX];
    bool ours = place_of(fd, full) != nullptr;
    int outcome = ours ? suffer(choose(CALL_ROOM, inside(full))) : OUTCOME_DONE;
    if (outcome > 0) {
        return outcome;
    }
    journal_lock();
    int code = NEXT(posix_fallocate64)(fd, at, len);
    if (code == 0 && ours) {
        PUT(.kind = 'a', .numbers = {inode_of(fd), (unsigned long)(at + len)});
    }
    journal_unlock();
    return code;
}

/* --- calls that change nothing ---------------------------------------------------------------- */

static bool read_fails(int fd)
{
    char full[PATH_MAX];
    const char *place = (fault_calls & CALL_READ) != 0 ? place_of(fd, full) : nullptr;
    return place != nullptr && fails(CALL_READ, place);
}

static bool look_fails(unsigned call, int at, const char *path)
{
    char full[PATH_MAX];
    const char *place = (fault_calls & call) != 0 ? place_at(at, path, full) : nullptr;
    return place != nullptr && fails(call, place);
}

/* --- the log ---------------------------------------------------------------------------------- */

static void log_begun(int fd, const struct iovec *bytes, uint64_t at, const void *write)
{
    PUT(.kind = 'b',
        .numbers = {inode_of(fd), (unsigned long)at, bytes->iov_len,
                    (unsigned long)(uintptr_t)write},
        .bytes = bytes->iov_base, .len = bytes->iov_len);
}

static void log_ended(const void *write, bool done, int flags)
{
    unsigned long durable = (flags & RWF_DSYNC) != 0 ? 1 : 0;
    journal_lock();
    PUT(.kind = done ? 'e' : 'f', .numbers = {(unsigned long)(uintptr_t)write, durable});
    journal_unlock();
}

TRAP int io_uring_queue_init(unsigned entries, struct io_uring *ring, unsigned flags)
{
    const char *allowed = getenv("TRAP_RING");
    if (allowed != nullptr && strcmp(allowed, "refused") == 0) {
        return -EPERM;
    }
    return NEXT(io_uring_queue_init)(entries, ring, flags);
}

/* One write of one vector. */
TRAP int io_uring_submit(struct io_uring *ring)
{
    const struct io_uring_sqe *entry =
        &ring->sq.sqes[(ring->sq.sqe_tail - 1) & *ring->sq.kring_mask];
    const struct iovec *bytes = (const struct iovec *)(uintptr_t)entry->addr;
    int outcome = choose(CALL_LOG, LOG_PLACE);
    if (outcome == OUTCOME_LOSE) {
        return 1;
    }
    if (outcome > 0 || outcome == OUTCOME_STALL || outcome == OUTCOME_SHORT) {
        held_outcome = outcome;
        atomic_store(&held, bytes);
        return -EAGAIN;
    }
    (void)suffer(outcome);
    journal_lock();
    int taken = NEXT(io_uring_submit)(ring);
    if (taken == 1) {
        log_begun(entry->fd, bytes, entry->off, (const void *)(uintptr_t)entry->user_data);
    }
    journal_unlock();
    return taken;
}

TRAP int io_uring_wait_cqes(struct io_uring *ring, struct io_uring_cqe **out_done, unsigned count,
                            struct __kernel_timespec *timeout, sigset_t *signals)
{
    int code = NEXT(io_uring_wait_cqes)(ring, out_done, count, timeout, signals);
    if (code == 0) {
        const struct iocb *write = io_uring_cqe_get_data(*out_done);
        log_ended(write, (*out_done)->res > 0, write->aio_rw_flags);
    }
    return code;
}

/* Libraft's probe of the file system is the only one that may not wait. */
static ssize_t write_log(int fd, const struct iovec *parts, int count, off64_t at, int flags)
{
    if (folder == nullptr || (flags & RWF_NOWAIT) != 0) {
        return NEXT(pwritev64v2)(fd, parts, count, at, flags);
    }
    const struct iovec *expected = parts;
    bool was_held = atomic_compare_exchange_strong(&held, &expected, nullptr);
    int outcome = was_held ? held_outcome : choose(CALL_LOG, LOG_PLACE);
    outcome = suffer(outcome);
    while (outcome == OUTCOME_LOSE) {
        (void)pause();
    }
    if (outcome > 0) {
        errno = outcome;
        return -1;
    }
    struct iovec bytes = *parts; /* a second part is zeros, where there are zeros already */
    if (outcome == OUTCOME_SHORT) {
        bytes.iov_len = bytes.iov_len / 2 / SECTOR_LEN * SECTOR_LEN;
    }
    journal_lock();
    log_begun(fd, &bytes, (uint64_t)at, parts);
    journal_unlock();
    ssize_t len = outcome == OUTCOME_SHORT ? NEXT(pwritev64v2)(fd, &bytes, 1, at, flags)
                                           : NEXT(pwritev64v2)(fd, parts, count, at, flags);
    log_ended(parts, len > 0, flags);
    return len;
}

/* Libuv's way to write several parts. Any system call may have six arguments; those that were not
 * given are not looked at. */
TRAP long syscall(long number, ...)
{
    long given[6];
    va_list arguments;
    va_start(arguments, number);
    for (size_t i = 0; i < 6; i++) {
        given[i] = va_arg(arguments, long);
    }
    va_end(arguments);
    if (folder != nullptr && number == SYS_pwritev) {
        return write_parts((int)given[0], (const struct iovec *)given[1], (int)given[2], given[3]);
    }
    if (number == SYS_statx && look_fails(CALL_STATX, (int)given[0], (const char *)given[1])) {
        return -1;
    }
    return NEXT(syscall)(number, given[0], given[1], given[2], given[3], given[4], given[5]);
}

/* --- the other names of the calls ------------------------------------------------------------- */

#define TRAP_CALL(type, name, parameters, call)                                                    \
    TRAP type name parameters                                                                      \
    {                                                                                              \
        return call;                                                                               \
    }

TRAP_CALL(ssize_t, pwrite, (int fd, const void *bytes, size_t len, off_t at),
          write_at(fd, bytes, len, at, false))
TRAP_CALL(ssize_t, pwrite64, (int fd, const void *bytes, size_t len, off64_t at),
          write_at(fd, bytes, len, at, false))
TRAP_CALL(ssize_t, pwritev, (int fd, const struct iovec *parts, int count, off_t at),
          write_parts(fd, parts, count, at))
TRAP_CALL(ssize_t, pwritev64, (int fd, const struct iovec *parts, int count, off64_t at),
          write_parts(fd, parts, count, at))
TRAP_CALL(ssize_t, pwritev2, (int fd, const struct iovec *parts, int count, off_t at, int flags),
          write_log(fd, parts, count, at, flags))
TRAP_CALL(ssize_t, pwritev64v2,
          (int fd, const struct iovec *parts, int count, off64_t at, int flags),
          write_log(fd, parts, count, at, flags))
TRAP_CALL(int, fsync, (int fd), sync_file(fd, NEXT(fsync)))
TRAP_CALL(int, fdatasync, (int fd), sync_file(fd, NEXT(fdatasync)))
TRAP_CALL(int, ftruncate, (int fd, off_t len), cut(fd, len))
TRAP_CALL(int, ftruncate64, (int fd, off64_t len), cut(fd, len))
TRAP_CALL(int, posix_fallocate, (int fd, off_t at, off_t len), allocate(fd, at, len))
TRAP_CALL(int, posix_fallocate64, (int fd, off64_t at, off64_t len), allocate(fd, at, len))
TRAP_CALL(int, rename, (const char *from, const char *to), rename_at(AT_FDCWD, from, AT_FDCWD, to))
TRAP_CALL(int, renameat, (int from_at, const char *from, int to_at, const char *to),
          rename_at(from_at, from, to_at, to))
TRAP_CALL(int, unlink, (const char *path), remove_at(AT_FDCWD, path, 0))
TRAP_CALL(int, unlinkat, (int at, const char *path, int flags), remove_at(at, path, flags))
TRAP_CALL(int, mkdir, (const char *path, mode_t mode), make_dir_at(AT_FDCWD, path, mode))
TRAP_CALL(int, mkdirat, (int at, const char *path, mode_t mode), make_dir_at(at, path, mode))
TRAP_CALL(ssize_t, read, (int fd, void *bytes, size_t len),
          read_fails(fd) ? -1 : NEXT(read)(fd, bytes, len))
TRAP_CALL(ssize_t, pread, (int fd, void *bytes, size_t len, off_t at),
          read_fails(fd) ? -1 : NEXT(pread)(fd, bytes, len, at))
TRAP_CALL(ssize_t, pread64, (int fd, void *bytes, size_t len, off64_t at),
          read_fails(fd) ? -1 : NEXT(pread64)(fd, bytes, len, at))

#define TRAP_LOOK(name, at, parameters, ...)                                                       \
    TRAP_CALL(int, name, parameters, look_fails(CALL_LOOK, at, path) ? -1 : NEXT(name)(__VA_ARGS__))

TRAP_LOOK(access, AT_FDCWD, (const char *path, int mode), path, mode)
TRAP_LOOK(faccessat, at, (int at, const char *path, int mode, int flags), at, path, mode, flags)
TRAP_LOOK(stat, AT_FDCWD, (const char *path, struct stat *info), path, info)
TRAP_LOOK(lstat, AT_FDCWD, (const char *path, struct stat *info), path, info)
TRAP_LOOK(fstatat, at, (int at, const char *path, struct stat *info, int flags), at, path, info,
          flags)
