/* Fuzz target: the headers Host and Authorization (node/api/http/guard), split at a newline.
 *
 * A host that passes is an address or begins with a known name, and what passes for one password
 * does not for another. */
#include "node/api/http/guard.h"

#include <string.h>
#include <strings.h>

#include "fsm/base/check.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

static bool begins_with(struct slice host, const char *name)
{
    size_t len = strlen(name);
    return host.len >= len && strncasecmp((const char *)host.base, name, len) == 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    const uint8_t *newline = len == 0 ? nullptr : memchr(data, '\n', len);
    if (newline == nullptr) {
        return 0;
    }
    struct slice host = slice_from(data, (size_t)(newline - data));
    struct slice authorization = slice_from(newline + 1, len - host.len - 1);
    struct http_guard guard = {.password = {.len = 1, .bytes = "p"},
                               .hosts = "a.example,b.example."};
    enum guard_verdict verdict = guard_validate(&guard, host, authorization);
    if (verdict != GUARD_VERDICT_FOREIGN_HOST) {
        CHECK(host.base[0] == '[' || (host.base[0] >= '0' && host.base[0] <= '9') ||
              begins_with(host, "localhost") || begins_with(host, "a.example") ||
              begins_with(host, "b.example"));
    }
    if (verdict == GUARD_VERDICT_ALLOWED) {
        guard.password.bytes[0] = 'q';
        CHECK(guard_validate(&guard, host, authorization) == GUARD_VERDICT_WRONG_PASSWORD);
    }
    return 0;
}
