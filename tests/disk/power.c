/* The files always have the content that programs see. For each file with unsynced changes, this
 * module has a copy from before them. For each unsynced change of a name, it knows the reverse. */
#include "tests/disk/power.h"

#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "tests/disk/world.h"

#define SECTOR_LEN   512u
#define FILE_LEN_MAX (64u * 1024u) /* Twice the longest segment. */
#define PATH_LEN     (PATH_MAX / 2)
#define COPIES_MAX   256u
#define MOVES_MAX    256u

/* What the disk certainly has of a file that was changed since. */
struct copy {
    ino_t inode;
    size_t len;
    uint8_t bytes[FILE_LEN_MAX];
};

/* An unsynced change of a name. A new file comes from "", and a removed one goes to the attic. */
struct move {
    ino_t dir_inode; /* The directory whose sync makes it certain. */
    char from[PATH_LEN];
    char to[PATH_LEN];
};

static struct power {
    const char *attic;
    bool may_fail;
    unsigned removed_count;
    size_t move_count;
    size_t copy_count;
    struct move moves[MOVES_MAX]; /* The oldest is the first. */
    struct copy copies[COPIES_MAX];
} * power;

/* --- recording -------------------------------------------------------------------------------- */

/* Stores the absolute path of `name`, which is either absolute or in the directory `dir`. */
static void resolve(int dir, const char *name, char out_path[PATH_LEN])
{
    size_t len = 0;
    if (name[0] != '/') {
        char link[32];
        (void)snprintf(link, sizeof link, "/proc/self/fd/%d", dir);
        ssize_t dir_len = readlink(link, out_path, PATH_LEN / 2);
        CHECK(dir_len > 0);
        len = (size_t)dir_len;
        out_path[len++] = '/';
    }
    (void)snprintf(out_path + len, PATH_LEN - len, "%s", name);
}

static void add_move(const char *from, const char *to)
{
    CHECK(power->move_count < MOVES_MAX);
    struct move *move = &power->moves[power->move_count++];
    (void)snprintf(move->from, PATH_LEN, "%s", from);
    (void)snprintf(move->to, PATH_LEN, "%s", to);
    const char *path = from[0] != '\0' ? from : to;
    char dir[PATH_LEN];
    (void)snprintf(dir, sizeof dir, "%.*s", (int)(strrchr(path, '/') - path), path);
    struct stat about;
    CHECK(stat(dir, &about) == 0);
    move->dir_inode = about.st_ino;
}

static struct copy *find_copy(ino_t inode)
{
    for (size_t idx = 0; idx < power->copy_count; idx++) {
        if (power->copies[idx].inode == inode) {
            return &power->copies[idx];
        }
    }
    return nullptr;
}

static size_t read_file(const char *path, uint8_t out_bytes[FILE_LEN_MAX])
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t len = pread(fd, out_bytes, FILE_LEN_MAX, 0);
    CHECK(len >= 0 && len < (ssize_t)FILE_LEN_MAX && close(fd) == 0);
    return (size_t)len;
}

static void keep_copy(const char *path)
{
    struct stat about;
    CHECK(stat(path, &about) == 0);
    if (find_copy(about.st_ino) == nullptr) {
        CHECK(power->copy_count < COPIES_MAX);
        struct copy *copy = &power->copies[power->copy_count++];
        copy->inode = about.st_ino;
        copy->len = read_file(path, copy->bytes);
    }
}

void power_init(const char *attic)
{
    power = world_share(sizeof *power);
    power->attic = attic;
}

void power_reset(bool may_fail)
{
    power->may_fail = may_fail;
    power->move_count = 0;
    power->copy_count = 0;
}

bool power_may_fail(void)
{
    return power->may_fail;
}

void power_note_open(int dir, const char *name, int flags)
{
    if (!power->may_fail) {
        return;
    }
    char path[PATH_LEN];
    resolve(dir, name, path);
    bool exists = access(path, F_OK) == 0;
    if (!exists && (flags & O_CREAT) != 0) {
        add_move("", path);
    } else if (exists && (flags & O_TRUNC) != 0) {
        keep_copy(path);
    }
}

