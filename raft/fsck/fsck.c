/* Checks and repairs libraft's directory (see fsck.h).
 *
 * Three passes. Listing sorts the names by kind, as libraft reads them. Reading goes through
 * metadata, snapshots and segments in the order of their indexes and changes nothing; what must be
 * truncated or removed goes into a plan. The plan is carried out only if no corruption was found.
 *
 * Formats (libraft 0.22.1, uv_metadata.c, uv_segment.c, uv_encoding.c, uv_snapshot.c), all
 * little-endian:
 *
 *   metadata1/2   format 1, version, term, vote: 8 bytes each, no checksum; odd versions in 1
 *   segment       format 1 (8 bytes), then batches: CRC of header (4), CRC of data (4),
 *                 header: count (8), per entry term (8) type (1) zeros (3) length (4); data
 *   FIRST-LAST    a closed segment, exactly as long as its batches
 *   open-N        an open one, zeros to the end; entries follow those of the closed ones
 *   snapshot-TERM-INDEX-TIME       the bytes that the state machine gave
 *   snapshot-TERM-INDEX-TIME.meta  format 1, CRC, the configuration's index, length and bytes
 *
 * How a segment can be damaged by a power cut: one write is in flight at a time, on the last
 * segment that has data, of whole blocks from the one after the last full block on. Any of its
 * blocks may have arrived. So behind the last good batch there may be garbage, but not further than
 * one write, and nothing behind the segment.
 *
 * Listing is in fsck_list.c, segments and the log that they make are in fsck_log.c. */
#include "raft/fsck/fsck_internal.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fsm/base/alloc.h"
#include "fsm/base/bytes.h"
#include "fsm/base/units.h"
#include "raft/wrap/crc32.h"

/* The highest plausible term. The message decoder accepts no higher one (message_codec.c). */
#define TERM_MAX (UINT64_MAX / 4)

/* A term this far above what the other files show counts as damaged. To get there, a node would
 * have to miss one election a second for twelve days. */
#define TERM_STEP_MAX (1ull << 20)

#define METADATA_LEN             32u
#define SNAPSHOT_META_HEADER_LEN 32u
#define CONFIGURATION_LEN_MAX    (1024u * 1024u)

/* --- helpers ---------------------------------------------------------------------------------- */

/* --- metadata --------------------------------------------------------------------------------- */

/* Returns true if the file holds only zeros, which a power cut can leave of a file that was being
 * created. */
static bool is_zero(const struct content *content)
{
    for (size_t at = 0; at < content->len; at++) {
        if (content->base[at] != 0) {
            return false;
        }
    }
    return true;
}

/* Reads and validates metadata1 or metadata2. A short or zeroed file was being created when the
 * process died, and is scheduled for removal. */
static enum status read_metadata_file(struct check *check, unsigned number)
{
    char name[NAME_LEN_MAX];
    (void)snprintf(name, sizeof(name), "metadata%u", number);
    struct content content;
    enum status status = check_read_file(check, name, &content);
    if (status != STATUS_OK) {
        return status;
    }
    if (content.len < METADATA_LEN || (content.len == METADATA_LEN && is_zero(&content))) {
        check->metadata_present[number - 1] = false;
        check_plan_unlink(check, name, "the file is incomplete");
    } else if (content.len > METADATA_LEN) {
        status = check_corrupt(check, name, METADATA_LEN, "the file is too long");
    } else if (bytes_load_u64(content.base) != FORMAT) {
        status = check_corrupt(check, name, 0, "unknown format");
    } else {
        uint64_t version = bytes_load_u64(content.base + 8);
        if (version == 0 || version % 2 != number % 2) {
            status =
                check_corrupt(check, name, 8, "its version number does not match the file name");
        }
        check->metadata_version[number - 1] = version;
        check->metadata_term[number - 1] = bytes_load_u64(content.base + 16);
        check->metadata_vote[number - 1] = bytes_load_u64(content.base + 24);
        if (version > check->metadata_version[2 - number]) {
            check->state.term = check->metadata_term[number - 1];
            check->state.vote = check->metadata_vote[number - 1];
        }
    }
    free(content.base);
    return status;
}

/* Reads the term and the vote from the two metadata files, and checks that the files agree. Libraft
 * writes them alternately, so after the second write both exist and their versions differ by one.
 * If one were gone, libraft would use the older and could vote twice in a term. */
