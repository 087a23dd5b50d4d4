/* The lock, identity and watermark files of the data directory. They are handled with plain file
 * calls, without a loop.
 *
 * The watermark file has two slots that are written in turn, each with a sequence number and a
 * checksum. A torn write damages only the slot with the older value, and a full disk is no
 * obstacle, since the file never grows.
 *
 * Beside the index up to which the log is safe, a slot records how much of that is in closed
 * segments. An open segment does not say at which index it begins: libraft counts on from the
 * closed ones. If the last closed segment went missing, libraft would give its indexes to the later
 * entries. */
#include "raft/disk/disk_internal.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fsm/base/alloc.h"
#include "fsm/base/bytes.h"
#include "fsm/base/digits.h"
#include "fsm/base/hash.h"
#include "fsm/base/units.h"

/* The magic number that begins each record of the watermark file: "TWMK" in ASCII. */
#define WATERMARK_MAGIC    0x4B4D5754u
#define WATERMARK_VERSION  2u
#define WATERMARK_SLOT_LEN 40u
/* The byte offset, within a record (slot) of the watermark file, of the tag that identifies the
 * node which wrote it (disk_owner_tag()). Files of 0.2.0 and earlier have 0 there. */
#define WATERMARK_TAG_AT 36u
/* The watermark file holds two records (slots) that are written in turn. This is their distance in
 * bytes, so that each has its own disk block. */
#define WATERMARK_SLOT_STEP   4096u
#define IDENTITY_TEXT_LEN_MAX 512u

int disk_write_all(int fd, const void *bytes, size_t len, off_t offset)
{
    const uint8_t *at = bytes;
    while (len > 0) {
        ssize_t put = pwrite(fd, at, len, offset);
        if (put < 0 && errno == EINTR) {
            continue;
        }
        if (put <= 0) {
            return -1;
        }
        at += put;
        offset += put;
        len -= (size_t)put;
    }
    return 0;
}

static int write_synced(int fd, const void *bytes, size_t len, off_t offset)
{
    return disk_write_all(fd, bytes, len, offset) == 0 ? fdatasync(fd) : -1;
}

/* Reads up to `len` bytes from the start of the file. Returns the number read, or -1. */
static ssize_t read_start(int fd, void *bytes, size_t len)
{
    size_t got = 0;
    while (got < len) {
        ssize_t more = pread(fd, (uint8_t *)bytes + got, len - got, (off_t)got);
        if (more < 0 && errno == EINTR) {
            continue;
        }
        if (more < 0) {
            return -1;
        }
        if (more == 0) {
            break;
        }
        got += (size_t)more;
    }
    return (ssize_t)got;
}

/* --- lock ------------------------------------------------------------------------------------- */

