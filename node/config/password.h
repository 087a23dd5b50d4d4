/* A password that clients of a port must know, read from a file. */
#ifndef NODE_CONFIG_PASSWORD_H_
#define NODE_CONFIG_PASSWORD_H_

#include "fsm/base/check.h"
#include "fsm/base/slice.h"
#include "fsm/base/status.h"

#define PASSWORD_LEN_MAX 512u
#define PASSWORD_WHY_LEN 512u

/* Zeroed: there is none, and nothing matches. */
struct password {
    size_t len;
    size_t quoted_len;
    uint8_t bytes[PASSWORD_LEN_MAX];  /* padded with zeros, like the next */
    uint8_t quoted[PASSWORD_LEN_MAX]; /* with the quotes that the file has around it, if any */
};

/* The one line of a text file in any form of config_text.h, without the white space around it.
 * Blocks. INVALID, with a sentence that names the file and shows nothing of its contents. */
NODISCARD enum status password_read(const char *path, struct password *out_password,
                                    char out_why[PASSWORD_WHY_LEN]);

/* Quotes in the file may be part of the password or not, so a client may send either form. The time
 * that this takes tells nothing about the password, not even its length. */
bool password_matches(const struct password *password, struct slice given);

#endif
