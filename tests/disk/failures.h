/* Decides which file calls fail, with EIO or ENOSPC, and judges the node's stop after that. */
#ifndef TESTS_DISK_FAILURES_H_
#define TESTS_DISK_FAILURES_H_

#include "fsm/base/status.h"

/* A plan fails calls of one kind, so that the rare kinds are hit as often as the common ones. */
enum call_kind {
    CALL_KIND_OPEN,
    CALL_KIND_CREATE,
    CALL_KIND_RENAME,
    CALL_KIND_UNLINK,
    CALL_KIND_RESIZE,
    CALL_KIND_WRITE,
    CALL_KIND_SYNC,
    CALL_KIND_CLOSE,
    CALL_KIND_STAT,
    CALL_KIND_READ,
    CALL_KIND_LIST,
    CALL_KIND_CONTROL, /* a lock, a flag or the free space */
    CALL_KIND_COUNT,
};

/* Plans that one call fails, or a few in close succession. The first is soon, or among the next
 * `count_max` of its kind. */
void failures_plan(unsigned count_max);

/* No call fails while this is on. The test's own file calls need it. */
void failures_suspend(bool is_suspended);

/* Return true, with errno set, if this call on the file `path` or `fd` is to fail. */
bool fails(enum call_kind kind, const char *path);
bool fails_at(enum call_kind kind, int fd);

/* Fails the seed unless a failed call of this life explains that the node stops or refuses to
 * start: `line` must name that call's file and error, and lead to the exit code of a failed disk.
 */
void failures_check_stop(enum status status, const char *line);

#endif
