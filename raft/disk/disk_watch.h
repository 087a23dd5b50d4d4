/* Notices when the files of a running node are removed, renamed, replaced or truncated.
 *
 * Writes to an open file succeed after it has lost its name, so a node would go on acknowledging
 * entries that no restart can find. The watch compares the names in the data directory with what
 * the node has open and has stored: the directory itself, raft/, lock, watermark, identity,
 * libraft's metadata, and the segments that hold the log behind the newest snapshot. A loss is a
 * failure of the disk (disk_fail). A missing snapshot is only reported, since it can be
 * written again from memory. A file that has become shorter counts as lost; other changes of its
 * contents are not noticed.
 *
 * It scans in libuv's pool, beside the disk's other jobs: a disk that hangs stops neither the loop
 * nor them. An error that does not prove a loss, such as EMFILE, is left to the next scan, and
 * reported if it repeats. */
#ifndef RAFT_DISK_DISK_WATCH_H_
#define RAFT_DISK_DISK_WATCH_H_

#include <stdint.h>

struct disk;
struct disk_watch;

/* The interval between two scans for lost files in the data directory: DISK_WATCH_BUSY_NS while the
 * log grows, and DISK_WATCH_IDLE_NS while it does not. The watch polls because inotify misses
 * renamed parent directories and changes on network file systems. */
#define DISK_WATCH_BUSY_NS 250000000ull
#define DISK_WATCH_IDLE_NS 2000000000ull

/* Creates the watch, which periodically scans the data directory for lost files. It borrows `disk`,
 * whose loop must be set. Returns NULL with errno if raft/ can't be opened. */
struct disk_watch *disk_watch_create(struct disk *disk);

/* Frees the watch. No scan may be running. */
void disk_watch_destroy(struct disk_watch *watch);

/* Starts a scan for lost files in the thread pool, if one is due. When the scan ends, the watch
 * calls the disk's on_pool_done callback. */
void disk_watch_tick(struct disk_watch *watch, uint64_t now_ns);
bool disk_watch_scanning(const struct disk_watch *watch);

/* These notify the watch that libraft begins, and has finished, closing a segment. Closing shortens
 * the file, which must not count as a loss. Any thread may call them. */
void disk_watch_segment_closing(struct disk_watch *watch);
void disk_watch_segment_closed(struct disk_watch *watch);

#endif
