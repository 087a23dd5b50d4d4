/* Records which node wrote raft/, so that a start refuses the log of another node.
 *
 * Such a log is valid in every byte, but lacks what this node has acknowledged and has the other
 * node's votes. Two empty files tell it apart; they need no space, and no write can tear them:
 *
 *   raft/owner-NODE-CLUSTER   travels with any copy of raft/, also with one on top of our files
 *   owner-NODE-GENERATION     says that raft/ has its file, so that a raft/ without one is foreign
 *                             or was emptied
 *
 * A directory of 0.2.0 or earlier has neither. A recovery by such a release has left a raft/
 * without an owner, under a new generation, which is why the second name has the generation. */
#include "raft/disk/disk_internal.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "fsm/base/bytes.h"
#include "fsm/base/hash.h"

#define PREFIX   "owner-"
#define NAME_LEN 80u
#define ADVICE                                                                                     \
    "files of another node cannot repair this one: put its own back, or replace the node, with "   \
    "an empty directory"

static void name_inside(const struct disk_identity *owner, char out_name[NAME_LEN]);
static void name_outside(const struct disk_identity *owner, char out_name[NAME_LEN]);
static enum status create_synced(int dir_fd, const char *name, struct disk_detail *detail);

uint32_t disk_owner_tag(const struct disk *disk)
{
    uint8_t id[sizeof disk->owner.node_id];
    bytes_store_u64(id, disk->owner.node_id);
    return disk->owner.node_id == 0 ? 0 : crc32c(0, id, sizeof id) | 1u;
}

enum status disk_owner_check(const struct disk *disk, struct disk_detail *out_detail)
{
    if (disk->owner.node_id == 0) {
        return STATUS_OK;
    }
    char own[NAME_LEN];
    char path[PATH_LEN_MAX + 8];
    name_inside(&disk->owner, own);
    disk_raft_path(disk, path);
    DIR *dir = opendir(path);
    if (dir == nullptr) {
        return disk_failed(out_detail, "open", path);
    }
    enum status status = STATUS_OK;
    bool has_own = false;
    errno = 0;
    for (const struct dirent *entry = readdir(dir); entry != nullptr; entry = readdir(dir)) {
        if (strcmp(entry->d_name, own) == 0) {
            has_own = true;
        } else if (strncmp(entry->d_name, PREFIX, strlen(PREFIX)) == 0) {
            disk_say(out_detail, "raft/ was written by another node, %.16s; " ADVICE,
                     entry->d_name + strlen(PREFIX));
            status = STATUS_CORRUPT;
        }
    }
    status = status == STATUS_OK && errno != 0 ? disk_failed(out_detail, "read", path) : status;
    (void)closedir(dir);
    char outside[NAME_LEN];
    name_outside(&disk->owner, outside);
    bool had_own = false;
    if (status == STATUS_OK && !has_own) {
        status = disk_file_exists(disk->dir_fd, outside, &had_own, out_detail);
    }
    if (status != STATUS_OK) {
        return status;
    }
    if (had_own) {
        disk_say(out_detail, "raft/%s is missing: raft/ was emptied, or is another node's; " ADVICE,
                 own);
        return STATUS_CORRUPT;
    }
    /* Only a slot with our tag proves ownership; no checksum covers the other slot's tag. */
    const uint32_t *tags = disk->watermark_tags;
    uint32_t tag = disk_owner_tag(disk);
    if (disk->watermark.index > 0 && tags[0] != tag && tags[1] != tag && (tags[0] | tags[1]) != 0) {
        disk_say(out_detail, "watermark was written by another node; " ADVICE);
        return STATUS_CORRUPT;
    }
    return STATUS_OK;
}

enum status disk_owner_record(struct disk *disk, struct disk_detail *out_detail)
{
    CHECK(disk->owner.node_id != 0);
    int raft_fd = openat(disk->dir_fd, "raft", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (raft_fd < 0) {
        return disk_failed(out_detail, "open", "raft");
    }
    char name[NAME_LEN];
    name_inside(&disk->owner, name);
    enum status status = create_synced(raft_fd, name, out_detail);
    (void)close(raft_fd);
    if (status == STATUS_OK) {
        name_outside(&disk->owner, name);
        status = create_synced(disk->dir_fd, name, out_detail);
    }
    /* A full disk must not keep the node from starting: a later start records the owner. */
    return status == STATUS_DISK_FULL ? STATUS_OK : status;
}

static void name_inside(const struct disk_identity *owner, char out_name[NAME_LEN])
{
    size_t len = (size_t)snprintf(out_name, NAME_LEN, PREFIX "%016" PRIx64 "-", owner->node_id);
    for (size_t idx = 0; idx < CLUSTER_ID_LEN; idx++) {
        len += (size_t)snprintf(out_name + len, NAME_LEN - len, "%02x", owner->cluster.id[idx]);
    }
}

static void name_outside(const struct disk_identity *owner, char out_name[NAME_LEN])
{
    (void)snprintf(out_name, NAME_LEN, PREFIX "%016" PRIx64 "-%" PRIu64, owner->node_id,
                   owner->cluster.generation);
}

/* Creates the empty file `name` and syncs its directory. It syncs even if the file already exists,
 * because the process that made it may have died before its own sync. */
static enum status create_synced(int dir_fd, const char *name, struct disk_detail *detail)
{
    int fd = openat(dir_fd, name, O_RDONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) {
        return disk_failed(detail, "make", name);
    }
    (void)close(fd);
    return fsync(dir_fd) == 0 ? STATUS_OK : disk_failed(detail, "sync the directory of", name);
}
