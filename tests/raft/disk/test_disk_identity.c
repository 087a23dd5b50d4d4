/* The file that says who the cluster and the node are: it survives, a person can read it, and
 * damage is never taken for a new node. */
#include "raft/disk/disk.h"

#include <string.h>

#include "tests/raft/disk/disk_bed.h"
#include "tests/unit.h"

static const struct disk_identity some_identity = {
    .cluster = {.id = {0xde, 0xad, 0xbe, 0xef, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 0xff},
                .generation = 3,
                .generation_random = 0x0123456789abcdefull},
    .node_id = 18446744073709551615ull,
};

UNIT_WITH(test_disk__identity_survives, bed_make_dir, bed_remove_dir)
{
    const char *dir = *state;
    struct disk *disk = bed_open_disk(dir);
    struct disk_identity identity;
    struct disk_detail detail;
    assert_int_equal(disk_identity_load(disk, &identity, &detail), STATUS_UNINITIALISED);
    assert_int_equal(disk_identity_store(disk, &some_identity, &detail), STATUS_OK);
    disk_close(disk, nullptr, nullptr);
    disk = bed_open_disk(dir);
    memset(&identity, 0, sizeof(identity));
    assert_int_equal(disk_identity_load(disk, &identity, &detail), STATUS_OK);
    assert_memory_equal(&identity, &some_identity, sizeof(identity));
    assert_false(bed_file_exists(dir, "identity.new"));
    /* A generation is raised in place. */
    identity.cluster.generation++;
    assert_int_equal(disk_identity_store(disk, &identity, &detail), STATUS_OK);
    assert_int_equal(disk_identity_load(disk, &identity, &detail), STATUS_OK);
    assert_int_equal(identity.cluster.generation, 4);
    disk_close(disk, nullptr, nullptr);
}

UNIT_WITH(test_disk__identity_can_be_read_by_a_person, bed_make_dir, bed_remove_dir)
{
    const char *dir = *state;
    struct disk *disk = bed_open_disk(dir);
    struct disk_detail detail;
    assert_int_equal(disk_identity_store(disk, &some_identity, &detail), STATUS_OK);
    uint8_t text[512] = {0};
    (void)bed_file_read(dir, "identity", text, sizeof(text) - 1);
    assert_memory_equal(text,
                        "tenure_identity=1\n"
                        "cluster_id=deadbeef0102030405060708090a0bff\n"
                        "generation=3\n"
                        "generation_random=0123456789abcdef\n"
                        "node_id=18446744073709551615\n"
                        "crc32c=",
                        137);
    disk_close(disk, nullptr, nullptr);
}

UNIT_WITH(test_disk__what_a_founder_was_asked_for_survives, bed_make_dir, bed_remove_dir)
{
    const char *dir = *state;
    struct disk *disk = bed_open_disk(dir);
    struct disk_detail detail;
    struct disk_identity identity = some_identity;
    identity.bootstrap = (struct disk_bootstrap){.voters = 5, .token_floor = UINT64_MAX};
    assert_int_equal(disk_identity_store(disk, &identity, &detail), STATUS_OK);
    uint8_t text[512] = {0};
    (void)bed_file_read(dir, "identity", text, sizeof(text) - 1);
    /* A program that knows version 1 alone says so, instead of calling the file damaged. */
    assert_memory_equal(text, "tenure_identity=2\n", 18);
    assert_non_null(strstr((const char *)text, "node_id=18446744073709551615\n"
                                               "founding_voters=5\n"
                                               "founding_token_floor=18446744073709551615\n"
                                               "crc32c="));
    struct disk_identity again = {0};
    assert_int_equal(disk_identity_load(disk, &again, &detail), STATUS_OK);
    assert_memory_equal(&again, &identity, sizeof(again));

    for (size_t idx = 0; idx < DISK_INITIAL_VOTERS_MAX; idx++) {
        identity.bootstrap.ids[idx] = UINT64_MAX - idx;
    }
    assert_int_equal(disk_identity_store(disk, &identity, &detail), STATUS_OK);
    (void)bed_file_read(dir, "identity", text, sizeof(text) - 1);
    assert_memory_equal(text, "tenure_identity=3\n", 18);
    assert_int_equal(disk_identity_load(disk, &again, &detail), STATUS_OK);
    assert_memory_equal(&again, &identity, sizeof(again));
    disk_close(disk, nullptr, nullptr);
}

UNIT_WITH(test_disk__damaged_identity_is_refused, bed_make_dir, bed_remove_dir)
{
    const char *dir = *state;
    struct disk *disk = bed_open_disk(dir);
    struct disk_detail detail;
    struct disk_identity identity = some_identity;
    identity.bootstrap = (struct disk_bootstrap){.voters = 3, .token_floor = 1000};
    assert_int_equal(disk_identity_store(disk, &identity, &detail), STATUS_OK);
    uint8_t good[512];
    size_t len = bed_file_read(dir, "identity", good, sizeof(good));
    for (size_t at = 0; at < len; at++) {
        uint8_t bad[512];
        memcpy(bad, good, len);
        bad[at] ^= 0x01;
        bed_file_write(dir, "identity", bad, len);
        enum status status = disk_identity_load(disk, &identity, &detail);
        assert_true(status == STATUS_CORRUPT || (at == 16 && status == STATUS_INCOMPATIBLE));
        bed_file_write(dir, "identity", good, at); /* and cut there */
        assert_int_equal(disk_identity_load(disk, &identity, &detail), STATUS_CORRUPT);
    }
    memcpy(good + len, "\n", 1);
    bed_file_write(dir, "identity", good, len + 1);
    assert_int_equal(disk_identity_load(disk, &identity, &detail), STATUS_CORRUPT);
    bed_file_write(dir, "identity", "tenure_identity=4\nnode=9\n", 25);
    assert_int_equal(disk_identity_load(disk, &identity, &detail), STATUS_INCOMPATIBLE);
    assert_non_null(strstr(detail.text, "version 4"));
    assert_non_null(strstr(detail.text, "versions 1 to 3"));
    disk_close(disk, nullptr, nullptr);
}

UNIT_WITH(test_disk__identity_that_is_missing_beside_a_log_is_refused, bed_make_dir, bed_remove_dir)
{
    const char *dir = *state;
    struct disk *disk = bed_open_disk(dir);
    struct disk_identity identity;
    struct disk_detail detail;
    assert_int_equal(disk_identity_load(disk, &identity, &detail), STATUS_UNINITIALISED);
    bed_file_write(dir, "raft/metadata1", "", 0);
    assert_int_equal(disk_identity_load(disk, &identity, &detail), STATUS_CORRUPT);
    assert_non_null(strstr(detail.text, "identity: missing, but there is a log: raft/metadata1"));
    disk_close(disk, nullptr, nullptr);
}
