/* Passes the log of an embedded node to the host's on_log, on the thread of a line_writer. */
#ifndef NODE_HOST_LOG_H_
#define NODE_HOST_LOG_H_

#include "node/log/log.h"
#include "node/tenure_node.h"

/* NULL is the log of a host without on_log, and discards all lines. */
struct host_log;

/* Returns false if no thread can start. */
bool host_log_create(const struct tenure_node_options *options, struct host_log **out_log);

/* Calls host_log_flush_last(), and frees the log. No call of on_log begins afterwards. Returns
 * false if one is still under way. */
bool host_log_destroy(struct host_log *log);

/* Queues a line, which ends with its newline. Returns false if it was dropped. */
bool host_log_write(struct host_log *log, enum log_level level, struct slice line);

/* Waits for the queued lines, as line_writer_flush() does. */
void host_log_flush(struct host_log *log);

/* The same for a node that has ended. If on_log is too slow for all lines, it gets the last ones,
 * which say why. */
void host_log_flush_last(struct host_log *log);

#endif
