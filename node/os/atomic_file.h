/* Small files of a node, which are read at startup and replaced atomically in the background.
 *
 * A write runs in libuv's thread pool: it writes a temporary file, syncs it, renames it and syncs
 * the directory. No client waits for it. A file has one running write at most; of the writes
 * requested meanwhile, only the latest is kept. Files have mode 0600, and the buffers are wiped
 * after use. The empty path names a file that is always absent and discards every write. */
#ifndef NODE_OS_ATOMIC_FILE_H_
#define NODE_OS_ATOMIC_FILE_H_

#include "fsm/base/buf.h"
#include "fsm/base/status.h"
#include "node/os/loop.h"

/* Reads a whole file of at most out->len_max bytes, following symbolic links. It blocks, so use it
 * only at startup or in the thread pool. Returns STATUS_IO and sets errno on failure, with
 * *out_absent true if the file does not exist. */
[[nodiscard]] enum status atomic_file_read(const char *path, struct buf *out, bool *out_absent);

/* Replaces a file atomically and durably. It blocks, so use it only at startup or where a reply
 * depends on the write. Returns 0 or an errno value. */
[[nodiscard]] int atomic_file_replace(const char *path, struct slice bytes);

/* Returns true if the errno value `error` means that a disk or a network file system has failed,
 * so that the same call may succeed later. A lack of rights, for example, does not. */
bool is_disk_error(int error);

/* Returns true if the message `text` reports such an error, in the words of libc or of libuv.
 * Libraft passes an error on only as such a string. */
bool names_disk_error(const char *text);

struct atomic_file;

/* Creates a background writer for the file at `path`. It calls `on_written` with the errno value
 * after each failed write, and with 0 once the latest requested contents are on disk. */
struct atomic_file *atomic_file_create(struct loop *loop, const char *path,
                                       void (*on_written)(void *ctx, int error), void *ctx);
void atomic_file_write(struct atomic_file *file, struct slice bytes);

/* Returns the errno value of the last finished write, or 0 if it succeeded or there was none. */
int atomic_file_error(const struct atomic_file *file);
const char *atomic_file_path(const struct atomic_file *file);

/* Lets the pending writes finish, then frees `file` and calls `cb`. If none is pending, that
 * happens within this call. */
void atomic_file_close(struct atomic_file *file, void (*cb)(void *ctx), void *ctx);

#endif
