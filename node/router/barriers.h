/* Holds requests back while a number is being settled (router.h). The command with that number may
 * still take effect, so its owner's writes and all reads of its keys have to wait.
 *
 * Names are stored as counted hashes, so a check costs the same however many numbers are being
 * settled, and nothing if none is. A hash collision only holds back an extra request until the
 * settle is answered. Pure. */
#ifndef NODE_ROUTER_BARRIERS_H_
#define NODE_ROUTER_BARRIERS_H_

#include "fsm/types.h"

/* A multiset of the hashed names (owners, namespaces, keys) that are being held back. */
struct hold_set {
    struct hold_slot *slots; /* owned, open addressing; NULL while never used */
    uint32_t cap;            /* number of slots, a power of two */
    uint32_t used; /* slots that hold a hash, including those whose count has dropped to 0 */
};

struct barriers {
    struct hold_set set;
    uint32_t active; /* number of holds added and not yet removed */
};

/* The hashed names of one command, which are held back while its number is being settled. It is
 * embedded in the router's job, and stays valid after the command's request is freed. */
struct hold {
    uint64_t owner; /* hash of namespace and owner */
    uint64_t ns;    /* hash of the namespace; blocks its list and count reads */
    /* Hash that blocks reads of any key in the namespace, for a command that names no keys; else
     * 0. */
    uint64_t ns_whole;
    uint64_t key;   /* hash of the first key; 0 if the command names none */
    uint64_t *more; /* owned: hashes of the remaining keys, or NULL */
    uint32_t more_count;
    bool made;
};

void barriers_init(struct barriers *holds);
void barriers_deinit(struct barriers *holds);

/* Fills `hold` with the hashes of the operation's owner, namespace and keys. Nothing is held back
 * until barriers_add(). */
void hold_make(struct hold *hold, const struct op *op);

/* Frees and resets a hold, which must not currently be added to the barriers. Safe on a zeroed
 * hold. */
void hold_clear(struct hold *hold);

/* Starts holding back requests that match the hold's names, until barriers_remove(). */
void barriers_add(struct barriers *holds, const struct hold *hold);
void barriers_remove(struct barriers *holds, const struct hold *hold);

/* Returns true if a write by this owner in this namespace has to wait for a settle. */
bool barriers_block_owner(const struct barriers *holds, struct slice ns, struct slice owner);

/* Returns true if a read of these keys has to wait for a settle. A `key_count` of 0 stands for a
 * list or count of the namespace. */
bool barriers_block_read(const struct barriers *holds, struct slice ns, const struct key_item *keys,
                         uint32_t key_count);

#endif
