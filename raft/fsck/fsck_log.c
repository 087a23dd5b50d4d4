/* The part of fsck that reads segments: what each holds, which of them form the log, and which
 * damage is a tail that may be cut off. */
#include "raft/fsck/fsck_internal.h"

#include <raft.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "fsm/base/bytes.h"
#include "fsm/base/units.h"
#include "raft/wrap/closing_note.h"
#include "raft/wrap/crc32.h"

#define SEGMENT_HEADER_LEN 8u
/* The bytes at the start of a batch: two checksums and the entry count. */
#define BATCH_PREAMBLE_LEN 16u
/* The most entries that libraft allows in one batch. */
#define BATCH_ENTRIES_MAX (8u * 1024u * 1024u / 32u)

/* What reading a segment found. */
struct segment_scan {
    uint64_t count;   /* The number of entries in the intact batches. */
    size_t valid_len; /* The offset at which the last intact batch ends. */
    /* How many damaged bytes follow the last intact batch of entries: up to the last non-zero byte
     * of an open segment, or to the end of a closed one. */
    size_t damage_len;
    bool damaged;
    bool truncated; /* True for an open segment that is shorter than its allocated size. */
    const char *why;
};

/* --- one segment ------------------------------------------------------------------------------ */

/* Returns the length in bytes of the intact batch (a checksummed group of entries) at `offset`, or
 * 0 with a reason in *out_why if there is none. */
static size_t batch_len(const struct content *content, size_t offset, const char **out_why)
{
    const uint8_t *batch = content->base + offset;
    size_t left = content->len - offset;
    *out_why = "the file ends in a batch";
    if (left < BATCH_PREAMBLE_LEN) {
        return 0;
    }
    uint64_t count = bytes_load_u64(batch + 8);
    if (count == 0 || count > BATCH_ENTRIES_MAX) {
        *out_why = "a batch without entries, or with too many";
        return 0;
    }
    size_t header_len = 8 + 16 * (size_t)count;
    if (left - 8 < header_len) {
        return 0;
    }
    if (crc32_raft(0, batch + 8, header_len) != bytes_load_u32(batch)) {
        *out_why = "the checksum of a batch's header differs";
        return 0;
    }
    size_t data_len = 0;
    for (size_t idx = 0; idx < count; idx++) {
        data_len += bytes_load_u32(batch + BATCH_PREAMBLE_LEN + 16 * idx + 12);
    }
    if (left - 8 - header_len < data_len) {
        return 0;
    }
    if (crc32_raft(0, batch + 8 + header_len, data_len) != bytes_load_u32(batch + 4)) {
        *out_why = "the checksum of a batch's data differs";
        return 0;
    }
    return 8 + header_len + data_len;
}

/* Validates the entries of the intact batch at `offset`, whose first entry has `index`: their
 * terms, their types and, through verify_entry, their content. */
static enum status read_entries(struct check *check, const char *name,
                                const struct content *content, size_t offset, uint64_t index)
{
    const uint8_t *header = content->base + offset + BATCH_PREAMBLE_LEN;
    size_t count = (size_t)bytes_load_u64(content->base + offset + 8);
    size_t at = offset + BATCH_PREAMBLE_LEN + 16 * count;
    for (size_t idx = 0; idx < count; idx++, index++, header += 16) {
        uint64_t term = bytes_load_u64(header);
        uint8_t type = header[8];
        size_t len = bytes_load_u32(header + 12);
        if (term == 0 || term < check->last_term || term > check->state.term) {
            return check_corrupt(check, name, at, "an entry of an impossible term");
        }
        if (type != RAFT_COMMAND && type != RAFT_BARRIER && type != RAFT_CHANGE) {
            return check_corrupt(check, name, at, "an entry of an unknown type");
        }
        check->last_term = term;
        if (index == check->state.snapshot_index && term != check->state.snapshot_term) {
            check->contradicted = true;
        }
        if (type == RAFT_COMMAND && check->options->verify_entry != nullptr) {
            struct disk_detail why = {{0}};
            enum status status = check->options->verify_entry(
                check->options->ctx, slice_from(content->base + at, len), &why);
            status = check_verified(check, name, at, status, &why);
            if (status != STATUS_OK) {
                return status;
            }
        }
        at += len;
    }
    return STATUS_OK;
}

