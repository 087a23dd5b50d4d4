/* What every pass of the check uses: reading a file, reporting damage, and the plan of repairs. */
#include "raft/fsck/fsck_internal.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fsm/base/alloc.h"

enum status check_corrupt(struct check *check, const char *name, uint64_t offset, const char *why)
{
    disk_say(check->detail, "%s: offset %llu: %s", name, (unsigned long long)offset, why);
    return STATUS_CORRUPT;
}

enum status check_failed(struct check *check, const char *what, const char *name)
{
    return disk_failed(check->detail, what, name);
}

enum status check_verified(struct check *check, const char *name, uint64_t offset,
                           enum status status, const struct disk_detail *why)
{
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    disk_say(check->detail, "%s: offset %llu: %.256s", name, (unsigned long long)offset, why->text);
    return status == STATUS_INCOMPATIBLE ? STATUS_INCOMPATIBLE : STATUS_CORRUPT;
}

void *check_room(void *base, size_t count, size_t size)
{
    if ((count & (count - 1)) != 0) { /* full at 0, 1, 2, 4, 8 ... */
        return base;
    }
    void *room = xrealloc(base, (count == 0 ? 1 : count * 2) * size);
    return room;
}

void check_copy_name(char out_name[NAME_LEN_MAX], const char *name)
{
    (void)snprintf(out_name, NAME_LEN_MAX, "%s", name);
}

struct step *check_plan(struct check *check, enum step_kind kind, const char *name)
{
    size_t idx = 0;
    while (idx < check->step_count && strcmp(check->steps[idx].name, name) != 0) {
        idx++;
    }
    if (idx == check->step_count) {
        check->steps = check_room(check->steps, check->step_count, sizeof(*check->steps));
        check->step_count++;
    }
    struct step *step = &check->steps[check->step_count - 1];
    memmove(&check->steps[idx], &check->steps[idx + 1],
            (check->step_count - 1 - idx) * sizeof(*step));
    *step = (struct step){.kind = kind};
    check_copy_name(step->name, name);
    return step;
}

struct step *check_plan_unlink(struct check *check, const char *name, const char *why)
{
    struct step *step = check_plan(check, STEP_UNLINK, name);
    (void)snprintf(step->why, sizeof(step->why), "%s", why);
    return step;
}

/* Asks the kernel to back a large buffer with huge pages; it may refuse. Otherwise reading a
 * snapshot of 80 MB would cost 20,000 page faults. */
static void ask_for_huge_pages(uint8_t *base, size_t len)
{
    const size_t page_len = (size_t)2 * 1024 * 1024;
    size_t skipped = (page_len - (uintptr_t)base % page_len) % page_len;
    if (len >= 16 * page_len) { /* from here on malloc always maps, and unmaps again */
        (void)madvise(base + skipped, (len - skipped) / page_len * page_len, MADV_HUGEPAGE);
    }
}

enum status check_read_file(struct check *check, const char *name, struct content *out_content)
{
    int fd = openat(check->dir, name, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return check_failed(check, "open", name);
    }
    enum status status = STATUS_OK;
    struct stat info;
    uint8_t *base = nullptr;
    size_t len = 0;
    if (fstat(fd, &info) != 0) {
        status = check_failed(check, "stat", name);
        goto out;
    }
    base = malloc((size_t)info.st_size + 1);
    if (base == nullptr) {
        disk_say(check->detail, "%s: no memory for %lld bytes", name, (long long)info.st_size);
        status = STATUS_NO_MEMORY;
        goto out;
    }
    ask_for_huge_pages(base, (size_t)info.st_size);
    while (len < (size_t)info.st_size) {
        ssize_t got = read(fd, base + len, (size_t)info.st_size - len);
        if (got < 0 && errno == EINTR) {
            continue;
        }
        if (got <= 0) {
            status = check_failed(check, "read", name);
            goto out;
        }
        len += (size_t)got;
    }
out:
    (void)close(fd);
    if (status != STATUS_OK) {
        free(base);
        return status;
    }
    *out_content = (struct content){.base = base, .len = len};
    return STATUS_OK;
}
