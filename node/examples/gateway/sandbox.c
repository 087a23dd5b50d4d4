/* The example's kind of sandbox: a plain process, which isolates nothing. This file is the
 * gateway's side, and sandbox_process.c is the process. Each sandbox has a directory:
 *
 *     SANDBOXES/NAME         locked with flock() for as long as the process runs
 *     SANDBOXES/NAME/socket  where the process receives requests
 *     SANDBOXES/NAME/log     its output
 *
 * A gateway takes the lock before it starts the process, which inherits it. So two gateways cannot
 * both start one sandbox, and the kernel releases the lock however the process ends. */
#define _GNU_SOURCE

#include "sandbox.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "message.h"
#include "sandbox_process.h"
#include "timing.h"

#define EXIT_WAIT_MS 2000u /* how long a process may take to exit after it has accepted a stop */
#define EXIT_POLL_MS 5u

/* Leaves room for "/NAME/socket" in the path of a socket. */
#define DIRECTORY_LEN_MAX (MESSAGE_PATH_LEN_MAX - SANDBOX_NAME_LEN_MAX - strlen("//socket"))

struct sandboxes {
    const char *directory;
};

struct paths {
    char directory[MESSAGE_PATH_LEN_MAX + 1];
    char socket[MESSAGE_PATH_LEN_MAX + 1];
    char log[MESSAGE_PATH_LEN_MAX + 1];
};

static struct paths paths_of(const struct sandboxes *sandboxes, const char *name)
{
    struct paths paths;
    snprintf(paths.directory, sizeof paths.directory, "%s/%s", sandboxes->directory, name);
    snprintf(paths.socket, sizeof paths.socket, "%s/%s/socket", sandboxes->directory, name);
    snprintf(paths.log, sizeof paths.log, "%s/%s/log", sandboxes->directory, name);
    return paths;
}

void sandbox_init(int argc, char **argv)
{
    uint64_t token = 0;
    if (argc == 2 && strcmp(argv[0], "sandbox") == 0 && message_parse_number(argv[1], &token)) {
        signal(SIGCHLD, SIG_DFL); /* the gateway ignores it, and a child inherits that */
        exit(sandbox_process_run(token));
    }
}

struct sandboxes *sandboxes_create(const char *location, struct error *error)
{
    if (strlen(location) > DIRECTORY_LEN_MAX) {
        error_set(error, "SANDBOXES must have at most %zu bytes", DIRECTORY_LEN_MAX);
        return NULL;
    }
    if (access(location, R_OK | W_OK | X_OK) != 0) {
        error_set_errno(error, errno, "cannot keep sandboxes in %s", location);
        return NULL;
    }
    struct sandboxes *sandboxes = malloc(sizeof *sandboxes);
    if (sandboxes == NULL) {
        error_set(error, "out of memory");
        return NULL;
    }
    sandboxes->directory = location;
    /* The kernel now reaps the sandboxes that end. In return, waitpid() and pclose() fail until
     * sandboxes_destroy(). */
    signal(SIGCHLD, SIG_IGN);
    return sandboxes;
}

void sandboxes_destroy(struct sandboxes *sandboxes)
{
    signal(SIGCHLD, SIG_DFL);
    free(sandboxes);
}

/* Returns a descriptor that holds the lock, or -1 with errno set: EWOULDBLOCK if it is taken. */
static int try_lock(const char *directory, int operation)
{
    int fd = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return -1;
    }
    if (flock(fd, operation | LOCK_NB) != 0) {
        int errnum = errno;
        close(fd);
        errno = errnum;
        return -1;
    }
    return fd;
}

/* Finds out whether the sandbox runs. Fails if it cannot tell. */
static bool probe(const struct sandboxes *sandboxes, const char *name, bool *out_runs,
                  struct error *error)
{
    struct paths paths = paths_of(sandboxes, name);
    int lock = try_lock(paths.directory, LOCK_SH);
    if (lock >= 0) {
        close(lock);
        *out_runs = false;
        return true;
    }
    switch (errno) {
    case EWOULDBLOCK:
        *out_runs = true;
        return true;
    case ENOENT:
    case ENOTDIR:
    case EACCES: /* no gateway has made this directory */
        *out_runs = false;
        return true;
    default:
        error_set_errno(error, errno, "cannot probe %s", paths.directory);
        return false;
    }
}

/* Gives the process the descriptors that sandbox_process.h names. Returns 0 or a value of errno. */
static int add_descriptors(posix_spawn_file_actions_t *actions, int listener, int lock,
                           const char *log)
{
    int errnum = posix_spawn_file_actions_adddup2(actions, listener, STDIN_FILENO);
    if (errnum == 0) {
        /* A duplicate onto itself clears close-on-exec, in the child only. */
        errnum = posix_spawn_file_actions_adddup2(actions, lock, lock);
    }
    if (errnum == 0) {
        errnum = posix_spawn_file_actions_addopen(actions, STDOUT_FILENO, log,
                                                  O_WRONLY | O_CREAT | O_APPEND, 0644);
    }
    if (errnum == 0) {
        errnum = posix_spawn_file_actions_adddup2(actions, STDOUT_FILENO, STDERR_FILENO);
    }
    return errnum;
}

