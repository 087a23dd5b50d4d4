/* Small files of a node: read at start, written behind the loop's back.
 *
 * Writing goes through libuv's pool, one file at a time: temporary file, sync, rename, sync of the
 * folder. No client waits for it. A write that is asked for while one runs replaces what waits.
 * Files are their owner's alone (mode 0600), and no copy of their bytes stays in memory.
 * The empty path is a file that is always absent, and takes any write without keeping it. */
#ifndef NODE_OS_ATOMIC_FILE_H_
#define NODE_OS_ATOMIC_FILE_H_

#include "fsm/base/buf.h"
#include "fsm/base/status.h"
#include "node/os/loop.h"

/* Read a whole file of at most out->len_max bytes, also one that a link points to; blocks, so only
 * at start. STATUS_IO; *out_absent tells a missing file apart. */
NODISCARD enum status atomic_file_read(const char *path, struct buf *out, bool *out_absent);

/* Write a whole file as below; blocks, so only at start and where an answer depends on it. 0, or an
 * errno value. */
NODISCARD int atomic_file_replace(const char *path, struct slice bytes);

struct atomic_file;

/* `on_written` hears of each write that failed, with the errno value, and, with 0, when all that
 * was asked for is on the disk. */
struct atomic_file *atomic_file_create(struct loop *loop, const char *path,
                                       void (*on_written)(void *ctx, int error), void *ctx);
void atomic_file_write(struct atomic_file *file, struct slice bytes);

/* The errno value of the last write that has ended, 0 if it succeeded or there was none. */
int atomic_file_error(const struct atomic_file *file);
const char *atomic_file_path(const struct atomic_file *file);

/* Waits for what runs, then cb. Frees the file. */
void atomic_file_close(struct atomic_file *file, void (*cb)(void *ctx), void *ctx);

#endif