void power_note_rename(int from_dir, const char *from, int to_dir, const char *to)
{
    if (!power->may_fail) {
        return;
    }
    char from_path[PATH_LEN];
    char to_path[PATH_LEN];
    resolve(from_dir, from, from_path);
    resolve(to_dir, to, to_path);
    /* One move cannot undo a rename that replaces a file. The backend has none. */
    CHECK(access(to_path, F_OK) != 0);
    if (access(from_path, F_OK) == 0) {
        add_move(from_path, to_path);
    }
}

/* The link in the attic also keeps the file system from giving the inode to another file. */
void power_note_unlink(int dir, const char *name)
{
    if (!power->may_fail) {
        return;
    }
    char path[PATH_LEN];
    char kept[PATH_LEN];
    resolve(dir, name, path);
    (void)snprintf(kept, sizeof kept, "%s/%u", power->attic, power->removed_count++);
    if (access(path, F_OK) == 0) {
        CHECK(link(path, kept) == 0);
        add_move(path, kept);
    }
}

void power_note_write(int fd)
{
    if (power->may_fail) {
        char path[32];
        (void)snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
        keep_copy(path);
    }
}

void power_note_sync(int fd)
{
    if (!power->may_fail) {
        return;
    }
    struct stat about;
    CHECK(fstat(fd, &about) == 0);
    struct copy *copy = find_copy(about.st_ino);
    if (copy != nullptr) {
        const struct copy *last = &power->copies[--power->copy_count];
        memmove(copy, last, offsetof(struct copy, bytes) + last->len);
    }
    size_t left = 0;
    for (size_t idx = 0; idx < power->move_count; idx++) {
        if (power->moves[idx].dir_inode != about.st_ino) {
            memmove(&power->moves[left++], &power->moves[idx], sizeof(struct move));
        }
    }
    power->move_count = left;
}

/* --- cutting ---------------------------------------------------------------------------------- */

static void undo_move(const struct move *move)
{
    if (move->from[0] == '\0') {
        say("  %s was never created", strrchr(move->to, '/') + 1);
        CHECK(unlink(move->to) == 0);
    } else {
        say("  %s is back", strrchr(move->from, '/') + 1);
        CHECK(rename(move->to, move->from) == 0);
    }
}

/* Returns each sector of a file, and its length, to `copy` with the given probability. */
static void tear_file(const char *path, struct copy *copy, unsigned lost_per_mille)
{
    uint8_t bytes[FILE_LEN_MAX] = {0};
    size_t len = read_file(path, bytes);
    len = chance(lost_per_mille) ? copy->len : len;
    memset(copy->bytes + copy->len, 0, FILE_LEN_MAX - copy->len);
    for (size_t at = 0; at < len; at += SECTOR_LEN) {
        if (chance(lost_per_mille)) {
            memcpy(bytes + at, copy->bytes + at, SECTOR_LEN);
        }
    }
    say("  %s was not synced, and has %zu bytes", strrchr(path, '/') + 1, len);
    int fd = open(path, O_WRONLY | O_TRUNC | O_CLOEXEC);
    CHECK(write(fd, bytes, len) == (ssize_t)len && close(fd) == 0);
}

static void tear_files(const char *subdir, unsigned lost_per_mille)
{
    char path[PATH_LEN];
    int dir_len = snprintf(path, sizeof path, "%s/%s", world->dir, subdir);
    struct dirent **names = nullptr;
    int count = scandir(path, &names, nullptr, alphasort); /* sorted, so that a seed replays */
    for (int idx = 0; idx < count; idx++) {
        (void)snprintf(path + dir_len, sizeof path - (size_t)dir_len, "%s", names[idx]->d_name);
        struct stat about;
        CHECK(stat(path, &about) == 0);
        struct copy *copy = find_copy(about.st_ino);
        if (copy != nullptr) {
            tear_file(path, copy, lost_per_mille);
        }
        free(names[idx]);
    }
    free(names);
}

void power_cut(void)
{
    CHECK(power->may_fail);
    say("the power fails");
    world->events[EVENT_POWER_CUT]++;
    size_t kept_count = chance(300) ? 0 : between(0, power->move_count);
    while (power->move_count > kept_count) {
        undo_move(&power->moves[--power->move_count]);
    }
    unsigned lost_per_mille = chance(300) ? 1000 : 500;
    tear_files("", lost_per_mille);
    tear_files("raft/", lost_per_mille);
    power_reset(true);
}
