/* Writes lines to a regular file on a thread of its own, so that a paused disk cannot block the
 * loop through the node's log.
 *
 * The caller waits for a line to reach the file, so that a crash does not lose the lines that
 * explain it. But all its waits together take at most 100 ms at a stretch, and a twentieth of its
 * time. Beyond that, as on a slow disk or in a burst, the lines queue up and are written together.
 */
#ifndef NODE_LOG_FILE_WRITER_H_
#define NODE_LOG_FILE_WRITER_H_

#include <stdbool.h>

#include "fsm/base/slice.h"

struct file_writer;

/* Returns a writer that borrows `fd`, or NULL if that is no regular file or no thread can start. */
struct file_writer *file_writer_create(int fd);

/* Writes the queued lines, which waits for the disk, and frees the writer. NULL is ignored. */
void file_writer_destroy(struct file_writer *writer);

/* Returns false if the line was dropped because the queue is full, or if a write has failed since
 * the last call. */
bool file_writer_write(struct file_writer *writer, struct slice line);

/* Gives the queued lines a second to reach the file. */
void file_writer_flush(struct file_writer *writer);

#endif