/* Returns the offset just after the last non-zero byte, or `from` if only zeros follow `from`. */
static size_t nonzero_end(const struct content *content, size_t from)
{
    size_t end = content->len;
    while (end >= from + 8 && bytes_load_u64(content->base + end - 8) == 0) {
        end -= 8;
    }
    while (end > from && content->base[end - 1] == 0) {
        end--;
    }
    return end;
}

/* Validates the batches of a segment up to the first damaged one, and fills in `scan`. `index` is
 * the index of the segment's first entry. */
static enum status scan_batches(struct check *check, const char *name,
                                const struct content *content, uint64_t index,
                                struct segment_scan *scan)
{
    if (content->len < SEGMENT_HEADER_LEN || bytes_load_u64(content->base) != FORMAT) {
        scan->why = "unknown format";
        return STATUS_OK;
    }
    scan->valid_len = SEGMENT_HEADER_LEN;
    while (scan->valid_len < content->len) {
        const char *why;
        size_t len = batch_len(content, scan->valid_len, &why);
        if (len == 0) {
            scan->why = why;
            return STATUS_OK;
        }
        enum status status =
            read_entries(check, name, content, scan->valid_len, index + scan->count);
        if (status != STATUS_OK) {
            return status;
        }
        scan->count += bytes_load_u64(content->base + scan->valid_len + 8);
        scan->valid_len += len;
    }
    return STATUS_OK;
}

/* Plans to append zeros to an open segment whose end is intact, so that it has more than its
 * allocated length. Unlike a cut, that leaves no file which a further start would suspect. */
static void plan_padding(struct check *check, const struct segment *segment, const char *why)
{
    struct step *step = check_plan(check, STEP_PAD, segment->name);
    step->new_len = check->options->segment_len + BATCH_PREAMBLE_LEN;
    (void)snprintf(step->why, sizeof(step->why), "%s", why);
}

/* Examines the end of an open segment of `len` bytes, in which only zeros follow the last batch.
 * Libraft takes fewer zeros than a batch's preamble for a read error. */
static enum status scan_open_end(struct check *check, const struct segment *segment, size_t len,
                                 struct segment_scan *scan)
{
    char note[CLOSING_NOTE_NAME_LEN];
    closing_note_name(segment->name, len, note);
    size_t spare_len = len - scan->valid_len;
    bool has_note = false;
    enum status status = spare_len == 0 && scan->truncated
                             ? disk_file_exists(check->dir, note, &has_note, check->detail)
                             : STATUS_OK;
    if (has_note) {
        scan->truncated = false;
        plan_padding(check, segment, "the node was stopped while it closed this segment");
        /* The note must outlast the short segment, so its removal moves behind the padding. */
        check_plan_unlink(check, note, "its segment is whole")->harmless = true;
    } else if (spare_len > 0 && spare_len < BATCH_PREAMBLE_LEN) {
        if (len == check->options->segment_len) {
            plan_padding(check, segment, "the segment is full but for a few bytes");
        } else {
            scan->damage_len = spare_len;
            scan->why = "the file has stray bytes after its last batch";
        }
    }
    return status;
}

static enum status scan_segment(struct check *check, const struct segment *segment, uint64_t index,
                                struct segment_scan *out_scan)
{
    struct content content;
    enum status status = check_read_file(check, segment->name, &content);
    if (status != STATUS_OK) {
        return status;
    }
    struct segment_scan scan = {0};
    status = scan_batches(check, segment->name, &content, index, &scan);
    size_t end = segment->open ? nonzero_end(&content, scan.valid_len) : content.len;
    scan.damage_len = end - scan.valid_len;
    scan.truncated = segment->open && content.len < check->options->segment_len;
    if (status == STATUS_OK && segment->open && scan.damage_len == 0) {
        status = scan_open_end(check, segment, content.len, &scan);
    }
    scan.damaged = scan.damage_len > 0;
    free(content.base);
    *out_scan = scan;
    return status;
}