/* Runs this program as "sandbox TOKEN". Returns 0 or a value of errno. */
static int spawn_self(const posix_spawn_file_actions_t *actions, uint64_t token)
{
    char program[] = "sandbox";
    char token_text[sizeof "18446744073709551615"];
    snprintf(token_text, sizeof token_text, "%" PRIu64, token);
    char *arguments[] = {program, token_text, NULL};

    /* The gateway's environment may hold secrets. The process gets only what it needs to load. */
    char *variable = NULL;
    const char *library_path = getenv("LD_LIBRARY_PATH");
    if (library_path != NULL && asprintf(&variable, "LD_LIBRARY_PATH=%s", library_path) < 0) {
        return ENOMEM;
    }
    char *environment[] = {variable, NULL};

    int errnum = posix_spawn(NULL, "/proc/self/exe", actions, NULL, arguments, environment);
    free(variable);
    return errnum;
}

/* The gateway opens the socket, so that a request can wait in it while the process loads. */
static bool start_process(const struct paths *paths, int lock, uint64_t token, struct error *error)
{
    int listener = message_listen(paths->socket, error);
    if (listener < 0) {
        return false;
    }

    posix_spawn_file_actions_t actions;
    int errnum = posix_spawn_file_actions_init(&actions);
    if (errnum == 0) {
        errnum = add_descriptors(&actions, listener, lock, paths->log);
        if (errnum == 0) {
            errnum = spawn_self(&actions, token);
        }
        posix_spawn_file_actions_destroy(&actions);
    }
    close(listener);

    if (errnum != 0) {
        error_set_errno(error, errnum, "cannot spawn a process that logs to %s", paths->log);
        return false;
    }
    return true;
}

bool sandbox_start(struct sandboxes *sandboxes, const char *name, uint64_t token,
                   struct error *error)
{
    struct paths paths = paths_of(sandboxes, name);
    if (mkdir(paths.directory, 0700) != 0 && errno != EEXIST) {
        error_set_errno(error, errno, "cannot create %s", paths.directory);
        return false;
    }

    int lock = try_lock(paths.directory, LOCK_EX);
    if (lock < 0 && errno == EWOULDBLOCK) {
        /* It runs or is being started. If a probe had the lock instead, the turn calls again. */
        return true;
    }
    if (lock < 0) {
        error_set_errno(error, errno, "cannot lock %s", paths.directory);
        return false;
    }
    bool is_started = start_process(&paths, lock, token, error);
    close(lock);
    return is_started;
}

/* Sends one request to the process, and fails unless the process has carried it out. */
static bool request(const struct paths *paths, const char *verb, uint64_t token,
                    uint64_t *out_incarnation, struct error *error)
{
    int fd = message_connect(paths->socket, error);
    if (fd < 0) {
        return false;
    }
    struct message answer;
    bool is_answered = message_send(fd, verb, token, error) && message_receive(fd, &answer, error);
    close(fd);

    if (!is_answered) {
        error_wrap(error, "no answer from %s", paths->socket);
        return false;
    }
    if (strcmp(answer.word, verb) != 0) {
        error_set(error, "the sandbox has refused \"%s\" with token %" PRIu64, verb, token);
        return false;
    }
    *out_incarnation = answer.number;
    return true;
}

bool sandbox_begin_turn(struct sandboxes *sandboxes, const char *name, uint64_t token,
                        uint64_t *out_incarnation, struct error *error)
{
    struct paths paths = paths_of(sandboxes, name);
    return request(&paths, "begin", token, out_incarnation, error);
}

bool sandbox_end_turn(struct sandboxes *sandboxes, const char *name, uint64_t token,
                      uint64_t *out_incarnation, struct error *error)
{
    struct paths paths = paths_of(sandboxes, name);
    return request(&paths, "end", token, out_incarnation, error);
}

static bool wait_for_exit(const struct sandboxes *sandboxes, const char *name, struct error *error)
{
    uint64_t deadline_ns = deadline_after(EXIT_WAIT_MS);
    bool runs = true;
    while (probe(sandboxes, name, &runs, error)) {
        if (!runs) {
            return true;
        }
        if (deadline_has_passed(deadline_ns)) {
            error_set(error, "it still runs %u ms after it has accepted the stop", EXIT_WAIT_MS);
            return false;
        }
        pause_for(EXIT_POLL_MS);
    }
    return false;
}

bool sandbox_stop(struct sandboxes *sandboxes, const char *name, uint64_t token,
                  struct error *error)
{
    struct paths paths = paths_of(sandboxes, name);
    uint64_t incarnation = 0;
    if (request(&paths, "stop", token, &incarnation, error)) {
        return wait_for_exit(sandboxes, name, error);
    }
    /* The request also fails if the sandbox has ended before, which is as good as a stop. */
    bool runs = true;
    return probe(sandboxes, name, &runs, error) && !runs;
}

static int has_sandbox_name(const struct dirent *entry)
{
    return message_is_word(entry->d_name);
}

bool sandbox_each(struct sandboxes *sandboxes, sandbox_visit_cb *visit, void *ctx,
                  struct error *error)
{
    struct dirent **entries = NULL;
    int count = scandir(sandboxes->directory, &entries, has_sandbox_name, alphasort);
    if (count < 0) {
        error_set_errno(error, errno, "cannot list %s", sandboxes->directory);
        return false;
    }

    bool is_complete = true;
    for (int i = 0; i < count; i++) {
        bool runs = false;
        if (!probe(sandboxes, entries[i]->d_name, &runs, error)) {
            is_complete = false;
        } else if (runs) {
            visit(ctx, entries[i]->d_name);
        }
        free(entries[i]);
    }
    free(entries);
    return is_complete;
}
