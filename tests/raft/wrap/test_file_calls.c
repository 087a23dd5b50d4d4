/* Files that libraft does not expect to be gone, or to be there. */
#include <raft.h>
#include <sys/stat.h>
#include <unistd.h>

#include "tests/raft/disk/disk_bed.h"
#include "tests/unit.h"

#define SEGMENT_LEN 65536

/* As libraft calls them. */
int file_remove(const char *dir, const char *name, char *errmsg) __asm__("UvFsRemoveFile");
int file_is_empty(const char *dir, const char *name, bool *out_empty,
                  char *errmsg) __asm__("UvFsFileIsEmpty");
int file_allocate(const char *dir, const char *name, size_t len, int *out_fd,
                  char *errmsg) __asm__("UvFsAllocateFile");

/* An installation removes the log, and a job of ours what is old of it. */
UNIT_WITH(test_disk__a_file_may_be_removed_by_two, bed_make_dir, bed_remove_dir)
{
    const char *dir = *state;
    const char *name = "0000000000000001-0000000000000009";
    char errmsg[RAFT_ERRMSG_BUF_SIZE];
    bed_file_write(dir, name, "log", 3);
    assert_int_equal(file_remove(dir, name, errmsg), 0);
    assert_false(bed_file_exists(dir, name));
    assert_int_equal(file_remove(dir, name, errmsg), 0);
    assert_int_equal(file_remove(dir, ".", errmsg), RAFT_IOERR);
}

UNIT_WITH(test_disk__a_snapshot_may_go_while_it_is_listed, bed_make_dir, bed_remove_dir)
{
    const char *dir = *state;
    char errmsg[RAFT_ERRMSG_BUF_SIZE];
    bool empty = false;
    assert_int_equal(file_is_empty(dir, "snapshot-1-9-100", &empty, errmsg), 0);
    assert_true(empty);
    bed_file_write(dir, "snapshot-1-9-100", "table", 5);
    assert_int_equal(file_is_empty(dir, "snapshot-1-9-100", &empty, errmsg), 0);
    assert_false(empty);
    assert_int_equal(file_is_empty(dir, "open-1", &empty, errmsg), RAFT_IOERR);
}

UNIT_WITH(test_disk__a_segment_never_written_to_is_made_again, bed_make_dir, bed_remove_dir)
{
    const char *dir = *state;
    char errmsg[RAFT_ERRMSG_BUF_SIZE];
    for (unsigned i = 0; i < 2; i++) {
        int fd = -1;
        assert_int_equal(file_allocate(dir, "open-1", SEGMENT_LEN, &fd, errmsg), 0);
        struct stat info;
        assert_int_equal(fstat(fd, &info), 0);
        assert_int_equal(info.st_size, SEGMENT_LEN);
        assert_int_equal(info.st_nlink, 1);
        assert_int_equal(close(fd), 0);
    }
    bed_file_write(dir, "open-1", "entries", 7);
    int fd = -1;
    assert_int_equal(file_allocate(dir, "open-1", SEGMENT_LEN, &fd, errmsg), RAFT_IOERR);
    uint8_t bytes[8];
    assert_int_equal(bed_file_read(dir, "open-1", bytes, sizeof bytes), 7);
}
