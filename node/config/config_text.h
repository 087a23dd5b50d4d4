/* Configuration and token text as editors save it and people paste it. Pure. */
#ifndef NODE_CONFIG_CONFIG_TEXT_H_
#define NODE_CONFIG_CONFIG_TEXT_H_

#include "fsm/base/buf.h"
#include "fsm/base/slice.h"

/* Appends the contents of a text file as UTF-8 with LF line ends, at most twice as many bytes. The
 * file is UTF-8 or UTF-16, with or without a byte order mark, and its lines end in LF, CR LF or CR.
 * A broken UTF-16 sequence becomes a NUL, which no reader accepts. */
void config_text_decode(struct slice file, struct buf *out);

/* Without the white space around it, including no-break and zero-width spaces. A key is derived
 * from the result (formation.c), so the set of spaces must never change. */
struct slice config_text_trim(struct slice text);

/* The trimmed text without the quotes around it, which `docker run --env-file` leaves on a value.
 * The quotes are a pair: single, double, backticks, or typographic ones. */
struct slice config_text_unquote(struct slice text);

/* A join token, bootstrap secret or password. Both slices borrow from `text`. */
struct config_secret {
    struct slice value;  /* without the quotes and the white space around it */
    struct slice quoted; /* with its quotes, if it has any */
    struct buf text;
};

/* Decodes the contents of a file that holds a secret, in any form of config_text_decode(). */
void config_secret_init(struct config_secret *secret, struct slice file);

/* Wipes the text. */
void config_secret_deinit(struct config_secret *secret);

/* True if the text contains a join token, or enough of one to reach its secret. */
bool config_text_has_token(struct slice text);

/* Replaces in a message every word that could be a join token or a piece of one. */
void config_text_redact(char *message);

#endif