/* --- the log ---------------------------------------------------------------------------------- */

static void segment_drop(struct check *check, struct segment *segment, const char *why)
{
    /* Libraft passes over closed segments that end before the snapshot. */
    check_plan_unlink(check, segment->name, why)->harmless =
        !segment->open && segment->last < check->state.snapshot_index;
    segment->dropped = true;
}

/* Stores the term of a segment's first entry in *out_term, or 0 if its first batch is damaged. */
static enum status first_term(struct check *check, const struct segment *segment,
                              uint64_t *out_term)
{
    struct content content;
    enum status status = check_read_file(check, segment->name, &content);
    if (status != STATUS_OK) {
        return status;
    }
    const char *why;
    bool intact =
        content.len > SEGMENT_HEADER_LEN && batch_len(&content, SEGMENT_HEADER_LEN, &why) > 0;
    *out_term = intact ? bytes_load_u64(content.base + SEGMENT_HEADER_LEN + BATCH_PREAMBLE_LEN) : 0;
    free(content.base);
    return STATUS_OK;
}

/* Drops the shorter of two segments that begin at one index, unless it may be the real log. That is
 * so if an earlier release has forgotten a truncation there ("lost cuts"): the two then begin with
 * different entries, and only the watermark can show which is the stale one. */
static enum status drop_if_copy(struct check *check, struct segment *shorter,
                                const struct segment *longer)
{
    uint64_t term = 0;
    uint64_t longer_term = 0;
    enum status status =
        shorter->last >= check->options->watermark ? first_term(check, shorter, &term) : STATUS_OK;
    if (term != 0) {
        status = first_term(check, longer, &longer_term);
    }
    if (status == STATUS_OK && term == longer_term) {
        segment_drop(check, shorter, "left over from an interrupted log truncation");
    }
    return status;
}

/* Schedules the leftover of an interrupted truncation for removal. A truncation writes the shorter
 * segment a-c, and then removes a-b. While a-b exists, the truncation has not taken effect. Any
 * other overlap stays, and choose_closed() refuses it. */
static enum status drop_truncated_copies(struct check *check)
{
    enum status status = STATUS_OK;
    for (size_t idx = 0; idx + 1 < check->segment_count && status == STATUS_OK; idx++) {
        struct segment *shorter = &check->segments[idx];
        const struct segment *longer = &check->segments[idx + 1];
        if (!shorter->open && !longer->open && shorter->first == longer->first) {
            status = drop_if_copy(check, shorter, longer);
        }
    }
    return status;
}

/* Selects the closed segments that libraft will use: one run without a gap that reaches back to the
 * snapshot, or to entry 1. Stores the run's last index in *out_end, or 0 if there is no run. */
static enum status choose_closed(struct check *check, uint64_t *out_end)
{
    uint64_t reach = check->state.snapshot_index; /* everything up to here is there */
    uint64_t run_first = 0;
    uint64_t run_end = 0; /* 0: no run */
    size_t run_start = 0;
    for (size_t idx = 0; idx < check->segment_count && !check->segments[idx].open; idx++) {
        struct segment *segment = &check->segments[idx];
        if (segment->dropped) {
            continue;
        }
        if (run_end != 0 && segment->first <= run_end) {
            return check_corrupt(check, segment->name, 0, "overlaps the segment before it");
        }
        if (run_end != 0 && segment->first == run_end + 1) {
            run_end = segment->last;
        } else if (segment->first <= reach + 1) {
            /* What came before ends below the snapshot; libraft skips it, and so do we. */
            for (size_t old = run_start; old < idx; old++) {
                check->segments[old].dropped = true;
            }
            run_first = segment->first;
            run_end = segment->last;
            run_start = idx;
        } else if (reach > 0 && check->options->watermark > 0 &&
                   reach >= check->options->watermark) {
            /* An earlier release was killed while it removed a truncation's segments, beginning
             * with the first: all that is missing was not committed. Or a segment was lost, which
             * looks the same. */
            check->lossy = true;
            segment_drop(check, segment, "left over from an interrupted log truncation");
        } else {
            disk_say(check->detail, "%s: offset 0: the entries from %llu to %llu are missing",
                     segment->name, (unsigned long long)(reach + 1),
                     (unsigned long long)(segment->first - 1));
            return STATUS_CORRUPT;
        }
        reach = max_u64(reach, run_end);
    }
    check->state.first_index = run_first;
    *out_end = run_end;
    return STATUS_OK;
}

