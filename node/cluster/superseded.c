/* The file contains the generation that was met, and then the reason's word if it has one. An empty
 * file or an unknown word counts as SUPERSEDED_OLDER. */
#include "node/cluster/superseded.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "fsm/base/check.h"
#include "node/os/atomic_file.h"

#define PATH_LEN     4096u
#define TEXT_LEN_MAX 4096u
#define UNDO         "see disasters.md, A recovery by mistake"

/* The log cuts a text at 320 bytes, of which a refusal to start needs 30 for the generation. */
static const struct {
    const char *word;
    const char *why;
} reasons[] = {
    [SUPERSEDED_OLDER] = {"", "the cluster was recovered without this node, whose data must not be "
                              "used beside it. If `tenure list` on the recovered node shows your "
                              "leases, empty this directory and let the node join. If the recovery "
                              "was a mistake, " UNDO},
    [SUPERSEDED_TWICE] = {"twice",
                          "the cluster was recovered twice, here and elsewhere: choose one of the "
                          "two and recover that once more, as in disasters.md, Keep one "
                          "side. When `tenure list` there shows your leases, empty the directories "
                          "of all others and let them join"},
    [SUPERSEDED_LEADERLESS] = {"leaderless",
                               "this node had no leader, and met a recovery of a node that it does "
                               "not know as a member; its data is unchanged. If `tenure list` on "
                               "that node shows your leases, replace this one. If that was a drill "
                               "or a mistake, " UNDO},
    [SUPERSEDED_DISOWNED] =
        {"disowned", "this node belongs to a recovery of a removed node, as in a drill, and "
                     "the cluster has gone on with a leader. If `tenure list` there shows "
                     "your leases, erase or replace this node; restart an ephemeral one. If "
                     "not, " UNDO},
};

static void path_of(const char *dir, char out_path[PATH_LEN])
{
    (void)snprintf(out_path, PATH_LEN, "%s/superseded", dir);
}

static bool sync_directory(const char *dir)
{
    int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    bool synced = fd >= 0 && fsync(fd) == 0;
    if (fd >= 0) {
        (void)close(fd);
    }
    return synced;
}

int superseded_mark(const char *dir, enum superseded how, uint64_t generation)
{
    CHECK(how != SUPERSEDED_NOT && how != SUPERSEDED_UNREADABLE);
    char path[PATH_LEN];
    path_of(dir, path);
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0600);
    if (fd < 0) {
        return errno;
    }
    const char *word = reasons[how].word;
    int len = dprintf(fd, "%" PRIu64 "%s%s\n", generation, word[0] != '\0' ? " " : "", word);
    int error = len < 0 || fsync(fd) != 0 ? errno : 0;
    (void)close(fd);
    return sync_directory(dir) ? error : errno; /* an empty file also keeps the node stopped */
}

enum superseded superseded_read(const char *dir, uint64_t *out_generation)
{
    char path[PATH_LEN];
    char word[16] = "";
    path_of(dir, path);
    *out_generation = 0;
    if (access(path, F_OK) != 0) {
        return is_disk_error(errno) ? SUPERSEDED_UNREADABLE : SUPERSEDED_NOT;
    }
    struct buf text;
    buf_init(&text, TEXT_LEN_MAX);
    int error = atomic_file_read(path, &text, &(bool){false}) != STATUS_OK ? errno : 0;
    buf_append(&text, "", 1);
    if (!buf_overflown(&text)) {
        (void)!sscanf((const char *)text.base, "%" SCNu64 " %15s", out_generation, word);
    }
    buf_deinit(&text);
    if (is_disk_error(error)) {
        errno = error;
        return SUPERSEDED_UNREADABLE;
    }
    for (size_t how = SUPERSEDED_TWICE; how < sizeof reasons / sizeof reasons[0]; how++) {
        if (strcmp(word, reasons[how].word) == 0) {
            return (enum superseded)how;
        }
    }
    return SUPERSEDED_OLDER;
}

const char *superseded_why(enum superseded how)
{
    CHECK(how != SUPERSEDED_NOT && how != SUPERSEDED_UNREADABLE);
    return reasons[how].why;
}

bool superseded_forget(const char *dir)
{
    char path[PATH_LEN];
    path_of(dir, path);
    if (unlink(path) != 0) {
        return errno == ENOENT;
    }
    return sync_directory(dir);
}
