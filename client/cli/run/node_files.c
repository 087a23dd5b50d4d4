/* This file only looks for paths. It is left to tenured to refuse bad options and bad syntax. */
#include "client/cli/run/node_files.h"

#include <fcntl.h>
#include <libconfig.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client/config/config_file.h"

#define FIRST_FD (STDERR_FILENO + 1)
/* More than tenured accepts as a secret or a token, and less than a pipe holds. */
#define CONTENTS_LEN_MAX 32768u

/* The options of tenured that name a file to read. */
static const struct file_option {
    const char *name;
    bool takes_pipe;
} file_options[] = {
    {"config", false},
    {"data", false},
    {"join-file", true},
    {"bootstrap-secret-file", true},
    {"http-password-file", false},
    {"redis-password-file", false},
    {"api-tls-cert", false},
    {"api-tls-key", false},
    {"http-tls-cert", false},
    {"http-tls-key", false},
    {"redis-tls-cert", false},
    {"redis-tls-key", false},
};
#define FILE_OPTION_COUNT (sizeof file_options / sizeof file_options[0])
static_assert(FILE_OPTION_COUNT <= NODE_FILES_MAX, "each option may need a file");

struct node_file {
    int fd; /* the copy of an inherited descriptor, or -1 if the node gets `contents` in a pipe */
    char contents[CONTENTS_LEN_MAX];
    size_t len;
    char option[PATH_MAX]; /* --NAME=/dev/fd/N */
};

struct node_files {
    bool seen[FILE_OPTION_COUNT]; /* element i is true once file_options[i] has had a value */
    struct node_file each[FILE_OPTION_COUNT];
    int count;
    size_t option_count;
    const char *options[];
};

/* Returns the option with this name, in the spelling of the command line or the file, or NULL. */
static const struct file_option *find_option(const char *name, size_t len)
{
    for (size_t i = 0; i < FILE_OPTION_COUNT; i++) {
        const char *known = file_options[i].name;
        size_t at = 0;
        while (at < len && known[at] == (name[at] == '_' ? '-' : name[at])) {
            at++;
        }
        if (at == len && known[at] == '\0') {
            return &file_options[i];
        }
    }
    return nullptr;
}

/* Returns the descriptor that the path leads through, or -1. Sets *out_rest to what follows it. */
static int descriptor_in(const char *path, char **out_rest)
{
    static const char *const directories[] = {"/dev/fd/", "/proc/self/fd/"};
    path = strcmp(path, "/dev/stdin") == 0 ? "/dev/fd/0" : path;
    for (size_t i = 0; i < sizeof directories / sizeof directories[0]; i++) {
        size_t len = strlen(directories[i]);
        if (strncmp(path, directories[i], len) == 0) {
            long fd = strtol(path + len, out_rest, 10);
            bool is_number = *out_rest > path + len && (**out_rest == '\0' || **out_rest == '/');
            return is_number && fd >= 0 && fd <= INT_MAX ? (int)fd : -1;
        }
    }
    return -1;
}

/* Reads at most `capacity` bytes of the file. Returns false if it cannot be opened. */
static bool read_file(const char *path, char *out_text, size_t capacity, size_t *out_len)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOCTTY);
    if (fd < 0) {
        return false;
    }
    *out_len = 0;
    for (ssize_t len; (len = read(fd, out_text + *out_len, capacity - *out_len)) > 0;) {
        *out_len += (size_t)len;
    }
    (void)close(fd);
    return true;
}

/* If the node cannot open `path` at each start, keeps the file, adds the option that names it for
 * the node, and returns true. Only an option's first value counts. */
static bool add_file(struct node_files *files, const struct file_option *option, const char *path)
{
    bool *seen = &files->seen[option - file_options];
    bool is_first = !*seen;
    *seen = true;
    struct stat about;
    if (!is_first || stat(path, &about) != 0) {
        return false;
    }
    struct node_file *file = &files->each[files->count];
    char *rest = nullptr;
    file->fd = -1;
    if (option->takes_pipe && (S_ISFIFO(about.st_mode) || S_ISCHR(about.st_mode))) {
        if (!read_file(path, file->contents, sizeof file->contents, &file->len)) {
            return false;
        }
    } else {
        file->fd = fcntl(descriptor_in(path, &rest), F_DUPFD_CLOEXEC, FIRST_FD);
        if (file->fd < 0) {
            return false;
        }
    }
    (void)snprintf(file->option, sizeof file->option, "--%s=/dev/fd/%d%s", option->name,
                   FIRST_FD + files->count++, rest == nullptr ? "" : rest);
    files->options[files->option_count++] = file->option;
    return true;
}