/* Returns STATUS_CORRUPT if closed segments are missing before an open one: they end at the index
 * `closed_end`, but the watermark file records that they reached further. Libraft would give the
 * open segment's entries wrong indexes, counting on from whatever remains. */
static enum status expect_closed(struct check *check, uint64_t closed_end)
{
    uint64_t end = max_u64(closed_end, check->state.snapshot_index);
    size_t idx = 0;
    while (idx < check->segment_count && !check->segments[idx].open) {
        idx++;
    }
    if (end >= check->options->closed || idx == check->segment_count) {
        /* Without an open segment, a log that is too short is reported later, by
         * refuse_short_log(). */
        return STATUS_OK;
    }
    disk_say(check->detail, "%s: offset 0: the entries from %llu to %llu are missing before it",
             check->segments[idx].name, (unsigned long long)(end + 1),
             (unsigned long long)check->options->closed);
    return STATUS_CORRUPT;
}

enum status check_data_follows(struct check *check, size_t from, bool *out_follows)
{
    *out_follows = false;
    for (size_t next = from; next < check->segment_count && !*out_follows; next++) {
        if (check->segments[next].dropped) {
            continue;
        }
        struct content content;
        enum status status = check_read_file(check, check->segments[next].name, &content);
        if (status != STATUS_OK) {
            return status;
        }
        *out_follows = !check->segments[next].open || nonzero_end(&content, 0) > 0;
        free(content.base);
    }
    return STATUS_OK;
}

/* Handles damage in the segment at position `idx`, after the entry `end`. If the damage can be a
 * torn write at the end of the log, plans to cut it off; otherwise returns STATUS_CORRUPT. */
static enum status classify_damage(struct check *check, size_t idx, const struct segment_scan *scan,
                                   uint64_t end)
{
    struct segment *segment = &check->segments[idx];
    const char *why = scan->why != nullptr ? scan->why : "fewer entries than the name says";
    bool follows = false;
    enum status status = check_data_follows(check, idx + 1, &follows);
    if (status != STATUS_OK) {
        return status;
    }
    if (end < check->options->watermark) {
        disk_say(check->detail, "%s: offset %zu: %s; entries up to %llu were safe on this disk",
                 segment->name, scan->valid_len, why,
                 (unsigned long long)check->options->watermark);
        return STATUS_CORRUPT;
    }
    if (follows) {
        disk_say(check->detail, "%s: offset %zu: %s, and other segments follow", segment->name,
                 scan->valid_len, why);
        return STATUS_CORRUPT;
    }
    if (scan->damage_len > check->write_len_max) {
        disk_say(check->detail, "%s: offset %zu: %s, and %zu bytes are more than one write",
                 segment->name, scan->valid_len, why, scan->damage_len);
        return STATUS_CORRUPT;
    }
    struct step *step = check_plan(check, scan->count > 0 ? STEP_CUT : STEP_UNLINK, segment->name);
    step->new_len = scan->valid_len;
    check->lossy = true;
    (void)snprintf(step->why, sizeof(step->why),
                   "a tail of %zu bytes at offset %zu was cut: %s; the log ends at %llu",
                   scan->damage_len, scan->valid_len, why, (unsigned long long)end);
    if (!segment->open && scan->count > 0) {
        (void)snprintf(step->new_name, sizeof(step->new_name), "%016llu-%016llu",
                       (unsigned long long)segment->first, (unsigned long long)end);
    }
    return STATUS_OK;
}

/* Completes an interrupted installation of a leader's snapshot by planning to remove all closed
 * segments. None may stay, because libraft would number the next open segment's entries from its
 * end. Open segments were closed before the snapshot was put in place, so one with entries means
 * corruption. The last segment goes first: if a kill left only the later ones, the next start would
 * not see that they contradict the snapshot. */
