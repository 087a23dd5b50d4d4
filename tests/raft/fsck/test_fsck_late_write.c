/* The kernel may still be writing to the log for a process that was killed, and fallocate() waits
 * for that. A real disk seldom loses this race, so the test stands in for the kernel: its write
 * lands only when the check calls fallocate() on that segment. */
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "tests/raft/fsck/fsck_bed.h"
#include "tests/unit.h"

int on_fallocate(int fd, int mode, off_t offset, off_t len) __asm__("__wrap_fallocate");

static struct check_bed *writing; /* the directory with a write under way, or NULL */

[[gnu::used]] int on_fallocate(int fd, int mode, off_t offset, off_t len)
{
    char link[32];
    char path[PATH_MAX] = "";
    (void)snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    assert_true(readlink(link, path, sizeof path - 1) > 0);
    /* The kernel refuses these at once, without a wait. */
    bool is_refused = offset < 0 || len <= 0 || (fcntl(fd, F_GETFL) & O_ACCMODE) == O_RDONLY;
    if (writing != nullptr && !is_refused && strstr(path, "/open-4") != nullptr) {
        assert_int_equal(mode, FALLOC_FL_KEEP_SIZE);
        (void)bed_put_open(writing, 4, 31, 61, 3);
        writing = nullptr;
    }
    return 0;
}

UNIT_WITH(test_fsck__waits_for_what_a_killed_node_was_writing, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed); /* up to entry 60 */
    writing = bed;
    bed_expect_sound(bed, 1, 61);
}
