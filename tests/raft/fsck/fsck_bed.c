/* See the header. What is not as it should be fails the case that called. */
#include "tests/raft/fsck/fsck_bed.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static enum status on_entry(void *ctx, struct slice bytes, struct disk_detail *out_why)
{
    struct check_bed *bed = ctx;
    uint64_t index = 0;
    for (size_t idx = 8; idx > 0; idx--) {
        index = index << 8 | bytes.base[idx - 1];
    }
    bed->entries_seen++;
    if (bed->unknown_from != 0 && index >= bed->unknown_from) {
        (void)snprintf(out_why->text, sizeof(out_why->text), "version 2, known is 1");
        return STATUS_INCOMPATIBLE;
    }
    if (index == bed->broken_at) {
        (void)snprintf(out_why->text, sizeof(out_why->text), "not an entry");
        return STATUS_CORRUPT;
    }
    return STATUS_OK;
}

static enum status on_snapshot(void *ctx, struct slice bytes, struct disk_detail *out_why)
{
    struct check_bed *bed = ctx;
    bed->snapshots_seen++;
    if (!slice_equal(bytes, slice_text("SNAPSHOT"))) {
        (void)snprintf(out_why->text, sizeof(out_why->text), "not a snapshot");
        return STATUS_CORRUPT;
    }
    if (bed->unknown_from == 1) {
        (void)snprintf(out_why->text, sizeof(out_why->text), "version 2, known is 1");
        return STATUS_INCOMPATIBLE;
    }
    return STATUS_OK;
}

static void on_report(void *ctx, const char *line)
{
    struct check_bed *bed = ctx;
    bed->reports++;
    size_t len = strlen(bed->report);
    (void)snprintf(bed->report + len, sizeof(bed->report) - len, "%s\n", line);
}

int bed_set_up(void **state)
{
    struct check_bed *bed = calloc(1, sizeof(*bed));
    assert_non_null(bed);
    raft_files_init(&bed->files);
    bed->options = (struct fsck_options){
        .verify_entry = on_entry,
        .verify_snapshot = on_snapshot,
        .on_report = on_report,
        .ctx = bed,
        .write_len_max = 4096,
    };
    *state = bed;
    return 0;
}

int bed_tear_down(void **state)
{
    struct check_bed *bed = *state;
    raft_files_deinit(&bed->files);
    free(bed);
    return 0;
}

enum status bed_check(struct check_bed *bed)
{
    memset(&bed->state, 0, sizeof(bed->state));
    memset(&bed->detail, 0, sizeof(bed->detail));
    bed->report[0] = '\0';
    bed->reports = 0;
    bed->entries_seen = 0;
    return fsck(bed->files.dir, &bed->options, &bed->state, &bed->detail);
}

void bed_expect_sound(struct check_bed *bed, uint64_t first, uint64_t last)
{
    enum status status = bed_check(bed);
    if (status != STATUS_OK) {
        print_error("%s\n", bed->detail.text);
    }
    assert_int_equal(status, STATUS_OK);
    assert_int_equal(bed->state.first_index, first);
    assert_int_equal(bed->state.last_index, last);
}

void bed_expect_still_sound(struct check_bed *bed, uint64_t first, uint64_t last)
{
    bed_expect_sound(bed, first, last);
    assert_int_equal(bed->reports, 0);
}

void bed_expect_refused(struct check_bed *bed, enum status status, const char *words)
{
    uint64_t before = raft_files_fingerprint(&bed->files);
    assert_int_equal(bed_check(bed), status);
    if (strstr(bed->detail.text, words) == nullptr) {
        print_error("\"%s\" does not say \"%s\"\n", bed->detail.text, words);
        fail();
    }
    assert_int_equal(bed->reports, 0);
    assert_true(raft_files_fingerprint(&bed->files) == before);
}

static void fill(struct raft_segment *segment, uint64_t first, uint64_t last, uint64_t term)
{
    raft_segment_init(segment);
    for (uint64_t index = first; index <= last; index++) {
        raft_segment_add(segment, index, 1, term, BED_ENTRY_LEN);
    }
}

void bed_put_closed(struct check_bed *bed, uint64_t first, uint64_t last, uint64_t term)
{
    struct raft_segment segment;
    fill(&segment, first, last, term);
    raft_files_closed(&bed->files, &segment, first, last);
    raft_segment_deinit(&segment);
}

size_t bed_put_open(struct check_bed *bed, uint64_t counter, uint64_t first, uint64_t last,
                    uint64_t term)
{
    struct raft_segment segment;
    fill(&segment, first, last, term);
    size_t len = segment.len;
    raft_files_open(&bed->files, &segment, counter);
    raft_segment_deinit(&segment);
    return len;
}

size_t bed_put_running(struct check_bed *bed)
{
    raft_files_metadata(&bed->files, 5, 3);
    bed_put_closed(bed, 1, 10, 1);
    bed_put_closed(bed, 11, 30, 2);
    size_t len = bed_put_open(bed, 4, 31, 60, 3);
    raft_files_open(&bed->files, nullptr, 5);
    return len;
}
