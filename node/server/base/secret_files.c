/* The files are read in libuv's thread pool, because one may be on a disk that has paused. The loop
 * touches no struct secret_file while that job runs. */
#include "node/server/base/secret_files.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <uv.h>

#include "fsm/base/alloc.h"
#include "fsm/base/hash.h"
#include "fsm/base/units.h"
#include "node/config/password.h"
#include "node/os/atomic_file.h"

#define INTERVAL_NS NS_PER_S
#define FILES_MAX   3u
#define WHY_LEN     400u

/* Puts the secret in a file's contents to use. Returns NULL, or why it is invalid. */
typedef const char *(*apply_cb)(struct secret_files *files, struct slice contents);

struct secret_file {
    const char *path;
    apply_cb apply;
    struct buf contents;
    int error;        /* the errno value of the last read, or 0 */
    uint64_t version; /* a hash of the contents and error that were last handled; 0 at first */
    bool was_regular; /* false if the path may have been a pipe, which was removed after its read */
};

struct secret_files {
    struct cluster *cluster;
    struct web *web;
    struct resp *resp;
    struct secret_file each[FILES_MAX];
    unsigned count;
    char why_retained[FILES_MAX][WHY_LEN]; /* for each file; empty while its secret is in use */
    struct loop_timer *timer;
    uv_work_t work;
    bool is_reading;
    void (*on_closed)(void *ctx); /* NULL until secret_files_close() */
    void *closed_ctx;
};

static void add_file(struct secret_files *files, const char *path, apply_cb apply);
static int check_regular(const char *path);
static void on_timer(void *ctx, uint64_t now_ns);
static void read_in_pool(uv_work_t *work);
static void on_read(uv_work_t *work, int status);
static void apply_if_changed(struct secret_files *files, struct secret_file *file);
static const char *apply_bootstrap_secret(struct secret_files *files, struct slice contents);
static const char *apply_http_password(struct secret_files *files, struct slice contents);
static const char *apply_redis_password(struct secret_files *files, struct slice contents);
static void finish_close(struct secret_files *files);

struct secret_files *secret_files_open(struct cluster *cluster, struct web *web, struct resp *resp)
{
    struct context *context = cluster->context;
    struct secret_files *files = xmalloc(sizeof *files);
    *files = (struct secret_files){.cluster = cluster, .web = web, .resp = resp};
    files->work.data = files;
    files->timer = loop_timer_create(context->loop, on_timer, files);
    if (cluster->formation != nullptr) {
        add_file(files, context->config.bootstrap_secret_file, apply_bootstrap_secret);
    }
    if (web != nullptr) {
        add_file(files, context->config.http_password_file, apply_http_password);
    }
    if (resp != nullptr) {
        add_file(files, context->config.redis_password_file, apply_redis_password);
    }
    if (files->count > 0) {
        loop_timer_set(files->timer, loop_now_ns(context->loop));
    }
    return files;
}

void secret_files_close(struct secret_files *files, void (*cb)(void *ctx), void *ctx)
{
    files->on_closed = cb;
    files->closed_ctx = ctx;
    loop_timer_destroy(files->timer);
    if (!files->is_reading) {
        finish_close(files);
    }
}

const char *secret_files_why_retained(const struct secret_files *files)
{
    for (unsigned i = 0; files != nullptr && i < files->count; i++) {
        if (files->why_retained[i][0] != '\0') {
            return files->why_retained[i];
        }
    }
    return nullptr;
}

/* Leaves out an option that is not set, and a pipe, which gives its secret only once. */
static void add_file(struct secret_files *files, const char *path, apply_cb apply)
{
    int error = check_regular(path);
    if (path[0] != '\0' && error != EINVAL) {
        CHECK(files->count < FILES_MAX);
        files->each[files->count++] =
            (struct secret_file){.path = path, .apply = apply, .was_regular = error == 0};
    }
}

/* Returns 0 for a regular file, EINVAL for any other kind, or the errno value of stat(). */
static int check_regular(const char *path)
{
    struct stat about;
    if (stat(path, &about) != 0) {
        return errno;
    }
    return S_ISREG(about.st_mode) ? 0 : EINVAL;
}

static void on_timer(void *ctx, uint64_t)
{
    struct secret_files *files = ctx;
    for (unsigned i = 0; i < files->count; i++) {
        struct buf *contents = &files->each[i].contents;
        buf_init(contents, PASSWORD_FILE_LEN_MAX);
        CHECK(buf_reserve(contents, PASSWORD_FILE_LEN_MAX) != nullptr); /* one copy, to be wiped */
    }
    files->is_reading = true;
    uv_loop_t *loop = loop_uv(files->cluster->context->loop);
    CHECK(uv_queue_work(loop, &files->work, read_in_pool, on_read) == 0);
}

static void read_in_pool(uv_work_t *work)
{
    struct secret_files *files = work->data;
    for (unsigned i = 0; i < files->count; i++) {
        struct secret_file *file = &files->each[i];
        bool absent = false;
        file->error = check_regular(file->path);
        if (file->error == 0 &&
            atomic_file_read(file->path, &file->contents, &absent) != STATUS_OK) {
            file->error = buf_overflown(&file->contents) ? EFBIG : errno;
        }
    }
}

static void on_read(uv_work_t *work, int status)
{
    CHECK(status == 0); /* nothing cancels the job */
    struct secret_files *files = work->data;
    files->is_reading = false;
    for (unsigned i = 0; i < files->count; i++) {
        if (files->on_closed == nullptr) {
            apply_if_changed(files, &files->each[i]);
        }
        credentials_wipe(&files->each[i].contents);
    }
    if (files->on_closed != nullptr) {
        finish_close(files);
    } else {
        loop_timer_set(files->timer, loop_now_ns(files->cluster->context->loop) + INTERVAL_NS);
    }
}

/* The first read is applied too, since the file may have changed while the node loaded its data. */
static void apply_if_changed(struct secret_files *files, struct secret_file *file)
{
    uint64_t version = hash64((uint64_t)file->error, file->contents.base, file->contents.len) | 1;
    if (version == file->version) {
        return;
    }
    struct log *log = files->cluster->context->log;
    const char *why =
        file->error != 0 ? strerror(file->error) : file->apply(files, buf_slice(&file->contents));
    char *why_retained = files->why_retained[file - files->each];
    why_retained[0] = '\0';
    file->was_regular = file->was_regular || file->error == 0;
    if (why != nullptr && file->was_regular) {
        (void)snprintf(why_retained, WHY_LEN, "%.200s: %s", file->path, why);
    }
    if (why != nullptr) {
        LOG_EVENT(log, LOG_LEVEL_WARN, "secret_retained", log_text("file", file->path),
                  log_text("why", why));
    } else if (file->version != 0) {
        LOG_EVENT(log, LOG_LEVEL_INFO, "secret_renewed", log_text("file", file->path));
    }
    file->version = version;
}

static const char *apply_bootstrap_secret(struct secret_files *files, struct slice contents)
{
    return formation_set_secret(files->cluster->formation, contents);
}

static const char *apply_http_password(struct secret_files *files, struct slice contents)
{
    return web_set_password(files->web, contents);
}

static const char *apply_redis_password(struct secret_files *files, struct slice contents)
{
    return resp_set_password(files->resp, contents);
}

static void finish_close(struct secret_files *files)
{
    void (*cb)(void *ctx) = files->on_closed;
    void *ctx = files->closed_ctx;
    free(files);
    cb(ctx);
}
