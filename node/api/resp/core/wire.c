/* The parser keeps no state: an incomplete command is read again from its start. That is cheap,
 * since it jumps over the bytes of an argument and there are at most RESP_ARGS_READ_MAX. */
#include "node/api/resp/core/wire.h"

#include <stdarg.h>
#include <stdio.h>

#include "fsm/base/digits.h"

#define DIGITS_MAX    18u
#define ERROR_LEN_MAX 512u

struct parse_cursor {
    struct slice bytes;
    size_t at;
};

static enum resp_verdict parse_array(struct slice bytes, struct resp_command *command);
static enum resp_verdict parse_line(struct slice bytes, struct resp_command *command);
static enum resp_verdict parse_head(struct parse_cursor *cursor, uint8_t type, size_t *out_number);
static enum resp_verdict parse_byte(struct parse_cursor *cursor, uint8_t wanted);
static enum resp_verdict parse_line_end(struct parse_cursor *cursor);
static bool skip_reply_head(struct parse_cursor *cursor, bool resp3, size_t *out_item_count);
static void add_arg(struct resp_command *command, struct slice arg);
static enum resp_verdict refuse_bytes(struct resp_command *command, const char *why);
static void put_head(struct resp_writer *writer, const char *type, uint64_t number);

enum resp_verdict resp_parse(struct slice bytes, struct resp_command *out_command)
{
    out_command->count = 0;
    out_command->base = bytes.base;
    if (bytes.len == 0) {
        return RESP_VERDICT_MORE;
    }
    if (bytes.base[0] != '*') {
        return parse_line(bytes, out_command);
    }
    bool is_long = bytes.len >= RESP_COMMAND_LEN_MAX;
    bytes.len = is_long ? RESP_COMMAND_LEN_MAX : bytes.len;
    out_command->why = "expected an array of bulk strings";
    enum resp_verdict verdict = parse_array(bytes, out_command);
    return verdict == RESP_VERDICT_MORE && is_long
               ? refuse_bytes(out_command, "a command must be at most 64 KiB")
               : verdict;
}

struct slice resp_arg_after(struct slice arg)
{
    struct parse_cursor cursor = {.bytes = slice_from(arg.base + arg.len + 2, DIGITS_MAX + 3)};
    size_t len = 0;
    CHECK(parse_head(&cursor, '$', &len) == RESP_VERDICT_WHOLE);
    return slice_from(cursor.bytes.base + cursor.at, len);
}

bool resp_are_replies(struct slice bytes, uint32_t count, bool resp3)
{
    struct parse_cursor cursor = {.bytes = bytes};
    for (size_t due = count; due > 0; due--) {
        size_t item_count = 0;
        if (!skip_reply_head(&cursor, resp3, &item_count)) {
            return false;
        }
        due += item_count;
    }
    return cursor.at == bytes.len;
}

bool resp_is(struct slice arg, const char *word)
{
    size_t at = 0;
    for (; at < arg.len && word[at] != '\0'; at++) {
        uint8_t byte = arg.base[at];
        if ((byte >= 'A' && byte <= 'Z' ? byte - 'A' + 'a' : byte) != word[at]) {
            return false;
        }
    }
    return at == arg.len && word[at] == '\0';
}

bool resp_number(struct slice arg, uint64_t *out_number)
{
    return arg.len <= DIGITS_MAX && decimal_parse_strict(arg, out_number);
}

void resp_put_status(struct resp_writer *writer, const char *text)
{
    buf_append_u8(&writer->bytes, '+');
    buf_append(&writer->bytes, text, strlen(text));
    buf_append(&writer->bytes, "\r\n", 2);
}

void resp_put_integer(struct resp_writer *writer, int64_t number)
{
    put_head(writer, number < 0 ? ":-" : ":", number < 0 ? -(uint64_t)number : (uint64_t)number);
}

void resp_put_nil(struct resp_writer *writer)
{
    const char *nil = writer->resp3 ? "_\r\n" : "$-1\r\n";
    buf_append(&writer->bytes, nil, strlen(nil));
}

void resp_put_bulk(struct resp_writer *writer, struct slice bytes)
{
    put_head(writer, "$", bytes.len);
    buf_append(&writer->bytes, bytes.base, bytes.len);
    buf_append(&writer->bytes, "\r\n", 2);
}

