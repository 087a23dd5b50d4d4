/* Holds requests back while a number is being settled (router.h). The command with that number may
 * still take effect, so its owner's writes and all reads of its keys have to wait.
 *
 * Names are stored as counted hashes, so a check costs the same however many numbers are being
 * settled, and nothing if none is. A hash collision only holds back an extra request until the
 * settle is answered. Pure. */
#ifndef NODE_ROUTER_BARRIERS_H_
#define NODE_ROUTER_BARRIERS_H_

#include "fsm/codec/types.h"

/* What follows for a request when its client has hung up. */
enum hang_up {
    HANG_UP_NONE,
    HANG_UP_GOES_FIRST, /* the requests that its client may have sent since wait for it */
    HANG_UP_GOES_ON,    /* they do not, since a long pipeline would starve them */
};

/* A multiset of hashed names (owners, namespaces, keys). Requests that use one of these names must
 * wait, because an earlier command with an unknown outcome may still take effect. */
struct hold_set {
    /* Owned: the hash table, with open addressing; NULL until the first name is added. */
    struct hold_slot *slots;
    uint32_t cap;  /* number of slots, a power of two */
    uint32_t used; /* slots that hold a hash, including those whose count has dropped to 0 */
};

struct barriers {
    struct hold_set set;
    /* Number of commands that now make other requests wait: added with barriers_add(), and not yet
     * removed. */
    uint32_t active;
};

/* The hashed owner, namespace and keys of one command. Requests that use these names wait while the
 * router settles the command (voids it, or takes back its new grants). The struct stays valid after
 * the command's request is freed. */
struct hold {
    /* Hash of the command's namespace and owner, which makes that owner's writes wait. */
    uint64_t owner;
    /* Hash of the command's namespace, which makes `list` and `count` reads of it wait. */
    uint64_t ns;
    /* If the command names no keys: a hash of its namespace that makes reads of any key in that
     * namespace wait. Otherwise 0. */
    uint64_t ns_whole;
    uint64_t key; /* hash of the first key; 0 if the command names none */
    /* Owned: the hashes of the command's keys after the first; NULL if there are none. */
    uint64_t *more;
    uint32_t more_count;
    bool made;
};

void barriers_init(struct barriers *barriers);
void barriers_deinit(struct barriers *barriers);

/* Fills `hold` with the hashes of the operation's owner, namespace and keys. Nothing is held back
 * until barriers_add(). */
void hold_make(struct hold *hold, const struct op *op);

/* Frees the hashed names in `hold` and resets it; safe on a zeroed struct. If it was passed to
 * barriers_add(), call barriers_remove() first. */
void hold_clear(struct hold *hold);

/* Makes requests wait that use the owner, namespace or keys hashed in `hold`, until
 * barriers_remove(). */
void barriers_add(struct barriers *barriers, const struct hold *hold);
void barriers_remove(struct barriers *barriers, const struct hold *hold);

/* Returns true if a write by this owner in this namespace has to wait, because an earlier command
 * of that owner, or a purge, is still being settled (voided or taken back). */
bool barriers_block_owner(const struct barriers *barriers, struct slice ns, struct slice owner);

/* Returns true if a read of these keys has to wait, because a command that affects them is still
 * being settled (voided or taken back). A `key_count` of 0 stands for a list or count of the
 * namespace. */
bool barriers_block_read(const struct barriers *barriers, struct slice ns,
                         const struct key_item *keys, uint32_t key_count);

#endif
