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

    /* The processes that made writes under this owner name, most recent first; 0 in unused
     * slots. */
    int32_t pids[SHARED_OWNERS_PIDS_MAX];

    /* The lookup key: the owner name, a NUL, and the namespace. */
    char id[ID_LEN_MAX];
};

static struct writer *find_or_create(struct shared_owners *owners, struct slice id);
static void forget_oldest(struct shared_owners *owners);

void shared_owners_init(struct shared_owners *owners)
{
    tree_init(&owners->all);
    list_init(&owners->recent);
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
    char id[ID_LEN_MAX];
    memcpy(id, owner.base, owner.len);
    id[owner.len] = '\0';
    memcpy(id + owner.len + 1, ns.base, ns.len);
    struct writer *writer = find_or_create(owners, slice_from(id, owner.len + 1 + ns.len));
    list_remove(&writer->link);
    list_append(&owners->recent, &writer->link);

    size_t idx = 0;
    while (idx + 1 < SHARED_OWNERS_PIDS_MAX && writer->pids[idx] != pid) {
        idx++;
    }
    if (idx > 0 && writer->pids[idx] == pid) {
        writer->shared_until_ns = now_ns + SHARED_OWNERS_WINDOW_NS;
    }
    memmove(writer->pids + 1, writer->pids, idx * sizeof pid);
    writer->pids[0] = pid;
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
            *out_owner = writer->id;
            count++;
        }
    }
    return count;
}

static struct writer *find_or_create(struct shared_owners *owners, struct slice id)
{
    struct tree_node *node = tree_find(&owners->all, id);
    if (node != NULL) {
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
