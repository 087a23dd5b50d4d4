/* A libraft node on a real data directory: everything of it from the lock to the leader, but for
 * the replica. The test bed of raft/disk/disk.
 *
 * What goes wrong here ends the program, since much of it runs in children. */
#ifndef TESTS_RAFT_DISK_DISK_BED_H_
#define TESTS_RAFT_DISK_DISK_BED_H_

#include <raft.h>
#include <uv.h>

#include "raft/disk/disk.h"
#include "raft/guard/guard.h"

#define BED_TICK_MS 10u

struct disk_bed {
    char dir[64];
    uv_loop_t loop;
    uv_timer_t tick;
    uv_check_t turn;
    uv_prepare_t before;
    struct disk_options options;
    struct disk *disk;
    struct guard *guard;
    struct raft raft;
    struct raft_fsm fsm;
    struct disk_state found;
    uint64_t applied;
    unsigned snapshot_threshold;
    unsigned open_handles;
    unsigned failures;
    char failure[DISK_DETAIL_LEN];
    unsigned reports;
    bool raft_closed; /* libraft; `closed`: the disk behind it */
    bool closed;
    uint64_t writes_seen; /* the highest number of a write in flight */
};

int bed_make_dir(void **state);
int bed_remove_dir(void **state);

/* Files in it. */
void bed_path(const char *dir, const char *name, char out_path[128]);
size_t bed_file_read(const char *dir, const char *name, uint8_t *out_bytes, size_t cap);
void bed_file_write(const char *dir, const char *name, const void *bytes, size_t len);
bool bed_file_exists(const char *dir, const char *name);

/* Where nothing may be wrong with it. */
struct disk *bed_open_disk(const char *dir);

/* A node in that directory; not started. */
struct disk_bed *bed_create(const char *dir);
void bed_destroy(struct disk_bed *node);

/* Everything from the lock to the leader; with a birth on an empty directory. */
void bed_start(struct disk_bed *node);

/* In order, and no handle may be left. */
void bed_stop(struct disk_bed *node);

/* Libraft's code. */
int bed_propose(struct disk_bed *node, size_t len);

/* Propose so many entries, one after the other has been applied. */
void bed_write(struct disk_bed *node, unsigned count, size_t len);

/* A new leader sends a snapshot that ends ten entries behind this node's log. */
void bed_receive_snapshot(struct disk_bed *node);

/* Run the loop until so many entries are applied; for at most ten seconds. */
void bed_run_until_applied(struct disk_bed *node, uint64_t applied);
void bed_run_ms(struct disk_bed *node, uint64_t ms);

/* A tick at a time that the test makes up; the bed's own ticks end with the first. Returns when the
 * job is done that it began, so that no made-up time passes while a real disk works. */
void bed_tick_at(struct disk_bed *node, uint64_t now_ns, bool append_waits);

#endif
