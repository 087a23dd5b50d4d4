/* One attempt of a transaction or script: the copy of the key on which it runs, and its replies.
 * Both are only a draft until a `swap` has committed the copy. Pure. */
#ifndef NODE_API_RESP_DRAFT_H_
#define NODE_API_RESP_DRAFT_H_

#include "node/api/resp/transaction.h"

#define RESP_ERROR_NO_TTL                                                                          \
    "INVALID a lock needs a TTL of at most 24 h: give SET NX a PX or EX (redis-py: "               \
    "timeout=SECONDS; Laravel: Cache::lock(NAME, SECONDS))"
#define RESP_ERROR_TTL                                                                             \
    "INVALID a lock's TTL must be a whole number, above 0 and at most 24 h (86400 s, 86400000 ms)"

#define RESP_WHY_NO_LUA                                                                            \
    "this node cannot start its Lua process, and serves only the scripts that it knows by their "  \
    "SHA-1; run `tenure doctor`"

struct resp_draft {
    struct resp_version version; /* of the key when it was read */
    struct string_key key;
    struct resp_writer replies;
    bool refused; /* the copy must not be committed, and `replies` is one error that says why */
    uint64_t identity;
    size_t owner_len;
    uint8_t owner[OWNER_LEN_MAX];
};

void resp_draft_init(struct resp_draft *draft);
void resp_draft_deinit(struct resp_draft *draft);

/* Returns the version of a key from a read of it. `lease` is NULL if the key does not exist. */
struct resp_version resp_version_of(const struct lease_view *lease);

/* Starts an attempt from a read of the key at the cluster time `clock_ms`. */
void resp_draft_begin(struct resp_draft *draft, const struct lease_view *lease, uint64_t clock_ms,
                      uint64_t unix_ms, bool resp3);

/* Returns a static error reply if the copy cannot be stored as a lease, and otherwise NULL. */
const char *resp_draft_refusal(const struct resp_draft *draft);

/* Fills in the arguments of the swap that commits the copy, which must not have a refusal. They
 * point into the draft. Returns false if the copy equals the key as it was read. */
bool resp_draft_swap(struct resp_draft *draft, struct op *op, struct key_item *item);

#endif
