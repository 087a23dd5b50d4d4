/* RESP, the protocol of Redis, as a server sees it: bytes -> commands, replies -> bytes. Pure.
 *
 * A command is an array of bulk strings, or a line of words as people and health checks type it.
 * The verdict on some bytes never changes when more follow, except from MORE. */
#ifndef NODE_API_RESP_WIRE_H_
#define NODE_API_RESP_WIRE_H_

#include "fsm/base/buf.h"

#define RESP_COMMAND_LEN_MAX 65536u
#define RESP_LINE_LEN_MAX    4096u /* of a command that is a line of words */
#define RESP_ARGS_MAX        16u   /* that are kept, the command's name included */
#define RESP_ARGS_READ_MAX   1024u /* that are read past, so that the command can be refused */

struct resp_command {
    struct slice args[RESP_ARGS_MAX]; /* borrowed from the bytes */
    uint32_t count;                   /* may exceed RESP_ARGS_MAX; 0: nothing to answer */
    size_t len;                       /* on the wire */
    const char *why;                  /* MALFORMED: static */
};

enum resp_verdict {
    RESP_VERDICT_WHOLE,
    RESP_VERDICT_MORE,
    RESP_VERDICT_MALFORMED,
    RESP_VERDICT_HTTP, /* a browser may have been made to send it: run nothing that follows */
};

/* The first command of `bytes`. */
enum resp_verdict resp_parse(struct slice bytes, struct resp_command *out_command);

/* True if `arg` is `word`, which is in lower case, in any case. */
bool resp_is(struct slice arg, const char *word);

/* A decimal number as Redis reads one: no sign, no leading zero, below 10^18. */
NODISCARD bool resp_number(struct slice arg, uint64_t *out_number);

/* Replies of one connection, in the version of the protocol that it has chosen. */
struct resp_writer {
    struct buf bytes;
    bool resp3;
};

void resp_put_status(struct resp_writer *writer, const char *text);
void resp_put_integer(struct resp_writer *writer, int64_t number);
void resp_put_nil(struct resp_writer *writer);
void resp_put_bulk(struct resp_writer *writer, struct slice bytes);
void resp_put_decimal(struct resp_writer *writer, uint64_t number); /* as a bulk string */
void resp_put_text(struct resp_writer *writer, const char *text);   /* verbatim in RESP3 */
void resp_put_array(struct resp_writer *writer, uint32_t count);
void resp_put_map(struct resp_writer *writer, uint32_t pair_count);

/* The text begins with the error's code. What is not printable ASCII becomes `?`. */
__attribute__((format(printf, 2, 3))) void resp_put_error(struct resp_writer *writer,
                                                          const char *format, ...);

#endif
