/* The command line is read in two passes. The first finds the mode and the configuration file; the
 * second applies the options on top of the file. */
#include "node/config/options.h"

#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fsm/base/alloc.h"
#include "fsm/base/digits.h"
#include "node/config/config_text.h"
#include "node/net/tls/join_token.h"

#define OPTIONS_MAX  64u
#define NAME_LEN_MAX 32u
#define GROUP_LEN    1024u /* initial size of the buffer for getgrnam_r() */

/* One option of the command line, split into name and value. */
struct option {
    char name[NAME_LEN_MAX + 1]; /* without the two leading hyphens */
    const char *value;           /* NULL if no value was given */
};

static enum status read_line(int argc, char **argv, struct config *out_config,
                             enum options_mode *out_mode, struct config_error *out_error);
static enum status cut(int argc, char **argv, int *at, struct option *out_option,
                       struct config_error *out_error);
static enum status take_modes(const struct option *option, enum options_mode *mode,
                              const char **file, struct config_error *out_error);
static enum status read_file(const char *path, struct config *config,
                             struct config_error *out_error);
static enum status read_text(const char *path, struct buf *out, struct config_error *out_error);
static enum status refuse_flag(struct config_error *out_error, const char *what, const char *why);
static enum status check_token(const struct config *config, struct config_error *out_error);
static bool is_mode(const char *name);
static bool find_group(const char *name, int64_t *out_gid);

enum status options_read(int argc, char **argv, struct config *out_config,
                         enum options_mode *out_mode, struct config_error *out_error)
{
    enum status st = read_line(argc, argv, out_config, out_mode, out_error);
    if (st != STATUS_OK) {
        config_text_redact(out_error->text); /* errors quote what was typed */
    }
    return st;
}

static enum status read_line(int argc, char **argv, struct config *out_config,
                             enum options_mode *out_mode, struct config_error *out_error)
{
    struct option options[OPTIONS_MAX];
    unsigned count = 0;
    enum options_mode mode = OPTIONS_MODE_RUN;
    const char *file = nullptr;
    for (int at = 1; at < argc;) {
        if (count == OPTIONS_MAX) {
            return refuse_flag(out_error, "command line", "too many options");
        }
        struct option *option = &options[count];
        const char *word = argv[at];
        if (cut(argc, argv, &at, option, out_error) != STATUS_OK ||
            take_modes(option, &mode, &file, out_error) != STATUS_OK) {
            return STATUS_INVALID;
        }
        for (unsigned i = 0; i < count; i++) {
            if (strcmp(options[i].name, option->name) == 0) {
                return refuse_flag(out_error, word, "given twice");
            }
        }
        count++;
    }

    struct config config;
    node_config_init(&config);
    if (mode == OPTIONS_MODE_RUN || mode == OPTIONS_MODE_CHECK) {
        if (file != nullptr && read_file(file, &config, out_error) != STATUS_OK) {
            return STATUS_INVALID;
        }
        for (unsigned i = 0; i < count; i++) {
            if (!is_mode(options[i].name) &&
                node_config_option(&config, options[i].name, options[i].value, out_error) !=
                    STATUS_OK) {
                return STATUS_INVALID;
            }
        }
        if (node_config_validate(&config, out_error) != STATUS_OK ||
            check_token(&config, out_error) != STATUS_OK) {
            return STATUS_INVALID;
        }
    }
    *out_config = config;
    *out_mode = mode;
    return STATUS_OK;
}

enum status options_group(const struct config *config, int64_t *out_gid,
                          struct config_error *out_error)
{
    const char *name = config->socket_group;
    if (name[0] == '\0') {
        *out_gid = -1;
        return STATUS_OK;
    }
    uint64_t gid = 0;
    if (strlen(name) <= 9 && decimal_parse(slice_text(name), &gid)) {
        *out_gid = (int64_t)gid;
        return STATUS_OK;
    }
    /* The lookup may block, which is acceptable only because the loop is not running yet. */
    if (!find_group(name, out_gid)) {
        (void)snprintf(out_error->text, sizeof out_error->text,
                       "socket_group: %s: there is no such group", name);
        return STATUS_INVALID;
    }
    return STATUS_OK;
}

/* Looks up a group's id by name, and returns false if there is no such group. Uses getgrnam_r(),
 * because all threads of a process share the result of getgrnam(). */
static bool find_group(const char *name, int64_t *out_gid)
{
    struct group group;
    struct group *found = nullptr;
    char *text = nullptr;
    int error = ERANGE;
    for (size_t len = GROUP_LEN; error == ERANGE; len *= 2) {
        free(text);
        text = xmalloc(len);
        error = getgrnam_r(name, &group, text, len, &found);
    }
    if (found != nullptr) {
        *out_gid = (int64_t)group.gr_gid;
    }
    free(text);
    return found != nullptr;
}

/* Parses the option at argv[*at], which is `--name value`, `--name=value` or `--switch`, and
 * advances *at past it. */
