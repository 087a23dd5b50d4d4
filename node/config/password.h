/* A password that clients of a port must know, read from a file. */
#ifndef NODE_CONFIG_PASSWORD_H_
#define NODE_CONFIG_PASSWORD_H_

#include "fsm/base/slice.h"
#include "fsm/base/status.h"

#define PASSWORD_LEN_MAX 512u
#define PASSWORD_WHY_LEN 512u
/* Room for the longest password in UTF-16, plus white space. */
#define PASSWORD_FILE_LEN_MAX 4096u

/* A port's password. A zeroed struct means that none is set, and matches no input. */
struct password {
    size_t len;
    size_t quoted_len;
    uint8_t bytes[PASSWORD_LEN_MAX]; /* the password without quotes, padded with zeros */

    /* The password as written in the file, including any quotes around it, padded with zeros. */
    uint8_t quoted[PASSWORD_LEN_MAX];
};

/* Reads the password from a one-line text file in any encoding of config_file.h, and trims the
 * white space around it. May block. On failure returns STATUS_INVALID, with a message that names
 * the file but reveals nothing of its contents. */
[[nodiscard]] enum status password_read(const char *path, struct password *out_password,
                                        char out_why[PASSWORD_WHY_LEN]);

/* Extracts the password from a file's contents. Returns NULL, or an error message and leaves
 * `out_password` unchanged. */
const char *password_parse(struct slice file, struct password *out_password);

/* Returns true if `given` is the password. Quotes around it in the file may or may not be meant as
 * part of it, so both forms match. The running time reveals nothing about the password, not even
 * its length. */
bool password_matches(const struct password *password, struct slice given);

#endif
