/* The bits of `generation_random` are, from the top: 20 for the parent, 20 for the node, and 24
 * random ones, which tell two recoveries of one directory apart. */
#include "fsm/codec/lineage.h"

#include "fsm/base/bytes.h"
#include "fsm/base/hash.h"

#define PARENT_BITS UINT64_C(0xfffff00000000000)
#define NODE_BITS   UINT64_C(0x00000fffff000000)
#define RANDOM_BITS UINT64_C(0x0000000000ffffff)

static uint64_t hash_of(uint64_t number)
{
    uint8_t bytes[sizeof number];
    bytes_store_u64(bytes, number);
    return hash64(0, bytes, sizeof bytes);
}

struct cluster_identity lineage_recover(const struct cluster_identity *parent, uint64_t node_id,
                                        bool is_alone, uint64_t random)
{
    bool repeats = is_alone && lineage_is_made_on(parent, node_id);
    uint64_t ancestry = repeats ? parent->generation_random : hash_of(parent->generation_random);
    struct cluster_identity child = *parent;
    child.generation++;
    child.generation_random =
        (ancestry & PARENT_BITS) | (hash_of(node_id) & NODE_BITS) | (random & RANDOM_BITS);
    return child;
}

bool lineage_is_child(const struct cluster_identity *child, const struct cluster_identity *parent)
{
    return child->generation > parent->generation &&
           ((child->generation_random ^ hash_of(parent->generation_random)) & PARENT_BITS) == 0;
}

bool lineage_is_made_on(const struct cluster_identity *child, uint64_t node_id)
{
    return child->generation > 1 &&
           ((child->generation_random ^ hash_of(node_id)) & NODE_BITS) == 0;
}
