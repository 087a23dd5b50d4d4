/* Writes log lines on a thread of its own, so that a paused disk or a host's slow callback cannot
 * block the loop through the node's log.
 *
 * The caller waits for a line to be written, so that a crash does not lose the lines that explain
 * it. But all its waits together take at most 100 ms at a stretch, and a twentieth of its time.
 * Beyond that, as on a slow disk or in a burst, the lines queue up. */
#ifndef NODE_LOG_LINE_WRITER_H_
#define NODE_LOG_LINE_WRITER_H_

#include "fsm/base/slice.h"

struct line_writer;

/* Writes the first of `lines`, or more, and returns how many bytes that was. 0 drops them all. */
typedef size_t (*line_writer_cb)(void *ctx, struct slice lines);

/* Returns NULL if no thread can start. Otherwise takes `ctx`, which is NULL or from malloc(). */
struct line_writer *line_writer_create(line_writer_cb on_lines, void *ctx);

/* Writes the queued lines, however long that takes, and frees the writer. NULL is ignored. */
void line_writer_destroy(struct line_writer *writer);

/* Drops the queued lines and frees the writer. Returns false if a write is still under way after a
 * second; the thread then frees the writer after that write. */
bool line_writer_abandon(struct line_writer *writer);

/* Returns false if the line was dropped because the queue is full, or if a write has failed since
 * the last call. */
bool line_writer_write(struct line_writer *writer, struct slice line);

/* Waits for the queued lines, for three seconds or until no write has ended for one second. NULL is
 * ignored. */
void line_writer_flush(struct line_writer *writer);

#endif
