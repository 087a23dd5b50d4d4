/* Term and vote, in libraft's two files without a checksum: what could have forgotten a vote stops
 * the node, and what no vote was in does not. */
#include "raft/fsck/fsck.h"

#include "tests/raft/fsck/fsck_bed.h"
#include "tests/unit.h"

UNIT_WITH(test_fsck__metadata_that_could_forget_a_vote_stop_the_node, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed);
    raft_files_remove(&bed->files, "metadata2"); /* version 4; 5 is there */
    bed_expect_refused(bed, STATUS_CORRUPT, "metadata2: offset 0: missing");
    raft_files_metadata(&bed->files, 5, 3);
    raft_files_remove(&bed->files, "metadata1"); /* version 5, the newest */
    bed_expect_refused(bed, STATUS_CORRUPT, "metadata1: offset 0: missing");
    raft_files_metadata(&bed->files, 5, 3);
    raft_files_cut(&bed->files, "metadata1", 31);
    bed_expect_refused(bed, STATUS_CORRUPT, "metadata1: offset 0: missing");
    /* Half of version 6 arrived: its number, in front of term and vote of version 4. */
    raft_files_metadata(&bed->files, 5, 3);
    raft_files_poke(&bed->files, "metadata2", 8, "\x06", 1);
    bed_expect_refused(
        bed, STATUS_CORRUPT,
        "metadata2: offset 16: its term or vote contradicts the older metadata file");
    raft_files_poke(&bed->files, "metadata2", 16, "\x04", 1);
    bed_expect_sound(bed, 1, 60);
}

UNIT_WITH(test_fsck__metadata_that_are_none_stop_the_node, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed);
    raft_files_flip(&bed->files, "metadata1", 0);
    bed_expect_refused(bed, STATUS_CORRUPT, "metadata1: offset 0: unknown format");
    raft_files_metadata(&bed->files, 5, 3);
    raft_files_cut(&bed->files, "metadata2", 33);
    bed_expect_refused(bed, STATUS_CORRUPT, "metadata2: offset 32: the file is too long");
    raft_files_metadata(&bed->files, 5, 3);
    raft_files_poke(&bed->files, "metadata1", 8, "\x04", 1);
    bed_expect_refused(bed, STATUS_CORRUPT, "metadata1: offset 8");
    raft_files_remove(&bed->files, "metadata1");
    raft_files_remove(&bed->files, "metadata2");
    bed_expect_refused(bed, STATUS_CORRUPT, "there is a log");
}

UNIT_WITH(test_fsck__second_metadata_file_that_was_never_finished_is_removed,
          bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_open(&bed->files, nullptr, 1); /* of a node that has joined and heard of no term */
    bed_expect_sound(bed, 0, 0);
    raft_files_metadata(&bed->files, 1, 1);
    bed_put_closed(bed, 1, 3, 1);
    raft_files_write(&bed->files, "metadata2", "\1\0\0", 3);
    bed_expect_sound(bed, 1, 3);
    assert_int_equal(bed->reports, 1);
    assert_false(raft_files_exist(&bed->files, "metadata2"));
    bed_expect_still_sound(bed, 1, 3);
    raft_files_write(&bed->files, "metadata2", nullptr, 0);
    raft_files_cut(&bed->files, "metadata2", 32); /* its length arrived, its bytes did not */
    bed_expect_sound(bed, 1, 3);
    assert_false(raft_files_exist(&bed->files, "metadata2"));
    raft_files_remove(&bed->files, "metadata1");
    raft_files_write(&bed->files, "metadata1", nullptr, 0);
    raft_files_cut(&bed->files, "metadata1", 32); /* but that one did arrive: there is a log */
    bed_expect_refused(bed, STATUS_CORRUPT, "there is a log");
}

UNIT_WITH(test_fsck__unfinished_birth_is_forgotten, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    uint8_t metadata[32] = {1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1};
    raft_files_write(&bed->files, "metadata1", metadata, sizeof(metadata));
    bed_expect_sound(bed, 0, 0);
    assert_int_equal(bed->state.term, 0);
    assert_false(raft_files_exist(&bed->files, "metadata1"));
    /* But a vote is a promise. */
    metadata[24] = 3;
    raft_files_write(&bed->files, "metadata1", metadata, sizeof(metadata));
    bed_expect_still_sound(bed, 0, 0);
    assert_int_equal(bed->state.term, 1);
}
