/* Recording a write costs one tree lookup. Counting visits every owner, but is needed only for
 * reports. */
#include "node/api/native/shared_owners.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/codec/types.h"

#define ID_LEN_MAX (OWNER_LEN_MAX + 1u + NAMESPACE_LEN_MAX)

struct writer {
    struct tree_node node;
    struct list link;
    uint64_t shared_until_ns;
    bool is_secret; /* the owner name is the value of a Redis lock */

    /* The processes that made writes under this owner name, most recent first; 0 in unused
     * slots. */
    int32_t pids[SHARED_OWNERS_PIDS_MAX];

    /* The lookup key: the owner name, a NUL, and the namespace. */
    char id[ID_LEN_MAX];
};

static size_t slot_of(const int32_t *pids, size_t count, int32_t pid);
static void move_to_front(int32_t *pids, size_t slot, int32_t pid);
static struct writer *find_or_create(struct shared_owners *owners, struct slice id);
static void forget_oldest(struct shared_owners *owners);

void shared_owners_init(struct shared_owners *owners)
{
    tree_init(&owners->all);
    list_init(&owners->recent);
    memset(owners->exempt, 0, sizeof owners->exempt);
}

void shared_owners_deinit(struct shared_owners *owners)
{
    while (owners->all.count > 0) {
        forget_oldest(owners);
    }
}

void shared_owners_see(struct shared_owners *owners, struct slice ns, struct slice owner,
                       int32_t pid, uint64_t now_ns)
{
    CHECK(owner.len <= OWNER_LEN_MAX && ns.len <= NAMESPACE_LEN_MAX);
    if (pid == 0) {
        return;
    }
    size_t slot = slot_of(owners->exempt, SHARED_OWNERS_EXEMPT_MAX, pid);
    if (owners->exempt[slot] == pid) {
        move_to_front(owners->exempt, slot, pid);
        return;
    }
    char id[ID_LEN_MAX];
    memcpy(id, owner.base, owner.len);
    id[owner.len] = '\0';
    memcpy(id + owner.len + 1, ns.base, ns.len);
    struct writer *writer = find_or_create(owners, slice_from(id, owner.len + 1 + ns.len));
    writer->is_secret = slice_starts_with(ns, slice_text("redis:"));
    list_remove(&writer->link);
    list_append(&owners->recent, &writer->link);

    slot = slot_of(writer->pids, SHARED_OWNERS_PIDS_MAX, pid);
    if (slot > 0 && writer->pids[slot] == pid) {
        writer->shared_until_ns = now_ns + SHARED_OWNERS_WINDOW_NS;
    }
    move_to_front(writer->pids, slot, pid);
}

void shared_owners_exempt(struct shared_owners *owners, int32_t pid)
{
    if (pid != 0) {
        move_to_front(owners->exempt, slot_of(owners->exempt, SHARED_OWNERS_EXEMPT_MAX, pid), pid);
    }
}

unsigned shared_owners_count(const struct shared_owners *owners, uint64_t now_ns,
                             const char **out_owner)
{
    unsigned count = 0;
    struct list *link;
    struct list *after;
    *out_owner = "";
    LIST_FOR_EACH(link, after, &owners->recent)
    {
        const struct writer *writer = CONTAINER_OF(link, struct writer, link);
        if (now_ns < writer->shared_until_ns) {
            *out_owner = writer->is_secret ? "(hidden)" : writer->id;
            count++;
        }
    }
    return count;
}

/* Returns the slot that has `pid`, or else the first unused one, or else the last. */
static size_t slot_of(const int32_t *pids, size_t count, int32_t pid)
{
    size_t slot = 0;
    while (slot + 1 < count && pids[slot] != pid && pids[slot] != 0) {
        slot++;
    }
    return slot;
}

static void move_to_front(int32_t *pids, size_t slot, int32_t pid)
{
    memmove(pids + 1, pids, slot * sizeof pid);
    pids[0] = pid;
}

static struct writer *find_or_create(struct shared_owners *owners, struct slice id)
{
    struct tree_node *node = tree_find(&owners->all, id);
    if (node != nullptr) {
        return CONTAINER_OF(node, struct writer, node);
    }
    if (owners->all.count == SHARED_OWNERS_MAX) {
        forget_oldest(owners);
    }
    struct writer *writer = xcalloc(1, sizeof *writer);
    memcpy(writer->id, id.base, id.len);
    list_init(&writer->link);
    tree_insert(&owners->all, &writer->node, slice_from(writer->id, id.len));
    return writer;
}

static void forget_oldest(struct shared_owners *owners)
{
    struct writer *writer = CONTAINER_OF(list_pop(&owners->recent), struct writer, link);
    tree_remove(&owners->all, &writer->node);
    free(writer);
}
