/* Who may open a data directory: one process at a time, which its lock outlives by nothing. */
#include "raft/disk/disk.h"

#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "tests/raft/disk/disk_bed.h"
#include "tests/unit.h"

UNIT_WITH(test_disk__second_opening_is_refused_and_names_the_pid_K15, bed_make_dir, bed_remove_dir)
{
    const char *dir = *state;
    struct disk *disk = bed_open_disk(dir);
    struct disk *second = nullptr;
    struct disk_detail detail;
    assert_int_equal(disk_open(dir, &second, &detail), STATUS_IN_USE);
    char words[128];
    (void)snprintf(words, sizeof(words),
                   "in use by pid %ld (this process); if its node has failed, restart the process",
                   (long)getpid());
    assert_non_null(strstr(detail.text, words));
    disk_close(disk, nullptr, nullptr);
    disk = bed_open_disk(dir);
    disk_close(disk, nullptr, nullptr);
}

UNIT_WITH(test_disk__lock_ends_with_the_process_K15, bed_make_dir, bed_remove_dir)
{
    const char *dir = *state;
    int ready[2];
    assert_int_equal(pipe(ready), 0);
    pid_t pid = fork();
    assert_true(pid >= 0);
    if (pid == 0) {
        (void)bed_open_disk(dir);
        (void)!write(ready[1], "x", 1);
        (void)pause();
        _exit(0);
    }
    char byte;
    assert_int_equal(read(ready[0], &byte, 1), 1);
    struct disk *disk = nullptr;
    struct disk_detail detail;
    assert_int_equal(disk_open(dir, &disk, &detail), STATUS_IN_USE);
    char words[64];
    (void)snprintf(words, sizeof(words), "in use by pid %ld", (long)pid);
    assert_non_null(strstr(detail.text, words));
    assert_null(strstr(detail.text, "this process"));
    assert_int_equal(kill(pid, SIGKILL), 0);
    assert_int_equal(waitpid(pid, nullptr, 0), pid);
    disk = bed_open_disk(dir); /* at once */
    disk_close(disk, nullptr, nullptr);
    (void)close(ready[0]);
    (void)close(ready[1]);
}

UNIT_WITH(test_disk__a_child_that_was_forked_does_not_keep_the_lock, bed_make_dir, bed_remove_dir)
{
    const char *dir = *state;
    int wait[2];
    struct disk *disk = bed_open_disk(dir);
    assert_int_equal(pipe(wait), 0);
    pid_t pid = fork();
    assert_true(pid >= 0);
    if (pid == 0) {
        char byte;
        (void)close(wait[1]);
        (void)!read(wait[0], &byte, 1);
        _exit(0);
    }
    disk_close(disk, nullptr, nullptr);
    disk = bed_open_disk(dir);
    disk_close(disk, nullptr, nullptr);
    (void)close(wait[0]);
    (void)close(wait[1]);
    assert_int_equal(waitpid(pid, nullptr, 0), pid);
}

UNIT(test_disk__directory_that_can_not_be_made_is_refused)
{
    struct disk *disk = nullptr;
    struct disk_detail detail;
    assert_int_equal(disk_open("./no/such/parent", &disk, &detail), STATUS_IO);
    assert_non_null(strstr(detail.text, "no/such/parent"));
    char path[2000];
    memset(path, 'x', sizeof(path) - 1);
    path[sizeof(path) - 1] = '\0';
    assert_int_equal(disk_open(path, &disk, &detail), STATUS_INVALID);
}
