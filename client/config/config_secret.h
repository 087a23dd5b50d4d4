/* Normalizes tokens, secrets and passwords as editors save them and people paste them. `tenured`
 * and `tenure cluster dev` share this, so that both find the same password in a file. Pure. */
#ifndef CLIENT_CONFIG_CONFIG_SECRET_H_
#define CLIENT_CONFIG_CONFIG_SECRET_H_

#include "fsm/base/buf.h"
#include "fsm/base/slice.h"

/* Returns `text` without the white space around it, including no-break and zero-width spaces. The
 * bootstrap secret is trimmed this way before a key is derived from it (formation.c). So the set of
 * spaces must never change, or nodes of different versions could derive different keys. */
struct slice config_text_trim(struct slice text);

/* Trims `text` and removes one pair of quotes around it, such as `docker run --env-file` leaves on
 * a value. The quotes may be single, double, backticks or typographic. */
struct slice config_text_unquote(struct slice text);

/* A secret read from a file: a join token, bootstrap secret or password. The struct's slices point
 * into its buffer `text`, which holds the decoded file. */
struct config_secret {
    struct slice value;  /* the secret without surrounding quotes and white space */
    struct slice quoted; /* the trimmed secret with its quotes, if it has any */
    struct buf text;
};

/* Decodes the contents of a file that holds a secret. Accepts every encoding that
 * config_file_decode() accepts. */
void config_secret_init(struct config_secret *secret, struct slice file);

/* Overwrites the secret with zeros and frees it. */
void config_secret_deinit(struct config_secret *secret);

#endif
