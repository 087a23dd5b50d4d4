/* Encodes and decodes commands and log entries, in MessagePack with a format version.
 *
 * An entry describes itself, because libraft requires its length to be a multiple of 8 and treats
 * it as opaque bytes. It consists of a 24-byte header (magic, format version, length of the body,
 * CRC-32C of header and body, stamp, number of commands), the commands, and zero padding. Golden
 * files in tests/golden pin every byte.
 *
 * A command has the same encoding in an entry and in a forwarded frame. The decoder checks every
 * length, count and type, and finally calls op_validate(). */
#ifndef FSM_CODEC_COMMAND_CODEC_H_
#define FSM_CODEC_COMMAND_CODEC_H_

#include "fsm/base/buf.h"
#include "fsm/codec/command.h"

/* Append the bytes of one command. The command must be valid (CHECK). */
void command_encode(const struct command *command, struct buf *out);

/* Write and read one permit, as commands and snapshots store it. Reading does not validate it. */
struct mp_reader;
void permit_write(const struct permit *permit, struct buf *out);
struct permit permit_read(struct mp_reader *reader);

/* Reusable memory for the arrays that decoding builds: the keys of a command and the commands of an
 * entry. Decoded slices point into the input bytes, decoded arrays into the decoder. */
struct command_decoder;
struct command_decoder *command_decoder_create(void);
void command_decoder_destroy(struct command_decoder *decoder);

/* Decodes `bytes`, which must hold exactly one command. Returns STATUS_OK, STATUS_MALFORMED,
 * STATUS_INVALID if op_validate() rejects the command, or STATUS_INCOMPATIBLE if this release does
 * not know its kind. *out_command points into `bytes` and is valid until the decoder is used
 * again. */
[[nodiscard]] enum status command_decode(struct command_decoder *decoder, struct slice bytes,
                                         struct command *out_command);

/* Returns the kind of an encoded command, which must be valid. */
enum op_kind command_kind(struct slice command);

/* Returns the oldest entry format version that can hold this encoded command. */
uint32_t command_format(struct slice command);

/* The already encoded commands from which entry_encode() builds a log entry. No CHECK that `format`
 * and `command_count` describe them: that would decode every command. */
struct entry_body {
    uint32_t format; /* the largest command_format() of its commands; FORMAT_FIRST without any */
    uint32_t command_count;
    struct slice commands; /* `command_count` encoded commands, concatenated */
};

/* Appends a complete log entry to `out`: header, commands and padding. Its length is a multiple of
 * 8 and must be at most ENTRY_LEN_MAX (CHECK). */
void entry_encode(uint64_t stamp_ms, const struct entry_body *body, struct buf *out);

/* Returns the length of an entry, with header and padding, that holds `commands_len` bytes of
 * commands. */
size_t entry_encoded_len(size_t commands_len);

/* Decodes a log entry. Returns STATUS_OK, STATUS_CORRUPT if the checksum, length or content is
 * wrong, or STATUS_INCOMPATIBLE with the entry's unknown format version in *out_version. *out_entry
 * points into `bytes` and is valid until the decoder is used again. */
[[nodiscard]] enum status entry_decode(struct command_decoder *decoder, struct slice bytes,
                                       struct entry *out_entry, uint32_t *out_version);

#endif
