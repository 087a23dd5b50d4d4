/* Error messages about the files of a data directory. */
#include "raft/fsck/disk_error.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

void disk_say(struct disk_detail *detail, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(detail->text, sizeof(detail->text), format, args);
    va_end(args);
}

enum status disk_failed(struct disk_detail *detail, const char *what, const char *name)
{
    enum status status = errno == ENOSPC || errno == EDQUOT ? STATUS_DISK_FULL : STATUS_IO;
    disk_say(detail, "%s %s: %s", what, name, strerror(errno));
    return status;
}

enum status disk_file_exists(int dir_fd, const char *name, bool *out_exists,
                             struct disk_detail *detail)
{
    struct stat about;
    *out_exists = fstatat(dir_fd, name, &about, 0) == 0;
    return *out_exists || errno == ENOENT ? STATUS_OK : disk_failed(detail, "stat", name);
}