static enum status finish_installation(struct check *check, const char *why)
{
    for (size_t idx = check->segment_count; idx > 0; idx--) {
        struct segment *segment = &check->segments[idx - 1];
        if (!segment->open) {
            check_plan_unlink(check, segment->name, why);
            segment->dropped = true;
        }
    }
    check->state.first_index = 0;
    bool follows = false;
    enum status status = check_data_follows(check, 0, &follows);
    if (status == STATUS_OK && follows) {
        status = check_corrupt(check, check->segments[check->segment_count - 1].name, 0,
                               "its entries do not follow the snapshot");
    }
    return status;
}

/* Verifies the segment at position `idx`, whose first entry has the index *next, and advances *next
 * past its entries. */
static enum status read_segment(struct check *check, size_t idx, uint64_t *next)
{
    const struct segment *segment = &check->segments[idx];
    struct segment_scan scan;
    enum status status = scan_segment(check, segment, *next, &scan);
    if (status != STATUS_OK) {
        return status;
    }
    uint64_t wanted = segment->open ? scan.count : segment->last - segment->first + 1;
    uint64_t end = *next + scan.count - 1;
    if (scan.count > wanted) {
        return check_corrupt(check, segment->name, scan.valid_len,
                             "more entries than the name says");
    }
    if (scan.damaged || scan.count < wanted) {
        status = classify_damage(check, idx, &scan, end);
        if (status != STATUS_OK) {
            return status;
        }
    }
    /* The last segment may be short because it was still being created. */
    if (scan.truncated && (scan.valid_len > 0 || idx + 1 < check->segment_count)) {
        check->lossy = true;
    }
    if (scan.valid_len > 0) { /* not one that was only prepared */
        check->end = segment;
        check->end_offset = scan.valid_len;
    }
    if (scan.count > 0 && check->state.first_index == 0) {
        check->state.first_index = *next;
    }
    *next += scan.count;
    return STATUS_OK;
}

/* Reports, with STATUS_CORRUPT, a log whose batches are intact but that ends before the watermark
 * (the index up to which it was known to be on disk). It was truncated between two batches, or a
 * segment is missing. */
static enum status refuse_short_log(struct check *check)
{
    char where[NAME_LEN_MAX + 32] = "";
    if (check->end != nullptr) {
        (void)snprintf(where, sizeof(where), "%s: offset %zu: ", check->end->name,
                       check->end_offset);
    }
    disk_say(check->detail, "%sthe log ends at %llu, but entries up to %llu were safe on this disk",
             where, (unsigned long long)check->state.last_index,
             (unsigned long long)check->options->watermark);
    return STATUS_CORRUPT;
}

enum status check_read_log(struct check *check)
{
    uint64_t closed_end = 0;
    enum status status = drop_truncated_copies(check);
    if (status == STATUS_OK) {
        status = choose_closed(check, &closed_end);
    }
    if (status == STATUS_OK) {
        status = expect_closed(check, closed_end);
    }
    if (status != STATUS_OK) {
        return status;
    }
    uint64_t snapshot_index = check->state.snapshot_index;
    if (closed_end != 0 && closed_end < snapshot_index) {
        status = finish_installation(check, "the log ends before the snapshot");
        if (status != STATUS_OK) {
            return status;
        }
    }
    uint64_t next = check->state.first_index != 0 ? check->state.first_index : snapshot_index + 1;
    for (size_t idx = 0; idx < check->segment_count; idx++) {
        if (!check->segments[idx].dropped) {
            status = read_segment(check, idx, &next);
            if (status != STATUS_OK) {
                return status;
            }
        }
    }
    check->state.last_index = max_u64(next - 1, snapshot_index);
    if (check->contradicted) {
        status = finish_installation(check, "an installed snapshot has replaced the log");
        if (status != STATUS_OK) {
            return status;
        }
        check->state.last_index = snapshot_index;
        check->end = nullptr;
    }
    return check->state.last_index < check->options->watermark ? refuse_short_log(check)
                                                               : STATUS_OK;
}