void resp_put_decimal(struct resp_writer *writer, uint64_t number)
{
    uint64_t len = 1;
    for (uint64_t rest = number; rest >= 10; rest /= 10) {
        len++;
    }
    put_head(writer, "$", len);
    put_head(writer, "", number);
}

void resp_put_text(struct resp_writer *writer, const char *text)
{
    const char *format = writer->resp3 ? "txt:" : "";
    put_head(writer, writer->resp3 ? "=" : "$", strlen(format) + strlen(text));
    buf_append(&writer->bytes, format, strlen(format));
    buf_append(&writer->bytes, text, strlen(text));
    buf_append(&writer->bytes, "\r\n", 2);
}

void resp_put_nil_array(struct resp_writer *writer)
{
    const char *nil = writer->resp3 ? "_\r\n" : "*-1\r\n";
    buf_append(&writer->bytes, nil, strlen(nil));
}

void resp_put_array(struct resp_writer *writer, uint32_t count)
{
    put_head(writer, "*", count);
}

void resp_put_map(struct resp_writer *writer, uint32_t pair_count)
{
    put_head(writer, writer->resp3 ? "%" : "*", (uint64_t)pair_count * (writer->resp3 ? 1 : 2));
}

void resp_put_push(struct resp_writer *writer, uint32_t count)
{
    put_head(writer, writer->resp3 ? ">" : "*", count);
}

void resp_put_error(struct resp_writer *writer, const char *format, ...)
{
    char text[ERROR_LEN_MAX];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    buf_append_u8(&writer->bytes, '-');
    for (const char *at = text; *at != '\0'; at++) {
        buf_append_u8(&writer->bytes, *at >= ' ' && *at <= '~' ? (uint8_t)*at : '?');
    }
    buf_append(&writer->bytes, "\r\n", 2);
}

static enum resp_verdict parse_array(struct slice bytes, struct resp_command *command)
{
    struct parse_cursor cursor = {.bytes = bytes};
    size_t count = 0;
    /* Redis ignores an array of negative length, as it does an empty one. */
    bool is_negative = bytes.len > 1 && bytes.base[1] == '-';
    cursor.at = is_negative ? 1 : 0;
    enum resp_verdict verdict = parse_head(&cursor, is_negative ? '-' : '*', &count);
    count = is_negative ? 0 : count;
    if (count > RESP_ARGS_READ_MAX) {
        return refuse_bytes(command, "a command must have at most 1024 arguments");
    }
    while (verdict == RESP_VERDICT_WHOLE && command->count < count) {
        size_t len = 0;
        verdict = parse_head(&cursor, '$', &len);
        if (verdict != RESP_VERDICT_WHOLE) {
            return verdict;
        }
        if (len > RESP_COMMAND_LEN_MAX - cursor.at) {
            return refuse_bytes(command, "a command must be at most 64 KiB");
        }
        add_arg(command, slice_from(bytes.base + cursor.at, len));
        cursor.at += len;
        verdict = parse_line_end(&cursor);
    }
    command->len = cursor.at;
    return verdict;
}

/* Parses an inline command, a line of words. Redis also interprets quotes in such a line; they are
 * refused here, so that no line has a different meaning than in Redis. */
static enum resp_verdict parse_line(struct slice bytes, struct resp_command *command)
{
    size_t word_at = 0;
    bool quoted = false;
    for (size_t at = 0; at < bytes.len; at++) {
        uint8_t byte = bytes.base[at];
        bool is_space = byte == ' ' || byte == '\t' || byte == '\r' || byte == '\n';
        if (at == RESP_LINE_LEN_MAX) {
            return refuse_bytes(command, "an inline command must be at most 4 KiB");
        }
        if (byte < ' ' && !is_space) {
            return refuse_bytes(command, "binary bytes where a command should be");
        }
        quoted = quoted || byte == '"' || byte == '\'';
        if (is_space && at > word_at) {
            struct slice word = slice_from(bytes.base + word_at, at - word_at);
            if (command->count == 0 ? resp_is(word, "post") || resp_is(word, "host:")
                                    : slice_starts_with(word, slice_text("HTTP/"))) {
                return RESP_VERDICT_HTTP;
            }
            add_arg(command, word);
        }
        word_at = is_space ? at + 1 : word_at;
        if (byte == '\n') {
            command->len = at + 1;
            return quoted ? refuse_bytes(command, "an inline command must have no quotes")
                          : RESP_VERDICT_WHOLE;
        }
    }
    return RESP_VERDICT_MORE;
}

