/* Work on the data directory that is retried until it succeeds, and why it fails at present.
 *
 * A node survives these failures, so nothing else would tell the operator of them. Each one is
 * logged when it begins or its reason changes, and again when it ends. On the loop thread. */
#ifndef RAFT_DISK_DISK_RETRY_H_
#define RAFT_DISK_DISK_RETRY_H_

#include "raft/disk/disk.h"

struct disk_retries;

/* `options` is borrowed, for on_report. CHECKs for memory. */
struct disk_retries *disk_retries_create(const struct disk_options *options);
void disk_retries_destroy(struct disk_retries *retries);

/* The task failed with this error, and will be tried again. */
void disk_retries_fail(struct disk_retries *retries, enum disk_task task, const char *why);
void disk_retries_succeed(struct disk_retries *retries, enum disk_task task);

/* A sentence while the task fails, else NULL. Valid until the next of the two calls above. */
const char *disk_retries_text(const struct disk_retries *retries, enum disk_task task);

#endif
