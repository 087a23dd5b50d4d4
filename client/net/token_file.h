/* Parses a token file, which has a token and then perhaps the cluster's root certificate in PEM
 * (docs/protocol.md, 2.5). It does no I/O. */
#ifndef CLIENT_NET_TOKEN_FILE_H_
#define CLIENT_NET_TOKEN_FILE_H_

#include "fsm/base/buf.h"

/* A token is this prefix and 64 hexadecimal digits. */
#define TOKEN_FILE_PREFIX    "tenure_"
#define TOKEN_FILE_TOKEN_LEN (sizeof TOKEN_FILE_PREFIX - 1 + 64u)

/* The parts of a token file. They point into its text. */
struct token_file {
    struct slice token;
    struct slice root; /* absent if the file has no certificate */
};

/* Returns false if `text` does not begin with a token. A byte order mark, blank lines and any line
 * ending are fine. UTF-16, which PowerShell writes for `>`, is converted in place. */
[[nodiscard]] bool token_file_parse(struct buf *text, struct token_file *out_file);

/* Returns true if a token stands anywhere in `text`, which therefore must not be printed. */
bool token_is_within(const char *text);

#endif