static enum status read_metadata(struct check *check)
{
    for (unsigned number = 1; number <= 2; number++) {
        if (check->metadata_present[number - 1]) {
            enum status status = read_metadata_file(check, number);
            if (status != STATUS_OK) {
                return status;
            }
        }
    }
    uint64_t one = check->metadata_version[0];
    uint64_t two = check->metadata_version[1];
    uint64_t newest = max_u64(one, two);
    if (newest >= 2 && (one > two ? one - two : two - one) != 1) {
        return check_corrupt(check, newest == one ? "metadata2" : "metadata1", 0,
                             "missing, or out of sequence with the other metadata file");
    }
    /* A term that decreases or a vote that changes means a torn write or damage; the files have no
     * checksum. */
    size_t older = one > two ? 1 : 0;
    uint64_t term = check->metadata_term[older];
    uint64_t vote = check->metadata_vote[older];
    if (newest >= 2 && (check->state.term < term ||
                        (check->state.term == term && vote != 0 && check->state.vote != vote))) {
        return check_corrupt(check, older == 1 ? "metadata1" : "metadata2", 16,
                             "its term or vote contradicts the older metadata file");
    }
    /* A node that has joined prepares empty segments before it learns of a term. */
    bool has_log = check->snapshot_count > 0;
    enum status status =
        newest == 0 && !has_log ? check_data_follows(check, 0, &has_log) : STATUS_OK;
    if (status == STATUS_OK && newest == 0 && has_log) {
        return check_corrupt(check, "metadata1", 0, "missing, but there is a log");
    }
    return status;
}

/* Returns STATUS_CORRUPT if the stored term is implausibly high, since a flipped bit that raises
 * the term passes the other checks. Only a node that was away for long takes a large step from one
 * file to the other. A smaller flip costs the cluster only an election. */
static enum status check_term_plausible(struct check *check)
{
    size_t newer = check->metadata_version[0] > check->metadata_version[1] ? 0 : 1;
    uint64_t known = max_u64(check->metadata_term[1 - newer],
                             max_u64(check->last_term, check->state.snapshot_term));
    uint64_t term = check->state.term;
    if (term <= TERM_MAX && (known == 0 || term - known < TERM_STEP_MAX)) {
        return STATUS_OK;
    }
    disk_say(check->detail,
             "metadata%zu: offset 16: the term %llu is damaged; the other files reach term %llu",
             newer + 1, (unsigned long long)term, (unsigned long long)known);
    return STATUS_CORRUPT;
}

/* --- snapshots -------------------------------------------------------------------------------- */

static enum status read_snapshot_meta(struct check *check, const char *name)
{
    struct content content;
    enum status status = check_read_file(check, name, &content);
    if (status != STATUS_OK) {
        return status;
    }
    if (content.len < SNAPSHOT_META_HEADER_LEN) {
        status = check_corrupt(check, name, content.len, "too short");
    } else if (bytes_load_u64(content.base) != FORMAT) {
        status = check_corrupt(check, name, 0, "unknown format");
    } else {
        uint64_t len = bytes_load_u64(content.base + 24);
        if (len == 0 || len > CONFIGURATION_LEN_MAX ||
            len != content.len - SNAPSHOT_META_HEADER_LEN) {
            status = check_corrupt(check, name, 24, "a length that does not fit the file");
        } else if (crc32_raft(0, content.base + 16, content.len - 16) !=
                   bytes_load_u64(content.base + 8)) {
            status = check_corrupt(check, name, 8, "checksum differs");
        }
    }
    free(content.base);
    return status;
}

/* Sets *out_is_foreign if the snapshot is sound, but belongs in another directory. */
static enum status read_snapshot_data(struct check *check, const char *name, bool newest,
                                      bool *out_is_foreign)
{
    const struct fsck_options *options = check->options;
    struct content content;
    enum status status = check_read_file(check, name, &content);
    if (status != STATUS_OK) {
        return status;
    }
    if (content.len == 0) {
        status = check_corrupt(check, name, 0, "empty");
    } else if (options->verify_snapshot != nullptr) {
        struct disk_detail why = {{0}};
        struct slice bytes = slice_from(content.base, content.len);
        status = newest || options->verify_old_snapshot == nullptr
                     ? options->verify_snapshot(options->ctx, bytes, &why)
                     : options->verify_old_snapshot(options->ctx, bytes, &why);
        *out_is_foreign = status == STATUS_INVALID;
        status = check_verified(check, name, 0, status, &why);
    }
    free(content.base);
    return status;
}