static enum status lock_take(struct disk *disk, struct disk_detail *detail)
{
    disk->lock_fd = openat(disk->dir_fd, "lock", O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (disk->lock_fd < 0) {
        return disk_failed(detail, "open", "lock");
    }
    char text[32] = {0};
    if (flock(disk->lock_fd, LOCK_EX | LOCK_NB) != 0) {
        if (errno != EWOULDBLOCK) {
            return disk_failed(detail, "lock", disk->dir);
        }
        if (read_start(disk->lock_fd, text, sizeof(text) - 1) < 0) {
            return disk_failed(detail, "read", "lock");
        }
        long pid = strtol(text, nullptr, 10);
        disk_say(detail, "%s: in use by pid %ld%s", disk->dir, pid,
                 pid == (long)getpid()
                     ? " (this process); if its node has failed, restart the process"
                     : "");
        return STATUS_IN_USE;
    }
    /* The line has a fixed length, so overwriting it needs no space on a full disk. */
    int len = snprintf(text, sizeof(text), "%-20ld\n", (long)getpid());
    if (disk_write_all(disk->lock_fd, text, (size_t)len, 0) != 0) {
        return disk_failed(detail, "write", "lock");
    }
    return STATUS_OK;
}

/* --- identity --------------------------------------------------------------------------------- */

static size_t identity_encode(const struct disk_identity *identity,
                              char out_text[IDENTITY_TEXT_LEN_MAX])
{
    char id[2 * CLUSTER_ID_LEN + 1];
    hex_encode(identity->cluster.id, CLUSTER_ID_LEN, id);
    unsigned version = identity->bootstrap.ids[0] != 0   ? DISK_IDENTITY_VERSION_INITIAL_VOTERS
                       : identity->bootstrap.voters != 0 ? DISK_IDENTITY_VERSION_BOOTSTRAP
                                                         : DISK_IDENTITY_VERSION;
    int len = snprintf(out_text, IDENTITY_TEXT_LEN_MAX,
                       "tenure_identity=%u\ncluster_id=%s\ngeneration=%llu\n"
                       "generation_random=%016llx\nnode_id=%llu\n",
                       version, id, (unsigned long long)identity->cluster.generation,
                       (unsigned long long)identity->cluster.generation_random,
                       (unsigned long long)identity->node_id);
    CHECK(len > 0 && len < (int)IDENTITY_TEXT_LEN_MAX - 32);
    if (identity->bootstrap.voters != 0) {
        len += snprintf(out_text + len, IDENTITY_TEXT_LEN_MAX - (size_t)len,
                        "founding_voters=%llu\nfounding_token_floor=%llu\n",
                        (unsigned long long)identity->bootstrap.voters,
                        (unsigned long long)identity->bootstrap.token_floor);
        CHECK(len < (int)IDENTITY_TEXT_LEN_MAX - 32);
    }
    for (size_t idx = 0; idx < DISK_INITIAL_VOTERS_MAX && identity->bootstrap.ids[idx] != 0;
         idx++) {
        len += snprintf(out_text + len, IDENTITY_TEXT_LEN_MAX - (size_t)len, "founder=%llu\n",
                        (unsigned long long)identity->bootstrap.ids[idx]);
        CHECK(len < (int)IDENTITY_TEXT_LEN_MAX - 32);
    }
    uint32_t crc = crc32c(0, out_text, (size_t)len);
    return (size_t)len + (size_t)snprintf(out_text + len, IDENTITY_TEXT_LEN_MAX - (size_t)len,
                                          "crc32c=%08x\n", crc);
}

static bool hex_decode(const char *text, uint8_t *out_bytes, size_t len)
{
    for (size_t idx = 0; idx < len; idx++) {
        unsigned value;
        if (sscanf(text + 2 * idx, "%2x", &value) != 1) {
            return false;
        }
        out_bytes[idx] = (uint8_t)value;
    }
    return true;
}

static void initial_voters_decode(const char *text, uint64_t out_ids[DISK_INITIAL_VOTERS_MAX])
{
    static const char field[] = "\nfounder=";
    for (size_t idx = 0; idx < DISK_INITIAL_VOTERS_MAX && (text = strstr(text, field)) != nullptr;
         idx++) {
        text += sizeof field - 1;
        out_ids[idx] = strtoull(text, nullptr, 10);
    }
}

/* Parses the identity file. It accepts only the exact bytes that identity_encode() would produce,
 * so each version has exactly its own fields. */
static enum status identity_decode(const char *text, size_t len, struct disk_identity *out_identity,
                                   struct disk_detail *detail)
{
    unsigned version;
    if (sscanf(text, "tenure_identity=%u\n", &version) != 1) {
        disk_say(detail, "identity: offset 0: not an identity file");
        return STATUS_CORRUPT;
    }
    if (version < DISK_IDENTITY_VERSION || version > DISK_IDENTITY_VERSION_INITIAL_VOTERS) {
        disk_say(detail, "identity: format version %u, this program knows versions %u to %u",
                 version, DISK_IDENTITY_VERSION, DISK_IDENTITY_VERSION_INITIAL_VOTERS);
        return STATUS_INCOMPATIBLE;
    }
    char id[2 * CLUSTER_ID_LEN + 1];
    unsigned long long generation;
    unsigned long long random;
    unsigned long long node_id;
    unsigned long long voters = 0;
    unsigned long long token_floor = 0;
    struct disk_identity identity = {0};
    /* The last two fields exist only on a node that bootstrapped the cluster. */
    if (sscanf(text,
               "tenure_identity=%*u cluster_id=%32[0-9a-f] generation=%llu "
               "generation_random=%llx node_id=%llu founding_voters=%llu "
               "founding_token_floor=%llu",
               id, &generation, &random, &node_id, &voters, &token_floor) >= 4 &&
        strlen(id) == 2 * CLUSTER_ID_LEN && hex_decode(id, identity.cluster.id, CLUSTER_ID_LEN)) {
        identity.cluster.generation = generation;
        identity.cluster.generation_random = random;
        identity.node_id = node_id;
        identity.bootstrap = (struct disk_bootstrap){.voters = voters, .token_floor = token_floor};
        initial_voters_decode(text, identity.bootstrap.ids);
        char again[IDENTITY_TEXT_LEN_MAX];
        if (node_id != 0 && identity_encode(&identity, again) == len &&
            memcmp(again, text, len) == 0) {
            *out_identity = identity;
            return STATUS_OK;
        }
    }
    disk_say(detail, "identity: offset 0: damaged, or changed by hand");
    return STATUS_CORRUPT;
}

/* For a directory without an identity: returns STATUS_CORRUPT if raft/ has files or a recovery was
 * interrupted. Libraft creates no file before the identity is on disk. */
static enum status expect_no_log(const struct disk *disk, struct disk_detail *detail)
{
    bool is_recovering;
    enum status status = disk_file_exists(disk->dir_fd, "raft-new", &is_recovering, detail);
    if (status != STATUS_OK) {
        return status;
    }
    if (is_recovering) {
        disk_say(detail,
                 "identity: missing, since a recovery was interrupted: repeat the recovery");
        return STATUS_CORRUPT;
    }
    char path[PATH_LEN_MAX + 8];
    disk_raft_path(disk, path);
    DIR *dir = opendir(path);
    if (dir == nullptr) {
        return errno == ENOENT ? STATUS_OK : disk_failed(detail, "open", path);
    }
    errno = 0;
    for (struct dirent *entry = readdir(dir); entry != nullptr; entry = readdir(dir)) {
        if (entry->d_name[0] != '.') {
            disk_say(detail, "identity: missing, but there is a log: raft/%s", entry->d_name);
            status = STATUS_CORRUPT;
        }
    }
    status = status == STATUS_OK && errno != 0 ? disk_failed(detail, "read", path) : status;
    (void)closedir(dir);
    return status;
}

enum status disk_identity_load(struct disk *disk, struct disk_identity *out_identity,
                               struct disk_detail *out_detail)
{
    int fd = openat(disk->dir_fd, "identity", O_RDONLY | O_CLOEXEC);
    if (fd < 0 && errno == ENOENT) {
        enum status found = expect_no_log(disk, out_detail);
        if (found != STATUS_OK) {
            return found;
        }
        disk_say(out_detail, "%s: this node belongs to no cluster yet", disk->dir);
        return STATUS_UNINITIALISED;
    }
    if (fd < 0) {
        return disk_failed(out_detail, "open", "identity");
    }
    char text[IDENTITY_TEXT_LEN_MAX] = {0};
    ssize_t len = read_start(fd, text, sizeof(text) - 1);
    enum status status = len < 0 ? disk_failed(out_detail, "read", "identity") : STATUS_OK;
    (void)close(fd);
    if (status == STATUS_OK) {
        status = identity_decode(text, (size_t)len, out_identity, out_detail);
    }
    if (status == STATUS_OK) {
        disk->owner = *out_identity;
    }
    return status;
}

enum status disk_identity_store(struct disk *disk, const struct disk_identity *identity,
                                struct disk_detail *out_detail)
{
    CHECK(identity->node_id != 0);
    char text[IDENTITY_TEXT_LEN_MAX];
    size_t len = identity_encode(identity, text);
    int fd = openat(disk->dir_fd, "identity.new", O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) {
        return disk_failed(out_detail, "open", "identity.new");
    }
    enum status status = STATUS_OK;
    if (write_synced(fd, text, len, 0) != 0 || fsync(fd) != 0) {
        status = disk_failed(out_detail, "write", "identity.new");
    }
    (void)close(fd);
    if (status != STATUS_OK) {
        return status;
    }
    if (renameat(disk->dir_fd, "identity.new", disk->dir_fd, "identity") != 0) {
        return disk_failed(out_detail, "rename", "identity");
    }
    disk->owner.cluster = identity->cluster;
    /* Once started, the node id does not change, and pool threads read it. */
    if (!disk->started) {
        disk->owner.node_id = identity->node_id;
    }
    if (fsync(disk->dir_fd) != 0) {
        (void)disk_failed(out_detail, "sync", disk->dir);
        return STATUS_UNKNOWN;
    }
    return STATUS_OK;
}

/* --- watermark -------------------------------------------------------------------------------- */

/* Encodes one record (slot) of the watermark file: magic, version, sequence number, the two log
 * indexes of `watermark`, and a checksum of these. */
static void watermark_encode(uint64_t sequence, const struct watermark *watermark,
                             uint8_t out_slot[WATERMARK_SLOT_LEN])
{
    memset(out_slot, 0, WATERMARK_SLOT_LEN);
    bytes_store_u32(out_slot, WATERMARK_MAGIC);
    bytes_store_u32(out_slot + 4, WATERMARK_VERSION);
    bytes_store_u64(out_slot + 8, sequence);
    bytes_store_u64(out_slot + 16, watermark->index);
    bytes_store_u64(out_slot + 24, watermark->closed);
    bytes_store_u32(out_slot + 32, crc32c(0, out_slot, 32));
}

/* Stores in *out_end the last index in closed segments, going by their file names: 0 if there are
 * none, or disk->watermark.closed if the directory can't be opened. If the index is higher than
 * that, it syncs the directory, because a new name is durable only then. A failure of that sync
 * must be reported here, as libraft's own sync would not see it again. Returns 0, or -1 with errno.
 */
static int closed_end(struct disk *disk, uint64_t *out_end)
{
    *out_end = disk->watermark.closed;
    char path[PATH_LEN_MAX + 8];
    disk_raft_path(disk, path);
    DIR *dir = opendir(path);
    if (dir == nullptr) {
        atomic_store(&disk->segment_closed, true); /* try again with the next write */
        return 0;
    }
    uint64_t end = 0;
    errno = 0;
    for (struct dirent *entry = readdir(dir); entry != nullptr; entry = readdir(dir)) {
        unsigned long long first;
        unsigned long long last;
        int used = 0;
        if (sscanf(entry->d_name, "%16llu-%16llu%n", &first, &last, &used) == 2 &&
            used == (int)strlen(entry->d_name)) {
            end = max_u64(end, last);
        }
    }
    int code = errno != 0 || (end > disk->watermark.closed && fsync(dirfd(dir)) != 0) ? -1 : 0;
    int error = errno;
    (void)closedir(dir);
    errno = error;
    *out_end = end;
    return code;
}

enum status disk_watermark_write(struct disk *disk, struct disk_detail *out_detail)
{
    struct watermark *watermark = &disk->job_watermark;
    uint64_t end;
    if (closed_end(disk, &end) != 0) {
        return disk_failed(out_detail, "list or sync", "raft/");
    }
    end = max_u64(end, disk->watermark.closed); /* a segment may have been lost */
    /* Entries after the watermark may still be truncated. */
    watermark->closed = min_u64(end, watermark->index);
    uint64_t sequence = disk->watermark_sequence + 1;
    uint8_t slot[WATERMARK_SLOT_LEN];
    watermark_encode(sequence, watermark, slot);
    bytes_store_u32(slot + WATERMARK_TAG_AT, disk_owner_tag(disk));
    int code = write_synced(disk->watermark_fd, slot, sizeof(slot),
                            (off_t)(sequence % 2 * WATERMARK_SLOT_STEP));
    return code == 0 ? STATUS_OK : disk_failed(out_detail, "write", "watermark");
}

uint64_t disk_watermark(const struct disk *disk)
{
    return disk->watermark.index;
}

/* Returns true if this record (slot) of the watermark file has the right magic and checksum. A slot
 * that was never written is not valid, but not damaged either. */
static bool watermark_valid(const uint8_t *slot)
{
    return bytes_load_u32(slot) == WATERMARK_MAGIC &&
           bytes_load_u32(slot + 32) == crc32c(0, slot, 32);
}

static enum status watermark_load(struct disk *disk, struct disk_detail *detail)
{
    uint8_t bytes[2 * WATERMARK_SLOT_STEP] = {0};
    if (read_start(disk->watermark_fd, bytes, sizeof(bytes)) < 0) {
        return disk_failed(detail, "read", "watermark");
    }
    unsigned damaged = 0;
    for (size_t idx = 0; idx < 2; idx++) {
        const uint8_t *slot = bytes + idx * WATERMARK_SLOT_STEP;
        if (!watermark_valid(slot)) {
            const uint8_t zeros[WATERMARK_SLOT_LEN] = {0};
            damaged += memcmp(slot, zeros, sizeof(zeros)) != 0 ? 1 : 0;
            continue;
        }
        if (bytes_load_u32(slot + 4) != WATERMARK_VERSION) {
            disk_say(detail, "watermark: format version %u, this program knows version %u",
                     bytes_load_u32(slot + 4), WATERMARK_VERSION);
            return STATUS_INCOMPATIBLE;
        }
        disk->watermark_tags[idx] = bytes_load_u32(slot + WATERMARK_TAG_AT);
        if (bytes_load_u64(slot + 8) > disk->watermark_sequence) {
            disk->watermark_sequence = bytes_load_u64(slot + 8);
            disk->watermark = (struct watermark){.index = bytes_load_u64(slot + 16),
                                                 .closed = bytes_load_u64(slot + 24)};
        }
    }
    if (damaged == 2) {
        disk_say(detail, "watermark: offset 0: both slots are damaged");
        return STATUS_CORRUPT;
    }
    disk->noted = disk->watermark.index;
    return STATUS_OK;
}

/* For a directory without a watermark file, which is created before the identity and the log. An
 * identity without a term may then be that of a voter, which must not vote or bootstrap a second
 * time. A log is marked as incomplete, since nothing shows how far it should reach. */
static enum status watermark_check_absence(struct disk *disk, struct disk_detail *detail)
{
    bool has_identity;
    bool has_term = true;
    enum status status = disk_file_exists(disk->dir_fd, "identity", &has_identity, detail);
    if (status == STATUS_OK && has_identity) {
        status = disk_file_exists(disk->dir_fd, "raft/metadata1", &has_term, detail);
    }
    if (status == STATUS_OK && !has_term) {
        disk_say(detail, "watermark and raft/metadata1: missing, so this node may have lost "
                         "its votes and its log; replace it, with an empty directory");
        return STATUS_CORRUPT;
    }
    status = status == STATUS_OK ? expect_no_log(disk, detail) : status;
    return status == STATUS_CORRUPT ? disk_mark_store(disk, DISK_MARK_INCOMPLETE, true, detail)
                                    : status;
}

/* Opens and loads the watermark file, which says how far the log is on disk and committed. A new
 * one is allocated at its full length, so that writing it never needs space. */
static enum status watermark_open(struct disk *disk, struct disk_detail *detail)
{
    disk->watermark_fd = openat(disk->dir_fd, "watermark", O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (disk->watermark_fd < 0) {
        return disk_failed(detail, "open", "watermark");
    }
    struct stat info;
    if (fstat(disk->watermark_fd, &info) != 0) {
        return disk_failed(detail, "stat", "watermark");
    }
    if (info.st_size < (off_t)(2 * WATERMARK_SLOT_STEP)) {
        enum status status = watermark_check_absence(disk, detail);
        if (status != STATUS_OK) {
            return status;
        }
        errno = posix_fallocate(disk->watermark_fd, 0, 2 * WATERMARK_SLOT_STEP);
        if (errno != 0) {
            return disk_failed(detail, "allocate", "watermark");
        }
    }
    enum status status = watermark_load(disk, detail);
    /* The start that created the file may have ended before its sync. */
    if (status == STATUS_OK && disk->watermark_sequence == 0 &&
        (fsync(disk->watermark_fd) != 0 || fsync(disk->dir_fd) != 0)) {
        return disk_failed(detail, "sync", "watermark or its directory");
    }
    return status;
}

/* --- marks ------------------------------------------------------------------------------------ */

static const char *mark_name(enum disk_mark mark)
{
    static const char *const names[] = {
        [DISK_MARK_INCOMPLETE] = "incomplete",
        [DISK_MARK_CONTRADICTED] = "contradicted",
        [DISK_MARK_QUARANTINED] = "raft/quarantined",
        [DISK_MARK_DISPUTED] = "raft/disputed",
    };
    return names[mark];
}

/* Syncs the directory raft/. Returns 0, or -1 with errno. */
static int sync_raft_dir(const struct disk *disk)
{
    int fd = openat(disk->dir_fd, "raft", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return -1;
    }
    int code = fsync(fd);
    int error = errno;
    (void)close(fd);
    errno = error;
    return code;
}

static enum status marks_load(struct disk *disk, struct disk_detail *detail)
{
    enum status status = STATUS_OK;
    for (enum disk_mark mark = 0; mark <= DISK_MARK_DISPUTED && status == STATUS_OK; mark++) {
        bool is_set;
        status = disk_file_exists(disk->dir_fd, mark_name(mark), &is_set, detail);
        atomic_fetch_or(&disk->marks, (unsigned)is_set << mark);
    }
    return status;
}

bool disk_marked(const struct disk *disk, enum disk_mark mark)
{
    return (atomic_load(&disk->marks) & 1u << mark) != 0;
}

/* Durably sets or clears `mark` by creating or removing its file. The file is empty, so that a full
 * disk is no obstacle and no write can tear it. */
enum status disk_mark_store(struct disk *disk, enum disk_mark mark, bool set,
                            struct disk_detail *out_detail)
{
    const char *name = mark_name(mark);
    if (set) {
        int fd = openat(disk->dir_fd, name, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
        if (fd < 0) {
            return disk_failed(out_detail, "make", name);
        }
        (void)close(fd);
        atomic_fetch_or(&disk->marks, 1u << mark);
    } else if (unlinkat(disk->dir_fd, name, 0) == 0 || errno == ENOENT) {
        atomic_fetch_and(&disk->marks, ~(1u << mark));
    } else {
        return disk_failed(out_detail, "remove", name);
    }
    int code = strchr(name, '/') != nullptr ? sync_raft_dir(disk) : fsync(disk->dir_fd);
    return code == 0 ? STATUS_OK : disk_failed(out_detail, "sync the directory of", name);
}

static enum status on_loss(void *ctx, struct disk_detail *out_detail)
{
    return disk_mark_store(ctx, DISK_MARK_INCOMPLETE, true, out_detail);
}

/* --- opening ---------------------------------------------------------------------------------- */

/* Creates the directory if needed, and syncs its parent so that the new name is durable. Returns 0
 * or -1. */
static int make_dir(const char *dir)
{
    if (mkdir(dir, 0700) != 0) {
        return errno == EEXIST ? 0 : -1;
    }
    char parent[PATH_LEN_MAX + 4];
    (void)snprintf(parent, sizeof(parent), "%s/..", dir);
    int fd = open(parent, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int code = fd < 0 ? -1 : fsync(fd);
    if (fd >= 0) {
        (void)close(fd);
    }
    return code;
}

/* Tries to turn off copy-on-write for the directory `name`. On btrfs even overwriting a file needs
 * free space, unless the file is NOCOW (`chattr +C`). New files inherit that flag from their
 * directory. Other file systems refuse it, and need none. */
static void disable_copy_on_write(int parent_fd, const char *name)
{
    int fd = openat(parent_fd, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return;
    }
    unsigned flags = 0;
    if (ioctl(fd, FS_IOC_GETFLAGS, &flags) == 0 && (flags & FS_NOCOW_FL) == 0) {
        flags = (flags & ~(unsigned)(FS_COMPR_FL | FS_NOCOMP_FL)) | FS_NOCOW_FL;
        (void)ioctl(fd, FS_IOC_SETFLAGS, &flags);
    }
    (void)close(fd);
}

int disk_lock_fd(const struct disk *disk)
{
    return disk->lock_fd;
}

/* Closes the files and frees `disk`. It unlocks the data directory explicitly, because a forked
 * child may have a copy of the descriptor, which would keep the lock. */
void disk_free(struct disk *disk)
{
    if (disk->lock_fd >= 0) {
        (void)flock(disk->lock_fd, LOCK_UN);
    }
    const int fds[] = {disk->watermark_fd, disk->lock_fd, disk->dir_fd};
    for (size_t idx = 0; idx < sizeof(fds) / sizeof(fds[0]); idx++) {
        if (fds[idx] >= 0) {
            (void)close(fds[idx]);
        }
    }
    free(disk);
}

static enum status disk_open_dir(struct disk *disk, struct disk_detail *detail)
{
    if (make_dir(disk->dir) != 0) {
        return disk_failed(detail, "make", disk->dir);
    }
    disk->dir_fd = open(disk->dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (disk->dir_fd < 0) {
        return disk_failed(detail, "open", disk->dir);
    }
    disable_copy_on_write(disk->dir_fd, ".");
    disable_copy_on_write(disk->dir_fd, "raft");
    enum status status = lock_take(disk, detail);
    if (status != STATUS_OK) {
        return status;
    }
    if (mkdirat(disk->dir_fd, "raft", 0700) == 0) {
        if (fsync(disk->dir_fd) != 0) {
            return disk_failed(detail, "sync", disk->dir);
        }
    } else if (errno != EEXIST) {
        return disk_failed(detail, "make", "raft");
    }
    return watermark_open(disk, detail);
}

static enum status disk_peek_dir(struct disk *disk, struct disk_detail *detail)
{
    disk->dir_fd = open(disk->dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (disk->dir_fd < 0) {
        return errno == ENOENT ? STATUS_UNINITIALISED : disk_failed(detail, "open", disk->dir);
    }
    const char *const names[] = {"lock", "watermark", "raft"};
    for (size_t idx = 0; idx < sizeof(names) / sizeof(names[0]); idx++) {
        if (faccessat(disk->dir_fd, names[idx], R_OK | W_OK, AT_EACCESS) != 0 && errno != ENOENT) {
            return disk_failed(detail, "open", names[idx]);
        }
    }
    return STATUS_OK;
}

static enum status disk_create(const char *dir,
                               enum status (*open_dir)(struct disk *, struct disk_detail *),
                               struct disk **out_disk, struct disk_detail *out_detail)
{
    struct disk *disk = xcalloc(1, sizeof(*disk));
    disk->dir_fd = -1;
    disk->lock_fd = -1;
    disk->watermark_fd = -1;
    enum status status;
    if (strlen(dir) >= sizeof(disk->dir)) {
        disk_say(out_detail, "the path of the data directory is longer than %u bytes",
                 PATH_LEN_MAX);
        status = STATUS_INVALID;
    } else {
        (void)snprintf(disk->dir, sizeof(disk->dir), "%s", dir);
        status = open_dir(disk, out_detail);
        status = status == STATUS_OK ? marks_load(disk, out_detail) : status;
    }
    if (status != STATUS_OK) {
        disk_free(disk);
        return status;
    }
    *out_disk = disk;
    return STATUS_OK;
}

enum status disk_open(const char *dir, struct disk **out_disk, struct disk_detail *out_detail)
{
    return disk_create(dir, disk_open_dir, out_disk, out_detail);
}

enum status disk_peek(const char *dir, struct disk **out_disk, struct disk_detail *out_detail)
{
    return disk_create(dir, disk_peek_dir, out_disk, out_detail);
}

void disk_raft_path(const struct disk *disk, char out_path[PATH_LEN_MAX + 8])
{
    (void)snprintf(out_path, PATH_LEN_MAX + 8, "%s/raft", disk->dir);
}

enum status disk_verify(struct disk *disk, const struct fsck_options *options,
                        struct disk_state *out_state, struct disk_detail *out_detail)
{
    CHECK(!disk->started);
    char path[PATH_LEN_MAX + 8];
    disk_raft_path(disk, path);
    struct fsck_options own = *options;
    own.watermark = disk->watermark.index;
    own.closed = disk->watermark.closed;
    own.segment_len = SEGMENT_LEN;
    own.before_loss = on_loss;
    own.loss_ctx = disk;
    enum status status = disk_owner_check(disk, out_detail);
    return status == STATUS_OK ? fsck(path, &own, out_state, out_detail) : status;
}

/* --- failure ---------------------------------------------------------------------------------- */

/* Blocks the calling pool thread forever after a failure, which is about to stop the node. Returns
 * at once on the loop thread, or before the first tick. */
static void hold_thread(struct disk *disk)
{
    uv_thread_t self = uv_thread_self();
    while (atomic_load(&disk->runs) && !uv_thread_equal(&self, &disk->loop_thread)) {
        (void)pause();
    }
}

void disk_fail(struct disk *disk, const char *what, const char *why)
{
    uv_mutex_lock(&disk->failure_mutex);
    bool first = !disk->failure_met;
    if (first) {
        disk->failure_met = true;
        (void)snprintf(disk->failure_text, sizeof(disk->failure_text), "%s: %s", what, why);
    }
    uv_mutex_unlock(&disk->failure_mutex);
    if (first) {
        (void)uv_async_send(&disk->failure_async);
    }
    hold_thread(disk);
}

const char *disk_failure(struct disk *disk)
{
    CHECK(disk->started);
    uv_mutex_lock(&disk->failure_mutex);
    bool has_failed = disk->failure_met;
    uv_mutex_unlock(&disk->failure_mutex);
    return has_failed ? disk->failure_text : nullptr;
}
