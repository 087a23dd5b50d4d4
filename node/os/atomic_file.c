/* A file has two buffers: the thread pool writes one, and the other holds the next contents. */
#include "node/os/atomic_file.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <uv.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"

#define SMALL_FILE_LEN_MAX (1024u * 1024u)
#define PATH_LEN_MAX       4096u

struct atomic_file {
    struct loop *loop;
    uv_work_t work;
    struct buf running;
    struct buf waiting;
    bool busy;
    /* True if newer contents, in the buffer `waiting`, have yet to be written. */
    bool again;
    /* The errno of the running write. A pool thread sets it; the loop reads it afterwards. */
    int error;
    int last_error;
    void (*on_written)(void *ctx, int error);
    void (*on_closed)(void *ctx);
    void *written_ctx;
    void *closed_ctx;
    char path[PATH_LEN_MAX];
};

static void start(struct atomic_file *file);
static void write_in_pool(uv_work_t *work);
static void on_work_done(uv_work_t *work, int st);
static int write_all(int fd, struct slice bytes);
static int sync_directory(const char *path);
static void free_all(struct atomic_file *file);
static void wipe(struct buf *buf);

enum status atomic_file_read(const char *path, struct buf *out, bool *out_absent)
{
    *out_absent = false;
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        *out_absent = errno == ENOENT;
        return STATUS_IO;
    }
    enum status st = STATUS_OK;
    for (;;) {
        uint8_t chunk[4096];
        ssize_t len = read(fd, chunk, sizeof chunk);
        if (len < 0 && errno == EINTR) {
            continue;
        }
        if (len <= 0) {
            st = len == 0 ? STATUS_OK : STATUS_IO;
            break;
        }
        buf_append(out, chunk, (size_t)len);
        if (buf_overflown(out)) {
            errno = EFBIG;
            st = STATUS_IO;
            break;
        }
    }
    (void)close(fd);
    return st;
}

static const int disk_errors[] = {EIO,       ENOSPC,   EDQUOT,  ESTALE,
                                  ETIMEDOUT, ENOTCONN, EUCLEAN, EBADMSG};

#define DISK_ERROR_COUNT (sizeof disk_errors / sizeof disk_errors[0])

bool is_disk_error(int error)
{
    for (size_t idx = 0; idx < DISK_ERROR_COUNT; idx++) {
        if (error == disk_errors[idx]) {
            return true;
        }
    }
    return false;
}

bool names_disk_error(const char *text)
{
    for (size_t idx = 0; idx < DISK_ERROR_COUNT; idx++) {
        char words[64];
        if (strstr(text, strerror(disk_errors[idx])) != nullptr ||
            strstr(text, uv_strerror_r(-disk_errors[idx], words, sizeof words)) != nullptr) {
            return true;
        }
    }
    return false;
}

int atomic_file_replace(const char *path, struct slice bytes)
{
    if (path[0] == '\0') {
        return 0;
    }
    char temporary[PATH_LEN_MAX];
    (void)snprintf(temporary, sizeof temporary, "%s.tmp", path);
    int fd = open(temporary, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0600);
    if (fd < 0) {
        return errno;
    }
    int error = write_all(fd, bytes);
    if (error == 0 && fsync(fd) != 0) {
        error = errno;
    }
    (void)close(fd);
    if (error == 0 && rename(temporary, path) != 0) {
        error = errno;
    }
    return error != 0 ? error : sync_directory(path);
}

struct atomic_file *atomic_file_create(struct loop *loop, const char *path,
                                       void (*on_written)(void *ctx, int error), void *ctx)
{
    CHECK(strlen(path) + sizeof ".tmp" <= PATH_LEN_MAX);
    struct atomic_file *file = xcalloc(1, sizeof *file);
    file->loop = loop;
    file->on_written = on_written;
    file->written_ctx = ctx;
    file->work.data = file;
    buf_init(&file->running, SMALL_FILE_LEN_MAX);
    buf_init(&file->waiting, SMALL_FILE_LEN_MAX);
    memcpy(file->path, path, strlen(path) + 1);
    return file;
}

void atomic_file_write(struct atomic_file *file, struct slice bytes)
{
    CHECK(file->on_closed == nullptr);
    buf_clear(&file->waiting);
    buf_append(&file->waiting, bytes.base, bytes.len);
    CHECK(!buf_overflown(&file->waiting));
    file->again = true;
    if (!file->busy) {
        start(file);
    }
}

int atomic_file_error(const struct atomic_file *file)
{
    return file->last_error;
}

const char *atomic_file_path(const struct atomic_file *file)
{
    return file->path;
}

void atomic_file_close(struct atomic_file *file, void (*cb)(void *ctx), void *ctx)
{
    file->on_closed = cb;
    file->closed_ctx = ctx;
    if (!file->busy) {
        free_all(file);
    }
}

static void start(struct atomic_file *file)
{
    struct buf swap = file->running;
    file->running = file->waiting;
    file->waiting = swap;
    file->again = false;
    file->busy = true;
    int st = uv_queue_work(loop_uv(file->loop), &file->work, write_in_pool, on_work_done);
    CHECK(st == 0);
}

static void write_in_pool(uv_work_t *work)
{
    struct atomic_file *file = work->data;
    file->error = atomic_file_replace(file->path, buf_slice(&file->running));
}

static void on_work_done(uv_work_t *work, int st)
{
    (void)st; /* never cancelled: nothing here calls uv_cancel */
    struct atomic_file *file = work->data;
    wipe(&file->running);
    file->busy = false;
    file->last_error = file->error;
    if (file->error != 0 || !file->again) {
        file->on_written(file->written_ctx, file->error);
    }
    if (file->again) {
        start(file);
    } else if (file->on_closed != nullptr) {
        free_all(file);
    }
}

static int write_all(int fd, struct slice bytes)
{
    while (bytes.len > 0) {
        ssize_t len = write(fd, bytes.base, bytes.len);
        if (len < 0) {
            if (errno == EINTR) {
                continue;
            }
            return errno;
        }
        bytes = slice_from(bytes.base + len, bytes.len - (size_t)len);
    }
    return 0;
}

static int sync_directory(const char *path)
{
    char copy[PATH_LEN_MAX];
    (void)snprintf(copy, sizeof copy, "%s", path);
    int fd = open(dirname(copy), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return errno;
    }
    int error = fsync(fd) == 0 ? 0 : errno;
    (void)close(fd);
    return error;
}

static void free_all(struct atomic_file *file)
{
    void (*cb)(void *ctx) = file->on_closed;
    void *ctx = file->closed_ctx;
    wipe(&file->waiting);
    buf_deinit(&file->running);
    buf_deinit(&file->waiting);
    free(file);
    cb(ctx);
}

static void wipe(struct buf *buf)
{
    if (buf->base != nullptr) {
        explicit_bzero(buf->base, buf->cap);
    }
    buf_clear(buf);
}