/* Plans to remove both files of an older snapshot, whose damage check->detail describes. */
static void plan_damaged_removal(struct check *check, const char *data, const char *meta)
{
    struct disk_detail why;
    disk_say(&why, "this older snapshot is damaged, and the newest does not need it (%.256s)",
             check->detail->text);
    check_plan_unlink(check, meta, "its snapshot is damaged")->harmless = true;
    check_plan_unlink(check, data, why.text)->harmless = true;
}

/* Verifies all snapshots. One that lacks its data or its .meta file was being written or removed
 * when the process died, and is scheduled for removal. Only the newest is ever loaded, so an older
 * one that can't be read is skipped, and a damaged one is removed. */
static enum status read_snapshots(struct check *check)
{
    size_t newest = 0;
    for (size_t idx = 0; idx < check->snapshot_count; idx++) {
        newest = check->snapshots[idx].data && check->snapshots[idx].meta ? idx : newest;
    }
    for (size_t idx = 0; idx < check->snapshot_count; idx++) {
        const struct snapshot_file *file = &check->snapshots[idx];
        char meta[NAME_LEN_MAX + 8];
        (void)snprintf(meta, sizeof(meta), "%s.meta", file->name);
        if (!file->data || !file->meta) {
            check_plan_unlink(check, file->data ? file->name : meta,
                              "the snapshot's data or .meta file is missing")
                ->harmless = true;
            continue;
        }
        bool is_foreign = false;
        enum status status = read_snapshot_meta(check, meta);
        if (status == STATUS_OK) {
            status = read_snapshot_data(check, file->name, idx == newest, &is_foreign);
        }
        if (status != STATUS_OK && idx != newest && !is_foreign) {
            if (status == STATUS_CORRUPT || status == STATUS_INCOMPATIBLE) {
                plan_damaged_removal(check, file->name, meta);
            }
            continue;
        }
        if (status != STATUS_OK) {
            return status;
        }
        if (file->term > check->state.term) {
            return check_corrupt(check, file->name, 0,
                                 "its term is later than the term in the metadata files");
        }
        check->state.snapshot_index = file->index;
        check->state.snapshot_term = file->term;
    }
    return STATUS_OK;
}

/* --- repairing -------------------------------------------------------------------------------- */

/* Resets a node whose only write was term 1, so that it counts as new. A bootstrap writes the term
 * first and then the log. A node that died in between has nothing to lose, and neither has one that
 * merely learned of term 1. */
static void forget_unfinished_bootstrap(struct check *check)
{
    if (check->metadata_version[0] == 1 && check->metadata_version[1] == 0 &&
        check->state.term == 1 && check->state.vote == 0 && check->state.last_index == 0) {
        check_plan_unlink(check, "metadata1", "left over from an unfinished bootstrap or join");
        check->state.term = 0;
    }
}

static enum status carry_out_resize(struct check *check, const struct step *step)
{
    int fd = openat(check->dir, step->name, O_WRONLY | O_CLOEXEC);
    if (fd < 0) {
        return check_failed(check, "open", step->name);
    }
    enum status status = STATUS_OK;
    if (ftruncate(fd, (off_t)step->new_len) != 0 || fsync(fd) != 0) {
        status = check_failed(check, step->kind == STEP_CUT ? "cut" : "pad", step->name);
    }
    (void)close(fd);
    if (status == STATUS_OK && step->new_name[0] != '\0' &&
        renameat(check->dir, step->name, check->dir, step->new_name) != 0) {
        status = check_failed(check, "rename", step->name);
    }
    return status;
}

/* Logs one line about a repair: what was `done` to which file, and why. */
static void check_report(const struct check *check, const char *done, const struct step *step)
{
    if (check->options->on_report != nullptr) {
        struct disk_detail line;
        disk_say(&line, "%s %s: %s", done, step->name, step->why);
        check->options->on_report(check->options->ctx, line.text);
    }
}

/* Removes a file as planned. A failure is an error unless step->harmless says that libraft ignores
 * the file; otherwise libraft would take the file for a part of the log. */
static enum status carry_out_unlink(struct check *check, const struct step *step,
                                    const char **out_done)
{
    if (unlinkat(check->dir, step->name, 0) == 0 || errno == ENOENT) {
        return STATUS_OK;
    }
    *out_done = "could not remove";
    if (step->harmless) {
        return STATUS_OK;
    }
    disk_say(check->detail, "%s must be removed before this node can start, and can't be: %s; %s",
             step->name, strerror(errno), step->why);
    return STATUS_IO;
}

