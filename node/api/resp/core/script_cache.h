/* The texts of the Lua scripts that clients have sent to this node, by their SHA-1. When the cache
 * is full, it drops the least recently used script. Those that came by SCRIPT LOAD go last, since
 * their clients may not expect to send them again. Pure. */
#ifndef NODE_API_RESP_CORE_SCRIPT_CACHE_H_
#define NODE_API_RESP_CORE_SCRIPT_CACHE_H_

#include "fsm/base/slice.h"
#include "fsm/base/units.h"

#define RESP_DIGEST_LEN      40u /* length of a SHA-1 in hex digits */
#define SCRIPT_CACHE_MAX     1024u
#define SCRIPT_CACHE_LEN_MAX (4 * MIB)

/* A zeroed struct is empty. */
struct script_cache {
    struct cached_script *scripts[SCRIPT_CACHE_MAX]; /* owned; the most recently used is last */
    uint32_t count;
    size_t len; /* of all texts */
};

void script_cache_clear(struct script_cache *cache);

/* Returns the text with this digest, which is in lower case, or an absent slice. The text is valid
 * until the next script is added. */
struct slice script_cache_find(struct script_cache *cache, const char digest[RESP_DIGEST_LEN]);

/* Stores a copy of `text`. `loaded` says that it came by SCRIPT LOAD. */
void script_cache_add(struct script_cache *cache, const char digest[RESP_DIGEST_LEN],
                      struct slice text, bool loaded);

#endif
