/* The obstacle is the socket itself, or the first directory above it that this user cannot enter.
 */
#include "client/cli/socket_access.h"

#include <grp.h>
#include <libgen.h>
#include <limits.h>
#include <string.h>
#include <sys/stat.h>

#include "client/cli/cli.h"

#define GROUP_LEN 64u

/* Reads /etc/group itself, since getgrgid() in a static program may need modules that it cannot
 * load. A group that is not listed there goes by its number. */
static void name_group(gid_t gid, char out_name[GROUP_LEN])
{
    (void)snprintf(out_name, GROUP_LEN, "%u", (unsigned)gid);
    FILE *file = fopen("/etc/group", "re");
    if (file == nullptr) {
        return;
    }
    for (const struct group *group = nullptr; (group = fgetgrent(file)) != nullptr;) {
        if (group->gr_gid == gid) {
            (void)snprintf(out_name, GROUP_LEN, "%s", group->gr_name);
            break;
        }
    }
    (void)fclose(file);
}

void socket_access_advise(const char *path)
{
    char copy[PATH_MAX];
    (void)snprintf(copy, sizeof copy, "%s", path);
    char *obstacle = copy;
    struct stat about = {0};
    while (stat(obstacle, &about) != 0 && strcmp(obstacle, ".") != 0 &&
           strcmp(obstacle, "/") != 0) {
        obstacle = dirname(obstacle);
    }
    bool is_directory = S_ISDIR(about.st_mode);
    if ((about.st_mode & (is_directory ? S_IXGRP : S_IWGRP)) != 0) {
        char group[GROUP_LEN];
        name_group(about.st_gid, group);
        print_text(stderr, obstacle);
        fputs(" is open to the group ", stderr);
        print_text(stderr, group);
        fputs(". Add this user to that group, and log in again.\n", stderr);
    } else if (is_directory) {
        print_text(stderr, obstacle);
        fputs(" is open only to its owner. Run as that user, or give the node a --socket in "
              "another directory.\n",
              stderr);
    } else {
        fputs("Run as the node's user, or set the node's socket_mode and socket_group.\n", stderr);
    }
}
