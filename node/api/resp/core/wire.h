/* RESP, the protocol of Redis, as a server sees it: bytes -> commands, replies -> bytes. Pure.
 *
 * A command is an array of bulk strings, or an inline command: a line of words, as people and
 * health checks type it. More input can change a verdict only if it was RESP_VERDICT_MORE. */
#ifndef NODE_API_RESP_CORE_WIRE_H_
#define NODE_API_RESP_CORE_WIRE_H_

#include "fsm/base/buf.h"

/* The Redis version that the port reports, by which clients choose their commands. It is the first
 * with CLIENT SETINFO. Scripts also get it as a number, with a byte for each part. */
#define RESP_REDIS_VERSION     "7.2.0"
#define RESP_REDIS_VERSION_NUM 0x070200

#define RESP_COMMAND_LEN_MAX 65536u
#define RESP_LINE_LEN_MAX    4096u /* limit on the length of an inline command */
#define RESP_ARGS_MAX        16u   /* arguments stored per command, including its name */

/* Up to this many arguments are parsed, so that a command with too many can be refused without
 * closing the connection. */
#define RESP_ARGS_READ_MAX 1024u

struct resp_command {
    /* The command's name and arguments. The slices point into the parsed input. */
    struct slice args[RESP_ARGS_MAX];

    /* Number of arguments, which may exceed RESP_ARGS_MAX; 0 for an empty command, which gets no
     * reply. */
    uint32_t count;

    const uint8_t *base; /* where the command begins in the input */
    size_t len;          /* bytes of input that the command occupies */
    const char *why;     /* with RESP_VERDICT_MALFORMED: a static string with the reason */
};

enum resp_verdict {
    RESP_VERDICT_WHOLE,
    RESP_VERDICT_MORE,
    RESP_VERDICT_MALFORMED,

    /* The input looks like HTTP. A web page may have made a browser send it, so nothing that
     * follows may be executed. */
    RESP_VERDICT_HTTP,
};

/* Parses the first Redis command in `bytes`. If the result is RESP_VERDICT_WHOLE, all of the
 * command has arrived and *out_command describes it. */
enum resp_verdict resp_parse(struct slice bytes, struct resp_command *out_command);

/* Returns the argument after `arg`, also beyond RESP_ARGS_MAX. `arg` must belong to a whole command
 * that is not inline, and must not be its last. */
struct slice resp_arg_after(struct slice arg);

/* Returns true if `bytes` are exactly `count` well-formed replies in this version of RESP. */
bool resp_are_replies(struct slice bytes, uint32_t count, bool resp3);

/* Returns true if `arg` equals `word`, ignoring case. `word` must be in lower case. */
bool resp_is(struct slice arg, const char *word);

/* Parses a decimal number with no sign and no leading zero, below 10^18. Returns false if `arg` is
 * anything else. */
[[nodiscard]] bool resp_number(struct slice arg, uint64_t *out_number);

/* The output buffer of one connection, and the version of RESP in which replies are encoded. */
struct resp_writer {
    struct buf bytes;
    bool resp3;
};

void resp_put_status(struct resp_writer *writer, const char *text);
void resp_put_integer(struct resp_writer *writer, int64_t number);
void resp_put_nil(struct resp_writer *writer);
void resp_put_bulk(struct resp_writer *writer, struct slice bytes);

/* Appends `number` in decimal digits, as a bulk string rather than as a RESP integer. */
void resp_put_decimal(struct resp_writer *writer, uint64_t number);

/* Appends a reply of human-readable text: a verbatim string in RESP3, a bulk string in RESP2. */
void resp_put_text(struct resp_writer *writer, const char *text);

void resp_put_nil_array(struct resp_writer *writer);
void resp_put_array(struct resp_writer *writer, uint32_t count);
void resp_put_map(struct resp_writer *writer, uint32_t pair_count);

/* Begins a message for a subscriber, with `count` elements: a push in RESP3, an array in RESP2. */
void resp_put_push(struct resp_writer *writer, uint32_t count);

/* Appends an error reply. The formatted string must begin with the error code, such as INVALID.
 * Bytes that are not printable ASCII become `?`. */
[[gnu::format(printf, 2, 3)]] void resp_put_error(struct resp_writer *writer, const char *format,
                                                  ...);

#endif
