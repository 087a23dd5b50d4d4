/* The file contains `GENERATION` or `GENERATION twice`. An empty file also counts as a marker. */
#include "node/cluster/superseded.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define PATH_LEN 4096u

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

void superseded_mark(const char *dir, enum superseded how, uint64_t generation)
{
    char path[PATH_LEN];
    path_of(dir, path);
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0600);
    if (fd >= 0) {
        (void)dprintf(fd, "%" PRIu64 "%s\n", generation, how == SUPERSEDED_TWICE ? " twice" : "");
        (void)fsync(fd);
        (void)close(fd);
        (void)sync_directory(dir);
    }
}

enum superseded superseded_read(const char *dir, uint64_t *out_generation)
{
    char path[PATH_LEN];
    char word[8] = "";
    path_of(dir, path);
    *out_generation = 0;
    if (access(path, F_OK) != 0) {
        return SUPERSEDED_NOT;
    }
    FILE *file = fopen(path, "re");
    if (file != NULL) {
        (void)!fscanf(file, "%" SCNu64 " %7s", out_generation, word);
        (void)fclose(file);
    }
    return strcmp(word, "twice") == 0 ? SUPERSEDED_TWICE : SUPERSEDED_OLDER;
}

const char *superseded_why(enum superseded how)
{
    return how == SUPERSEDED_TWICE
               ? "the cluster was recovered twice, here and elsewhere: choose one of the two and "
                 "recover that once more. When `tenure list` there shows your leases, empty the "
                 "directories of all others and let them join"
               : "the cluster was recovered without this node, whose data must not be used beside "
                 "it. If `tenure list` on the recovered node shows your leases, empty this "
                 "directory and let the node join. If the recovery was a mistake, see "
                 "troubleshooting.md, A recovery by mistake";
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