static enum status carry_out_step(struct check *check, const struct step *step)
{
    const char *done = step->kind == STEP_UNLINK ? "removed"
                       : step->kind == STEP_CUT  ? "cut"
                                                 : "padded";
    enum status status = step->kind == STEP_UNLINK ? carry_out_unlink(check, step, &done)
                                                   : carry_out_resize(check, step);
    if (status != STATUS_OK) {
        return status;
    }
    /* Each step is durable before the next, so that a power cut keeps their order. */
    if (fsync(check->dir) != 0) {
        return check_failed(check, "sync", "the directory");
    }
    check_report(check, done, step);
    return STATUS_OK;
}

static enum status carry_out(struct check *check)
{
    enum status status = STATUS_OK;
    for (size_t idx = 0; idx < check->step_count && status == STATUS_OK; idx++) {
        status = carry_out_step(check, &check->steps[idx]);
    }
    return status;
}

void check_deinit(struct check *check)
{
    free(check->segments);
    free(check->snapshots);
    free(check->steps);
}

/* Waits for log writes of a killed process, which io_uring may still be performing (log_write.c).
 * On ext4 and xfs, fallocate() waits for them; the space is already allocated, so it changes
 * nothing. Its result is ignored. */
static void wait_for_writes(const struct check *check)
{
    for (size_t idx = 0; idx < check->segment_count; idx++) {
        struct stat info;
        int fd = check->segments[idx].open
                     ? openat(check->dir, check->segments[idx].name, O_WRONLY | O_CLOEXEC)
                     : -1;
        if (fd >= 0 && fstat(fd, &info) == 0 && info.st_size > 0) {
            (void)!fallocate(fd, FALLOC_FL_KEEP_SIZE, 0, info.st_size);
        }
        if (fd >= 0) {
            (void)close(fd);
        }
    }
}

/* Syncs the term, the vote and the directory's names ("unsynced terms"). A process that was killed
 * before its sync leaves them in the kernel's cache only. The node would act on them, and a power
 * cut could then take them back. Libraft syncs the open segments when it loads them. */
static enum status sync_inherited(struct check *check)
{
    static const char *const names[] = {"metadata1", "metadata2"};
    for (size_t idx = 0; idx < 2; idx++) {
        if (!check->metadata_present[idx]) {
            continue;
        }
        int fd = openat(check->dir, names[idx], O_RDONLY | O_CLOEXEC);
        if (fd < 0) {
            return check_failed(check, "open", names[idx]);
        }
        enum status status = fsync(fd) == 0 ? STATUS_OK : check_failed(check, "sync", names[idx]);
        (void)close(fd);
        if (status != STATUS_OK) {
            return status;
        }
    }
    return fsync(check->dir) == 0 ? STATUS_OK : check_failed(check, "sync", "the directory");
}

enum status fsck(const char *dir, const struct fsck_options *options, struct disk_state *out_state,
                 struct disk_detail *out_detail)
{
    struct check *check = xcalloc(1, sizeof(*check));
    check->options = options;
    check->detail = out_detail;
    check->write_len_max =
        options->write_len_max != 0 ? options->write_len_max : DISK_WRITE_LEN_MAX;
    check->dir = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    enum status status = check->dir >= 0 ? STATUS_OK : check_failed(check, "open", dir);
    if (status == STATUS_OK) {
        status = check_list_dir(check, dir);
    }
    if (status == STATUS_OK) {
        wait_for_writes(check);
        status = read_metadata(check);
    }
    if (status == STATUS_OK) {
        status = read_snapshots(check);
    }
    if (status == STATUS_OK) {
        status = check_read_log(check);
    }
    if (status == STATUS_OK) {
        status = check_term_plausible(check);
    }
    if (status == STATUS_OK) {
        status = sync_inherited(check);
    }
    if (status == STATUS_OK && check->lossy && options->before_loss != nullptr) {
        status = options->before_loss(options->loss_ctx, out_detail);
    }
    if (status == STATUS_OK) {
        forget_unfinished_bootstrap(check);
        status = carry_out(check);
    }
    if (status == STATUS_OK) {
        *out_state = check->state;
    }
    if (check->dir >= 0) {
        (void)close(check->dir);
    }
    check_deinit(check);
    free(check);
    return status;
}
