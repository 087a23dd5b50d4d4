/* Both sides of a comparison are padded to one length, which hides that of the password. */
#include "node/config/password.h"

#include <errno.h>
#include <fcntl.h>
#include <sodium.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fsm/base/utf8.h"
#include "node/config/config_text.h"

#define FILE_LEN_MAX 4096u /* the longest password as UTF-16, and white space */
#define TOO_LONG     "the password is longer than 512 bytes"

static const char *read_password_file(const char *path, uint8_t out_bytes[FILE_LEN_MAX],
                                      size_t *out_len);
static const char *parse_password(struct slice file, struct password *out_password);

enum status password_read(const char *path, struct password *out_password,
                          char out_why[PASSWORD_WHY_LEN])
{
    uint8_t bytes[FILE_LEN_MAX];
    size_t len = 0;
    const char *why = read_password_file(path, bytes, &len);
    if (why == NULL) {
        why = parse_password(slice_from(bytes, len), out_password);
    }
    explicit_bzero(bytes, sizeof bytes);
    if (why != NULL) {
        (void)snprintf(out_why, PASSWORD_WHY_LEN, "password file %.200s: %s", path, why);
        return STATUS_INVALID;
    }
    return STATUS_OK;
}

bool password_matches(const struct password *password, struct slice given)
{
    if (given.len == 0 || given.len > PASSWORD_LEN_MAX) {
        return false;
    }
    struct password padded = {.len = given.len};
    memcpy(padded.bytes, given.base, given.len);
    bool matches = sodium_memcmp(&padded, password, sizeof padded) == 0;
    explicit_bzero(&padded, sizeof padded);
    return matches;
}

/* NULL, or why not. O_NONBLOCK: a pipe without a writer must not hang the start. */
static const char *read_password_file(const char *path, uint8_t out_bytes[FILE_LEN_MAX],
                                      size_t *out_len)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY);
    if (fd < 0) {
        return strerror(errno);
    }
    struct stat about;
    const char *why = "not a regular file";
    if (fstat(fd, &about) == 0 && S_ISREG(about.st_mode)) {
        ssize_t len = read(fd, out_bytes, FILE_LEN_MAX);
        why = len < 0 ? strerror(errno) : len == FILE_LEN_MAX ? TOO_LONG : NULL;
        *out_len = len < 0 ? 0 : (size_t)len;
    }
    (void)close(fd);
    return why;
}

/* NULL, or why not. */
static const char *parse_password(struct slice file, struct password *out_password)
{
    struct buf text;
    buf_init(&text, 2 * FILE_LEN_MAX);
    CHECK(buf_reserve(&text, text.len_max) != NULL); /* growing would leave copies behind */
    config_text_decode(file, &text);
    struct slice line = config_text_trim(buf_slice(&text));
    const char *why = NULL;
    if (line.len == 0) {
        why = "the file is empty";
    } else if (line.len > PASSWORD_LEN_MAX) {
        why = TOO_LONG;
    } else if (utf8_check(line) != UTF8_OK) {
        why = "the password must be one line of UTF-8 text";
    } else {
        *out_password = (struct password){.len = line.len};
        memcpy(out_password->bytes, line.base, line.len);
    }
    explicit_bzero(text.base, text.len);
    buf_deinit(&text);
    return why;
}
