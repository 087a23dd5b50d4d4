/* Uses posix_spawn, which does not copy the page tables of a large node as fork would. */
#include "node/os/child.h"

#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "fsm/base/check.h"

#define LIBRARY_PATH "LD_LIBRARY_PATH"

static void find_program(const char *program, char out_path[PATH_MAX]);
static bool find_near(const char *file, const char *way, const char *program,
                      char out_path[PATH_MAX]);
static int spawn_program(char *const argv[], int fd, pid_t *out_pid);

int child_start(struct child *child, const char *program, const char *argument, int *out_fd)
{
    CHECK(child->pid == 0 && child->dying_count < CHILD_DYING_MAX);
    char path[PATH_MAX];
    char word[NAME_MAX];
    find_program(program, path);
    (void)snprintf(word, sizeof word, "%s", argument);
    int fds[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds) != 0) {
        return errno;
    }
    pid_t pid = 0;
    int error = spawn_program((char *const[]){path, word, nullptr}, fds[1], &pid);
    (void)close(fds[1]);
    if (error != 0) {
        (void)close(fds[0]);
        return error;
    }
    child->pid = pid;
    *out_fd = fds[0];
    return 0;
}

void child_kill(struct child *child)
{
    CHECK(child->pid > 0 && child->dying_count < CHILD_DYING_MAX);
    /* If the host has reaped the child, its id may be another process's by now. */
    if (waitpid(child->pid, nullptr, WNOHANG) == 0) {
        (void)kill(child->pid, SIGKILL);
        child->dying[child->dying_count++] = child->pid;
    }
    child->pid = 0;
}

unsigned child_reap(struct child *child)
{
    for (unsigned i = child->dying_count; i-- > 0;) {
        if (waitpid(child->dying[i], nullptr, WNOHANG) != 0) {
            child->dying[i] = child->dying[--child->dying_count];
        }
    }
    return child->dying_count;
}

void child_wait(struct child *child)
{
    while (child->dying_count > 0) {
        if (waitpid(child->dying[child->dying_count - 1], nullptr, 0) >= 0 || errno != EINTR) {
            child->dying_count--;
        }
    }
}

static void find_program(const char *program, char out_path[PATH_MAX])
{
    static const char installed[] = TENURE_LIBEXEC;
    char self[PATH_MAX] = "";
    (void)!readlink("/proc/self/exe", self, sizeof self - 1);
    Dl_info library = {0};
    if (!find_near(self, ".", program, out_path) &&
        !find_near(self, TENURE_BIN_TO_LIBEXEC, program, out_path) &&
        !(dladdr(installed, &library) != 0 &&
          find_near(library.dli_fname, ".", program, out_path))) {
        (void)snprintf(out_path, PATH_MAX, "%s/%s", installed, program);
    }
}

/* Returns true if the program is in the directory to which `way` leads from that of `file`. */
static bool find_near(const char *file, const char *way, const char *program,
                      char out_path[PATH_MAX])
{
    return file != nullptr && file[0] == '/' &&
           snprintf(out_path, PATH_MAX, "%.*s/%s/%s", (int)(strrchr(file, '/') - file), file, way,
                    program) < PATH_MAX &&
           access(out_path, F_OK) == 0;
}

static int spawn_program(char *const argv[], int fd, pid_t *out_pid)
{
    char libraries[PATH_MAX + sizeof LIBRARY_PATH];
    const char *library_path = secure_getenv(LIBRARY_PATH);
    bool has_path = library_path != nullptr &&
                    snprintf(libraries, sizeof libraries, "%s=%s", LIBRARY_PATH, library_path) <
                        (int)sizeof libraries;
    char *const environment[] = {has_path ? libraries : nullptr, nullptr};

    /* A signal to the node's process group or service is meant for the node. The child exits when
     * its socket closes. */
    static const int node_signals[] = {SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2};
    sigset_t blocked;
    sigset_t all;
    posix_spawnattr_t attributes;
    posix_spawn_file_actions_t actions;
    CHECK(sigemptyset(&blocked) == 0 && sigfillset(&all) == 0);
    for (size_t i = 0; i < sizeof node_signals / sizeof node_signals[0]; i++) {
        CHECK(sigaddset(&blocked, node_signals[i]) == 0);
    }
    CHECK(posix_spawnattr_init(&attributes) == 0 &&
          posix_spawnattr_setsigmask(&attributes, &blocked) == 0 &&
          posix_spawnattr_setsigdefault(&attributes, &all) == 0 &&
          posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF) ==
              0);
    CHECK(posix_spawn_file_actions_init(&actions) == 0);
    int error = posix_spawn_file_actions_adddup2(&actions, fd, STDIN_FILENO);
    if (error == 0) {
        error = posix_spawn_file_actions_addclosefrom_np(&actions, STDIN_FILENO + 1);
    }
    if (error == 0) {
        error = posix_spawn_file_actions_adddup2(&actions, STDIN_FILENO, STDERR_FILENO);
    }
    if (error == 0) {
        error = posix_spawn(out_pid, argv[0], &actions, &attributes, argv, environment);
    }
    (void)posix_spawn_file_actions_destroy(&actions);
    (void)posix_spawnattr_destroy(&attributes);
    return error;
}
