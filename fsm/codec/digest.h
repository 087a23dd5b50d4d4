/* Hashes of records, from which replicas compute a digest of their state to detect divergence.
 *
 * Each table keeps the sum (mod 2^64) of one hash per record; a change subtracts the old hash and
 * adds the new one. The sum does not depend on the order of records, so an update is O(1). The hash
 * ends with an avalanche step, so that a difference in any field shows (docs/design.md). The digest
 * does not resist records that were crafted to collide: replicas trust each other. */
#ifndef FSM_CODEC_DIGEST_H_
#define FSM_CODEC_DIGEST_H_

#include <stddef.h>
#include <stdint.h>

#include "fsm/base/hash.h"
#include "fsm/base/slice.h"

/* One hash seed for each kind of record, so that equal bytes in different tables hash
 * differently. */
enum digest_seed {
    DIGEST_SEED_SCALARS = 1,
    DIGEST_SEED_NAMESPACE = 2,
    DIGEST_SEED_LEASE = 3,
    DIGEST_SEED_TOMBSTONE = 4,
    DIGEST_SEED_OWNER = 5,
    DIGEST_SEED_DEPARTURE = 6,
    DIGEST_SEED_MARK = 7,
    DIGEST_SEED_ORIGIN = 8,
    DIGEST_SEED_OUTCOME = 9,
    DIGEST_SEED_INVITE = 10,
    DIGEST_SEED_TICKET = 12,
    DIGEST_SEED_CHANNEL = 20,
};

/* The multiplier of digest_numbers(), which hashes an array of numbers word by word, as hash64 does
 * with bytes. The result does not depend on the machine's byte order. */
#define DIGEST_PRIME 0x9E3779B97F4A7C15ull /* an odd multiplier: 2^64 / the golden ratio */

static inline uint64_t digest_numbers(uint64_t seed, const uint64_t *numbers, size_t count)
{
    uint64_t digest = seed;
    for (size_t i = 0; i < count; i++) {
        digest = (digest ^ numbers[i]) * DIGEST_PRIME;
        digest ^= digest >> 32;
    }
    digest *= DIGEST_PRIME;
    return digest ^ digest >> 29;
}

/* Hashes a slice together with its length, so that "a" + "bc" differs from "ab" + "c". An absent
 * slice (NULL base) hashes differently from an empty one. */
static inline uint64_t digest_slice(uint64_t seed, struct slice slice)
{
    return hash64(seed ^ (slice.base == nullptr ? UINT64_MAX : (uint64_t)slice.len << 32),
                  slice.base, slice.len);
}

#endif
