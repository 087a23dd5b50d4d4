/* Both sides of a comparison are padded to the same length, so that timing does not reveal the
 * password's length. */
#include "node/config/password.h"

#include <errno.h>
#include <fcntl.h>
#include <sodium.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client/config/config_secret.h"
#include "fsm/base/utf8.h"

#define TOO_LONG "the password is longer than 512 bytes"

static const char *read_password_file(const char *path, uint8_t out_bytes[PASSWORD_FILE_LEN_MAX],
                                      size_t *out_len);

enum status password_read(const char *path, struct password *out_password,
                          char out_why[PASSWORD_WHY_LEN])
{
    uint8_t bytes[PASSWORD_FILE_LEN_MAX];
    size_t len = 0;
    const char *why = read_password_file(path, bytes, &len);
    if (why == nullptr) {
        why = password_parse(slice_from(bytes, len), out_password);
    }
    explicit_bzero(bytes, sizeof bytes);
    if (why != nullptr) {
        (void)snprintf(out_why, PASSWORD_WHY_LEN, "password file %.200s: %s", path, why);
        return STATUS_INVALID;
    }
    return STATUS_OK;
}

const char *password_parse(struct slice file, struct password *out_password)
{
    struct config_secret secret;
    config_secret_init(&secret, file);
    struct slice line = secret.quoted;
    /* A length of 0 would turn the password off. */
    struct slice value = secret.value.len > 0 ? secret.value : line;
    const char *why = nullptr;
    if (line.len == 0) {
        why = "the file is empty";
    } else if (line.len > PASSWORD_LEN_MAX) {
        why = TOO_LONG;
    } else if (utf8_check(line) != UTF8_OK) {
        why = "the password must be one line of UTF-8 text";
    } else {
        *out_password = (struct password){.len = value.len, .quoted_len = line.len};
        memcpy(out_password->bytes, value.base, value.len);
        memcpy(out_password->quoted, line.base, line.len);
    }
    config_secret_deinit(&secret);
    return why;
}

bool password_matches(const struct password *password, struct slice given)
{
    if (given.len == 0 || given.len > PASSWORD_LEN_MAX) {
        return false;
    }
    uint8_t padded[PASSWORD_LEN_MAX] = {0};
    memcpy(padded, given.base, given.len);
    bool is_plain = sodium_memcmp(padded, password->bytes, sizeof padded) == 0;
    bool is_quoted = sodium_memcmp(padded, password->quoted, sizeof padded) == 0;
    explicit_bzero(padded, sizeof padded);
    bool matches = (is_plain && given.len == password->len) ||
                   (is_quoted && given.len == password->quoted_len);
    return matches;
}

/* Reads the password file into `out_bytes`. Returns NULL, or an error message. O_NONBLOCK keeps a
 * pipe without a writer from hanging the node's start. */
static const char *read_password_file(const char *path, uint8_t out_bytes[PASSWORD_FILE_LEN_MAX],
                                      size_t *out_len)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY);
    if (fd < 0) {
        return strerror(errno);
    }
    struct stat about;
    const char *why = "not a regular file";
    if (fstat(fd, &about) == 0 && S_ISREG(about.st_mode)) {
        ssize_t len = read(fd, out_bytes, PASSWORD_FILE_LEN_MAX);
        why = len < 0 ? strerror(errno) : len == PASSWORD_FILE_LEN_MAX ? TOO_LONG : nullptr;
        *out_len = len < 0 ? 0 : (size_t)len;
    }
    (void)close(fd);
    return why;
}
