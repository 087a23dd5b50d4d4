/* Redis's commands on one string key, executed on a copy of that key in memory. Transactions and
 * scripts run them, and the node then commits the difference between the copy and the key that it
 * had read (transaction.h). Replies and errors are those of Redis. Pure. */
#ifndef NODE_API_RESP_CORE_STRING_KEY_H_
#define NODE_API_RESP_CORE_STRING_KEY_H_

#include "fsm/codec/types.h"
#include "node/api/resp/core/wire.h"

/* The copy of a key. It has no pointers, so it can be sent to another process. Time stands still
 * while commands run on it, as it does during a Redis script. */
struct string_key {
    uint64_t unix_ms; /* the wall clock, for commands that name an absolute time */
    bool exists;
    bool has_ttl;
    int64_t ttl_ms; /* the time left, if the key has a TTL */
    uint32_t value_len;
    uint8_t value[META_LEN_MAX];

    bool written;  /* a command has modified the key, perhaps to what it was */
    bool replaced; /* a command has created the key or changed its value */
    bool ttl_set;  /* a command has set the TTL */
    bool ttl_read; /* a reply or an effect has depended on the time that the key had left */
    /* A command would have made the value longer than `value`. The copy and the replies then differ
     * from what Redis would have, and must be discarded. */
    bool overflown;
};

#define RESP_ERROR_NO_SCRIPT "NOSCRIPT No matching script. Please use EVAL."

/* Parses a signed 64-bit number as strictly as Redis: no plus sign, space or leading zero. */
[[nodiscard]] bool string_parse_integer(struct slice text, int64_t *out_number);

struct string_command;

/* Returns the command with this name, in any case, or NULL if it is not offered. */
const struct string_command *string_command_find(struct slice name);

/* Returns the command's name in lower case. */
const char *string_command_name(const struct string_command *spec);

/* Returns true if the command can change its key. */
bool string_command_writes(const struct string_command *spec);

enum string_keys {
    STRING_KEYS_NONE,    /* the command needs no key */
    STRING_KEYS_ONE,     /* it names one key, perhaps several times */
    STRING_KEYS_SEVERAL, /* it names different keys, or has more than RESP_ARGS_MAX arguments */
    STRING_KEYS_ARITY,   /* it has the wrong number of arguments */
};

/* Finds the key on which `command` acts. *out_key is set only for STRING_KEYS_ONE. */
enum string_keys string_command_key(const struct string_command *spec,
                                    const struct resp_command *command, struct slice *out_key);

/* Executes a command for which string_command_key() returned NONE or ONE, and appends exactly one
 * reply to `writer`. */
void string_command_run(const struct string_command *spec, const struct resp_command *command,
                        struct string_key *key, struct resp_writer *writer);

#endif
