/* Writes the closing note that closing_note.h describes, around libraft's function that closes a
 * segment (`--wrap`, CMakeLists.txt). */
#include "raft/wrap/closing_note.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

int on_close_segment(const char *dir, size_t len, const char *from, const char *to,
                     char *errmsg) __asm__("__wrap_UvFsTruncateAndRenameFile");
int real_close_segment(const char *dir, size_t len, const char *from, const char *to,
                       char *errmsg) __asm__("__real_UvFsTruncateAndRenameFile");

void closing_note_name(const char *segment, size_t len, char out_name[CLOSING_NOTE_NAME_LEN])
{
    (void)snprintf(out_name, CLOSING_NOTE_NAME_LEN, "tmp-%.32s-%zu", segment, len);
}

/* A note that is missing costs at most a false warning, so it is not synced, and a failure to write
 * it is no error. It stays if the close fails, since the segment may be short then. */
[[gnu::used]] int on_close_segment(const char *dir, size_t len, const char *from, const char *to,
                                   char *errmsg)
{
    char name[CLOSING_NOTE_NAME_LEN];
    closing_note_name(from, len, name);
    char path[PATH_MAX];
    (void)snprintf(path, sizeof path, "%s/%s", dir, name);
    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd >= 0) {
        (void)close(fd);
    }
    int code = real_close_segment(dir, len, from, to, errmsg);
    if (code == 0) {
        (void)unlink(path);
    }
    return code;
}
