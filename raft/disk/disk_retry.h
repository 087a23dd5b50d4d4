/* Work on the data directory that is retried until it succeeds, and why it fails at present.
 *
 * A node survives these failures, so nothing else would tell the operator of them. Each one is
 * logged when it begins or its reason changes, and again when it ends. Call it only on the loop
 * thread. No CHECK: it knows no loop. */
#ifndef RAFT_DISK_DISK_RETRY_H_
#define RAFT_DISK_DISK_RETRY_H_

#include "raft/disk/disk.h"

struct disk_retries;

/* Creates the object that tracks which background disk tasks are failing and being retried. It
 * borrows `options`, to log through on_report. Aborts if memory runs out. */
struct disk_retries *disk_retries_create(const struct disk_options *options);
void disk_retries_destroy(struct disk_retries *retries);

/* Records that `task` failed for the reason `why` and will be retried. Logs that unless the reason
 * is unchanged. */
void disk_retries_fail(struct disk_retries *retries, enum disk_task task, const char *why);
void disk_retries_succeed(struct disk_retries *retries, enum disk_task task);

/* Returns a sentence that says why `task` is failing, or NULL if it is not. The string is valid
 * until the next disk_retries_fail() or disk_retries_succeed(). */
const char *disk_retries_text(const struct disk_retries *retries, enum disk_task task);

#endif
