/* How the keys and values of Redis, which are any bytes, become the names of leases and owners,
 * which are text of limited length. Pure. */
#ifndef NODE_API_RESP_CORE_NAMES_H_
#define NODE_API_RESP_CORE_NAMES_H_

#include "fsm/codec/types.h"

#define RESP_DATABASES 16u

/* Returns the namespace of a database, as a static string. */
struct slice resp_namespace(uint32_t database);

/* Writes the name of a key's lease to `out_name`, and returns it. A key that is a valid name is its
 * own name. Any other becomes its printable beginning, then `#` and its SHA-256. That name is
 * itself a key for the same lease, so what SCAN returns can be used in other commands. */
struct slice resp_key_name(struct slice key, uint8_t out_name[KEY_LEN_MAX]);

/* Returns the owner of a lock with this value. That is the value itself if it is a valid owner and
 * does not begin with `#`. Otherwise it is `#` and the value's SHA-256, written to `room`. */
struct slice resp_value_owner(struct slice value, uint8_t room[OWNER_LEN_MAX]);

/* Returns the Redis value of a lease: its metadata, or its owner if it has none. A lease may lack
 * metadata if a native client acquired it before the namespace was reserved for Redis. */
static inline struct slice resp_lease_value(const struct lease_view *lease)
{
    return lease->meta.base != nullptr ? lease->meta : lease->owner;
}

#endif