/* Parses the header of an array or a bulk string, such as `*3` or `$5` followed by CR LF, into
 * *out_number. `type` is the expected first byte. */
static enum resp_verdict parse_head(struct parse_cursor *cursor, uint8_t type, size_t *out_number)
{
    enum resp_verdict verdict = parse_byte(cursor, type);
    if (verdict != RESP_VERDICT_WHOLE) {
        return verdict;
    }
    struct slice digits = slice_from(cursor->bytes.base + cursor->at, 0);
    while (cursor->at < cursor->bytes.len && digits.len <= DIGITS_MAX &&
           digits.base[digits.len] >= '0' && digits.base[digits.len] <= '9') {
        digits.len++;
        cursor->at++;
    }
    verdict = parse_line_end(cursor);
    uint64_t number = 0;
    if (verdict == RESP_VERDICT_WHOLE && !resp_number(digits, &number)) {
        return RESP_VERDICT_MALFORMED;
    }
    *out_number = number;
    return verdict;
}

static enum resp_verdict parse_byte(struct parse_cursor *cursor, uint8_t wanted)
{
    if (cursor->at >= cursor->bytes.len) {
        return RESP_VERDICT_MORE;
    }
    return cursor->bytes.base[cursor->at++] == wanted ? RESP_VERDICT_WHOLE : RESP_VERDICT_MALFORMED;
}

static enum resp_verdict parse_line_end(struct parse_cursor *cursor)
{
    enum resp_verdict verdict = parse_byte(cursor, '\r');
    return verdict == RESP_VERDICT_WHOLE ? parse_byte(cursor, '\n') : verdict;
}

/* Skips a reply, but not the items of an array, map or set, whose number it sets. Returns false if
 * the reply is malformed or incomplete. */
static bool skip_reply_head(struct parse_cursor *cursor, bool resp3, size_t *out_item_count)
{
    if (cursor->at >= cursor->bytes.len) {
        return false;
    }
    struct slice rest = slice_from(cursor->bytes.base + cursor->at, cursor->bytes.len - cursor->at);
    uint8_t type = rest.base[0];
    if (type == '\0' || strchr(resp3 ? "+-:$*_#,(=%~" : "+-:$*", type) == nullptr) {
        return false;
    }
    if (strchr("+-:_#,(", type) != nullptr || slice_starts_with(rest, slice_text("$-1\r"))) {
        while (cursor->at < cursor->bytes.len && cursor->bytes.base[cursor->at] != '\r' &&
               cursor->bytes.base[cursor->at] != '\n') {
            cursor->at++;
        }
        return parse_line_end(cursor) == RESP_VERDICT_WHOLE;
    }
    size_t number = 0;
    if (parse_head(cursor, type, &number) != RESP_VERDICT_WHOLE || number > rest.len) {
        return false;
    }
    if (type == '$' || type == '=') {
        cursor->at += number;
        return parse_line_end(cursor) == RESP_VERDICT_WHOLE;
    }
    *out_item_count = type == '%' ? 2 * number : number;
    return true;
}

static void add_arg(struct resp_command *command, struct slice arg)
{
    if (command->count < RESP_ARGS_MAX) {
        command->args[command->count] = arg;
    }
    command->count++;
}

static enum resp_verdict refuse_bytes(struct resp_command *command, const char *why)
{
    command->why = why;
    return RESP_VERDICT_MALFORMED;
}

static void put_head(struct resp_writer *writer, const char *type, uint64_t number)
{
    char text[24] = {[22] = '\r', [23] = '\n'};
    size_t at = sizeof text - 2;
    do {
        text[--at] = (char)('0' + number % 10);
        number /= 10;
    } while (number > 0);
    buf_append(&writer->bytes, type, strlen(type));
    buf_append(&writer->bytes, text + at, sizeof text - at);
}
