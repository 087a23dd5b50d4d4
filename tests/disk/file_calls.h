/* The file calls of libraft and raft/, which the linker sends here.
 *
 * A job of the pool may pause before each call. The node may be killed before each call that
 * changes a file's name, size or bytes, or syncs it, in a job and on the loop. power.h learns of
 * each such call. Any call fails if failures.h says so. Syncs never reach the file system, so the
 * test is quick on any. */
#ifndef TESTS_DISK_FILE_CALLS_H_
#define TESTS_DISK_FILE_CALLS_H_

/* Begins to intercept this process's calls. If the life `ends_in_power_cut`, it may also end within
 * a write of the log, which a kill cannot interrupt. `on_kill` must not return. */
void file_calls_intercept(bool ends_in_power_cut, void (*on_kill)(void));

/* Calls on_kill just before the `count`th change from now. */
void file_calls_kill_before(unsigned count);

#endif