/* Adds the files that the settings of a configuration file name. */
static void add_files_of_settings(struct node_files *files, struct slice file)
{
    struct buf text;
    const char *prepared = config_file_prepare(file, &text, &(struct config_scan){0});
    config_t parsed;
    config_init(&parsed);
    if (prepared != nullptr && config_read_string(&parsed, prepared) == CONFIG_TRUE) {
        const config_setting_t *root = config_root_setting(&parsed);
        for (int i = 0; i < config_setting_length(root); i++) {
            const config_setting_t *setting = config_setting_get_elem(root, (unsigned)i);
            const char *name = config_setting_name(setting);
            const struct file_option *option = find_option(name, strlen(name));
            const char *path = config_setting_get_string(setting);
            if (option != nullptr && path != nullptr) {
                (void)add_file(files, option, path);
            }
        }
    }
    config_destroy(&parsed);
    buf_deinit(&text);
}

/* Returns false if out of memory. */
static bool add_files_of_config(struct node_files *files, const char *path)
{
    char *text = malloc(CONFIG_TEXT_LEN_MAX);
    if (text == nullptr) {
        return false;
    }
    struct stat about;
    size_t len = 0;
    if (stat(path, &about) == 0 && S_ISREG(about.st_mode) &&
        read_file(path, text, CONFIG_TEXT_LEN_MAX, &len)) {
        add_files_of_settings(files, slice_from(text, len));
    }
    free(text);
    return true;
}

struct node_files *node_files_create(const char *const *options, size_t count)
{
    struct node_files *files =
        calloc(1, sizeof *files + (count + NODE_FILES_MAX + 1) * sizeof *files->options);
    if (files == nullptr) {
        return nullptr;
    }
    const char *config = nullptr;
    for (size_t i = 0; i < count; i++) {
        const char *word = options[i];
        size_t len = strcspn(word, "=");
        const struct file_option *option =
            strncmp(word, "--", 2) == 0 ? find_option(word + 2, len - 2) : nullptr;
        bool is_joined = word[len] == '=';
        const char *path = is_joined ? word + len + 1 : i + 1 < count ? options[i + 1] : nullptr;
        config = option == &file_options[0] ? path : config;
        if (option != nullptr && path != nullptr && add_file(files, option, path)) {
            i += is_joined ? 0 : 1;
        } else {
            files->options[files->option_count++] = word;
        }
    }
    if (config != nullptr && !add_files_of_config(files, config)) {
        node_files_destroy(files);
        return nullptr;
    }
    return files;
}

void node_files_destroy(struct node_files *files)
{
    for (int i = 0; i < files->count; i++) {
        if (files->each[i].fd >= 0) {
            (void)close(files->each[i].fd);
        }
        explicit_bzero(files->each[i].contents, files->each[i].len);
    }
    free(files);
}

const char *const *node_files_options(const struct node_files *files)
{
    return files->options;
}

/* Returns the read end of a new pipe that has the file's contents and no writer, or -1. */
static int fill_pipe(const struct node_file *file)
{
    int ends[2];
    if (pipe2(ends, O_NONBLOCK) != 0) {
        return -1;
    }
    (void)!write(ends[1], file->contents, file->len);
    (void)close(ends[1]);
    return ends[0];
}

bool node_files_inherit(const struct node_files *files)
{
    /* A file may now have the number that another one will get, so all move out of the way first.
     */
    int end_fd = FIRST_FD + files->count;
    int moved[FILE_OPTION_COUNT];
    for (int i = 0; i < files->count; i++) {
        const struct node_file *file = &files->each[i];
        moved[i] = fcntl(file->fd >= 0 ? file->fd : fill_pipe(file), F_DUPFD, end_fd);
    }
    for (int i = 0; i < files->count; i++) {
        if (dup2(moved[i], FIRST_FD + i) < 0) {
            return false;
        }
    }
    closefrom(end_fd);
    return true;
}
