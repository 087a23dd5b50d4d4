/* Messages over Unix sockets, each one line of the form "WORD NUMBER". Users talk to the gateway in
 * this way, and so does the gateway to the example's sandboxes. A connection carries one request
 * and one answer.
 *
 * No call waits for its peer for more than two seconds. The program must ignore SIGPIPE. */
#ifndef NODE_EXAMPLES_GATEWAY_MESSAGE_H_
#define NODE_EXAMPLES_GATEWAY_MESSAGE_H_

#include <stdbool.h>
#include <stdint.h>

#include "error.h"

#define MESSAGE_WORD_LEN_MAX 32
#define MESSAGE_PATH_LEN_MAX 107 /* what the address of a Unix socket holds */

struct message {
    char word[MESSAGE_WORD_LEN_MAX + 1]; /* of a-z0-9_-, so it is safe in a path and in a key */
    uint64_t number;
};

/* Returns a socket that listens at `path`, or -1. It replaces a socket that is there, so the caller
 * must hold a lock that keeps other processes from listening at the same path. */
int message_listen(const char *path, struct error *error);

/* Returns a socket that is connected to `path`, or -1. */
int message_connect(const char *path, struct error *error);

bool message_send(int fd, const char *word, uint64_t number, struct error *error);

/* Fails if the message is late or malformed. */
bool message_receive(int fd, struct message *out_message, struct error *error);

/* Returns true if all of `text` can be the word of a message. */
bool message_is_word(const char *text);

/* Returns true if `text` has only decimal digits, and their value fits 64 bits. */
bool message_parse_number(const char *text, uint64_t *out_number);

#endif
