/* cluster secret: makes the secret of `tenured --bootstrap-secret-file`. It needs no node. */
#include "client/cli/commands/secret.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <string.h>
#include <sys/file.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client/cli/cli.h"
#include "fsm/base/digits.h"

/* The number of random bytes in a generated secret. */
#define SECRET_LEN 32u
/* The length of the secret's file: two hexadecimal digits for each byte, and a newline. */
#define TEXT_LEN (2 * SECRET_LEN + 1)

static bool draw_secret(char out_text[TEXT_LEN + 1]);
static bool create_secret(const char *path, const char *text, bool *out_created);
static bool fill_if_empty(int fd, const char *text, bool *out_created);
static bool sync_directory(const char *path);

enum exit_code command_cluster_secret(struct cli *cli)
{
    if (cli->options.arg_count != 1) {
        return usage_error(cli, "name one file, or - for standard output", nullptr);
    }
    const char *path = cli->options.args[0];
    bool prints = strcmp(path, "-") == 0;
    bool created = false;
    char text[TEXT_LEN + 1];
    if (!draw_secret(text) || (!prints && !create_secret(path, text, &created))) {
        struct tenure_failure failure = {.error = TENURE_ERROR_INVALID, .status = "INVALID"};
        (void)snprintf(failure.message, sizeof failure.message, "cannot write %.300s: %s", path,
                       strerror(errno));
        return report_failure(cli, &failure);
    }
    if (cli->options.json) {
        json_t *object = json_object();
        text[TEXT_LEN - 1] = '\0';
        json_set(object, prints ? "secret" : "file", json_text(prints ? text : path));
        json_set(object, "created", json_boolean(prints || created));
        json_print(object);
    } else if (prints) {
        fputs(text, stdout);
    } else {
        print_text(stdout, path);
        puts(created ? " has a new secret" : " exists already; nothing was changed");
    }
    return EXIT_CODE_DONE;
}

bool secret_ensure(const char *path)
{
    char text[TEXT_LEN + 1];
    bool created = false;
    return draw_secret(text) && create_secret(path, text, &created);
}

static bool draw_secret(char out_text[TEXT_LEN + 1])
{
    uint8_t bytes[SECRET_LEN];
    if (getrandom(bytes, sizeof bytes, 0) != (ssize_t)sizeof bytes) {
        return false;
    }
    hex_encode(bytes, SECRET_LEN, out_text);
    memcpy(out_text + 2 * SECRET_LEN, "\n", 2);
    return true;
}

/* Writes the secret to `path`, unless the file has content. An existing secret is never replaced,
 * as a rename could do, because nodes may have read it. A file that a crash left empty is filled.
 * Returns false with the reason in errno. */
static bool create_secret(const char *path, const char *text, bool *out_created)
{
    struct stat about;
    if (stat(path, &about) == 0 && S_ISREG(about.st_mode) && about.st_size > 0) {
        return true; /* it may be read-only */
    }
    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC | O_NONBLOCK | O_NOCTTY, 0600);
    if (fd < 0) {
        return false;
    }
    bool done = fill_if_empty(fd, text, out_created);
    int error = errno;
    (void)close(fd);
    errno = error;
    return done && sync_directory(path);
}

static bool fill_if_empty(int fd, const char *text, bool *out_created)
{
    struct stat about;
    if (flock(fd, LOCK_EX) != 0 || fstat(fd, &about) != 0) {
        return false;
    }
    if (!S_ISREG(about.st_mode)) {
        errno = EINVAL;
        return false;
    }
    *out_created = about.st_size == 0;
    errno = ENOSPC; /* the error to report for a short write */
    if (*out_created && write(fd, text, TEXT_LEN) != (ssize_t)TEXT_LEN) {
        int error = errno;
        errno = ftruncate(fd, 0) == 0 ? error : errno;
        return false;
    }
    return fsync(fd) == 0;
}

static bool sync_directory(const char *path)
{
    char copy[PATH_MAX];
    (void)snprintf(copy, sizeof copy, "%s", path);
    int fd = open(dirname(copy), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return errno == EACCES; /* a directory that is writable but not readable */
    }
    bool synced = fsync(fd) == 0;
    (void)close(fd);
    return synced;
}