static enum status cut(int argc, char **argv, int *at, struct option *out_option,
                       struct config_error *out_error)
{
    const char *word = strcmp(argv[*at], "-h") == 0 ? "--help" : argv[*at];
    if (strncmp(word, "--", 2) != 0 || word[2] == '\0') {
        return refuse_flag(out_error, word,
                           "unexpected argument; options begin with two hyphens (see --help)");
    }
    size_t len = strcspn(word + 2, "=");
    if (len == 0 || len > NAME_LEN_MAX) {
        return refuse_flag(out_error, word, "unknown option");
    }
    *out_option = (struct option){0};
    memcpy(out_option->name, word + 2, len);
    (*at)++;
    bool bare = strcmp(out_option->name, "check-config") == 0 || strcmp(word, "--help") == 0 ||
                strcmp(out_option->name, "version") == 0 ||
                node_config_option_is_switch(out_option->name);
    if (bare) {
        return word[2 + len] == '=' ? refuse_flag(out_error, word, "takes no value") : STATUS_OK;
    }
    if (word[2 + len] == '=') {
        out_option->value = word + 2 + len + 1;
    } else if (*at < argc && strncmp(argv[*at], "--", 2) != 0) {
        out_option->value = argv[(*at)++];
    }
    return STATUS_OK;
}

static enum status take_modes(const struct option *option, enum options_mode *mode,
                              const char **file, struct config_error *out_error)
{
    if (strcmp(option->name, "help") == 0) {
        if (option->value == nullptr) {
            *mode = OPTIONS_MODE_HELP;
        } else if (strcmp(option->value, "man") == 0) {
            *mode = OPTIONS_MODE_MANUAL;
        } else if (strcmp(option->value, "config") == 0) {
            *mode = OPTIONS_MODE_SAMPLE;
        } else {
            return refuse_flag(out_error, "--help", "takes no value, or =config or =man");
        }
    } else if (strcmp(option->name, "version") == 0 &&
               (*mode == OPTIONS_MODE_RUN || *mode == OPTIONS_MODE_CHECK)) {
        *mode = OPTIONS_MODE_VERSION;
    } else if (strcmp(option->name, "check-config") == 0 && *mode == OPTIONS_MODE_RUN) {
        *mode = OPTIONS_MODE_CHECK;
    } else if (strcmp(option->name, "config") == 0) {
        if (option->value == nullptr || option->value[0] == '\0') {
            return refuse_flag(out_error, "--config", "needs a value");
        }
        *file = option->value;
    }
    return STATUS_OK;
}

static bool is_mode(const char *name)
{
    return strcmp(name, "help") == 0 || strcmp(name, "version") == 0 ||
           strcmp(name, "check-config") == 0 || strcmp(name, "config") == 0;
}

static enum status read_file(const char *path, struct config *config,
                             struct config_error *out_error)
{
    struct buf text;
    buf_init(&text, CONFIG_TEXT_LEN_MAX + 1);
    enum status st = read_text(path, &text, out_error);
    if (st == STATUS_OK) {
        st = node_config_text(config, path, buf_slice(&text), out_error);
    }
    buf_deinit(&text);
    return st;
}

/* Reads the configuration file into `out`. O_NONBLOCK keeps open() from hanging on a pipe without a
 * writer. It reads one byte more than the limit, so that the parser also rejects a file that grew
 * after fstat(). */
static enum status read_text(const char *path, struct buf *out, struct config_error *out_error)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY);
    if (fd < 0) {
        return refuse_flag(out_error, path, strerror(errno));
    }
    struct stat about;
    enum status st = STATUS_OK;
    if (fstat(fd, &about) != 0) {
        st = refuse_flag(out_error, path, strerror(errno));
    } else if (S_ISDIR(about.st_mode)) {
        st = refuse_flag(out_error, path, "is a directory");
    } else if (!S_ISREG(about.st_mode)) {
        st = refuse_flag(out_error, path, "is not a regular file");
    } else if (about.st_size > (off_t)CONFIG_TEXT_LEN_MAX) {
        st = refuse_flag(out_error, path, "too long for a configuration file");
    }
    while (st == STATUS_OK && out->len <= CONFIG_TEXT_LEN_MAX) {
        uint8_t chunk[4096];
        ssize_t len = read(fd, chunk, sizeof chunk);
        if (len == 0) {
            break;
        }
        if (len < 0 && errno != EINTR) {
            st = refuse_flag(out_error, path, strerror(errno));
        } else if (len > 0) {
            size_t room = CONFIG_TEXT_LEN_MAX + 1 - out->len;
            buf_append(out, chunk, (size_t)len < room ? (size_t)len : room);
        }
    }
    (void)close(fd);
    return st;
}

/* Checks that the join token, if there is one, is well-formed. Only the cluster can tell whether it
 * is still valid. */
static enum status check_token(const struct config *config, struct config_error *out_error)
{
    struct join_token token;
    struct certificate_why why;
    if (config->join_token[0] == '\0') {
        return STATUS_OK;
    }
    if (join_token_read(slice_text(config->join_token), &token, &why) != STATUS_OK) {
        return refuse_flag(out_error, "join", why.text);
    }
    explicit_bzero(&token, sizeof token);
    return STATUS_OK;
}

/* Formats the error "what: why" and returns STATUS_INVALID. Bytes of `what` that are not printable
 * ASCII become `?`. */
static enum status refuse_flag(struct config_error *out_error, const char *what, const char *why)
{
    char shown[256];
    size_t len = strnlen(what, sizeof shown - 1);
    for (size_t i = 0; i < len; i++) {
        shown[i] = what[i] >= 0x20 && what[i] < 0x7f ? what[i] : '?';
    }
    shown[len] = '\0';
    (void)snprintf(out_error->text, sizeof out_error->text, "%s: %s", shown, why);
    return STATUS_INVALID;
}
