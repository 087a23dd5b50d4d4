/* A program uses a handful of scripts, so a search from the most recently used one ends at once. */
#include "node/api/resp/core/script_cache.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"

struct cached_script {
    char digest[RESP_DIGEST_LEN];
    bool loaded;
    size_t len;
    uint8_t text[];
};

static struct cached_script *take_out(struct script_cache *cache, uint32_t idx)
{
    struct cached_script *script = cache->scripts[idx];
    for (cache->count--; idx < cache->count; idx++) {
        cache->scripts[idx] = cache->scripts[idx + 1];
    }
    cache->len -= script->len;
    return script;
}

static void put_last(struct script_cache *cache, struct cached_script *script)
{
    cache->scripts[cache->count++] = script;
    cache->len += script->len;
}

void script_cache_clear(struct script_cache *cache)
{
    while (cache->count > 0) {
        free(take_out(cache, cache->count - 1));
    }
}

struct slice script_cache_find(struct script_cache *cache, const char digest[RESP_DIGEST_LEN])
{
    for (uint32_t i = cache->count; i-- > 0;) {
        struct cached_script *script = cache->scripts[i];
        if (memcmp(script->digest, digest, RESP_DIGEST_LEN) == 0) {
            put_last(cache, take_out(cache, i));
            return slice_from(script->text, script->len);
        }
    }
    return (struct slice){0};
}

void script_cache_add(struct script_cache *cache, const char digest[RESP_DIGEST_LEN],
                      struct slice text, bool loaded)
{
    if (script_cache_find(cache, digest).base != nullptr) {
        cache->scripts[cache->count - 1]->loaded |= loaded;
        return;
    }
    while (cache->count == SCRIPT_CACHE_MAX || cache->len + text.len > SCRIPT_CACHE_LEN_MAX) {
        uint32_t idx = 0;
        while (idx < cache->count && cache->scripts[idx]->loaded) {
            idx++;
        }
        free(take_out(cache, idx < cache->count ? idx : 0));
    }
    struct cached_script *script = xcalloc(1, sizeof *script + text.len);
    memcpy(script->digest, digest, RESP_DIGEST_LEN);
    script->loaded = loaded;
    script->len = text.len;
    memcpy(script->text, text.base, text.len);
    put_last(cache, script);
}
