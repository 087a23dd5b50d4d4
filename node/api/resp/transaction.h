/* The commands that one connection runs together on one key, and the key that it watches.
 *
 * A transaction is what stands between MULTI and EXEC, or a single script or command that no
 * operation of the lease table matches. It is optimistic: the node reads the key, runs the commands
 * on a copy (string_key.h), and commits the copy with a `swap`, which fails if the key has changed
 * since the read. The node then starts again. task_transaction.c makes these requests. This module
 * does no I/O. */
#ifndef NODE_API_RESP_TRANSACTION_H_
#define NODE_API_RESP_TRANSACTION_H_

#include "node/api/resp/core/names.h"
#include "node/api/resp/core/string_key.h"

/* Limits on the commands between MULTI and EXEC: their number, and their bytes in all. */
#define RESP_QUEUED_MAX     64u
#define RESP_QUEUED_LEN_MAX RESP_COMMAND_LEN_MAX

/* A key in a database, by the name of its lease. */
struct resp_key {
    uint32_t database;
    uint32_t len; /* 0: no key */
    uint8_t name[KEY_LEN_MAX];
};

/* What a `swap` compares. Two reads with equal versions have seen the same value and expiry. */
struct resp_version {
    uint64_t token; /* 0: the key does not exist */
    uint64_t expiry_ms;
};

enum resp_watch_state {
    RESP_WATCH_NONE,
    RESP_WATCH_UNREAD,  /* the node has not read the watched key, so EXEC must fail */
    RESP_WATCH_INTACT,  /* every read has shown the watched key at `version` */
    RESP_WATCH_CHANGED, /* EXEC must fail */
};

struct resp_transaction {
    bool in_multi;
    bool aborted;    /* a command was refused since MULTI, so EXEC runs nothing */
    bool has_script; /* so the Lua process runs the commands */
    uint32_t count;
    struct buf commands; /* the queued commands, in RESP */
    struct resp_key key; /* the key of those commands; a script chooses its own as it runs */

    enum resp_watch_state watch;
    struct resp_key watched;
    struct resp_version version;
};

void resp_transaction_init(struct resp_transaction *transaction);
void resp_transaction_deinit(struct resp_transaction *transaction);

/* Forgets the queued commands. After MULTI it also ends that and the watch, as EXEC and DISCARD
 * do. */
void resp_transaction_end(struct resp_transaction *transaction);

/* Starts to queue commands, which may only name the watched key if there is one. */
void resp_transaction_multi(struct resp_transaction *transaction);

/* Adds a command of string_key.h, and `key` as string_command_key() found it, or an absent slice.
 * Returns NULL, or else a static error reply, and then nothing was added. */
[[nodiscard]] const char *resp_transaction_add(struct resp_transaction *transaction,
                                               uint32_t database, struct slice key,
                                               const struct resp_command *command);

/* Likewise adds EVAL, EVALSHA or a read-only form. `text` is the script of an EVALSHA if the node
 * has it, and otherwise absent. */
[[nodiscard]] const char *resp_transaction_add_script(struct resp_transaction *transaction,
                                                      uint32_t database, struct slice text,
                                                      const struct resp_command *command);

/* Runs the queued commands, of which none may be a script, on `key`, and appends their replies. */
void resp_transaction_run(const struct resp_transaction *transaction, struct string_key *key,
                          struct resp_writer *writer);

/* Starts to watch a key, which the caller must then read. Returns false, and makes the next EXEC
 * fail, if another key is watched already. */
[[nodiscard]] bool resp_transaction_watch(struct resp_transaction *transaction, uint32_t database,
                                          struct slice key);

/* Must be called with each read of a key that this connection makes, and with `version` NULL for
 * each write that may have been done. A change of the watched key makes the next EXEC fail. */
void resp_transaction_observe(struct resp_transaction *transaction, uint32_t database,
                              struct slice name, const struct resp_version *version);

#endif
