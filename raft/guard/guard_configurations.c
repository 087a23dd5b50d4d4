/* The configurations of this node's log, by which the guard corrects libraft's copies of them: the
 * workarounds "rollback" and "between".
 *
 * A node's voters must always be those of the last configuration in its log, and a snapshot's those
 * of the last one that it covers. Libraft does not look into its log for that. It keeps the latest
 * configuration and a "committed" one, which it restores when the latest is truncated, and writes
 * into snapshots. It updates that one only if it applies an entry that is still the latest. So a
 * follower that receives a change before it has applied the previous one skips the previous one.
 *
 * The guard records each configuration that passes to or from the disk, back to the last snapshot's
 * own. */
#include "raft/guard/guard_internal.h"

#include <stdlib.h>
#include <string.h>

struct logged_configuration {
    struct list link;
    raft_index index;
    struct raft_buffer encoded; /* From raft_malloc. */
};

/* Takes `encoded`. */
static void remember_configuration(struct guard *guard, raft_index index,
                                   struct raft_buffer encoded)
{
    struct logged_configuration *logged = guard_alloc(sizeof(*logged));
    list_init(&logged->link);
    logged->index = index;
    logged->encoded = encoded;
    list_append(&guard->configurations, &logged->link);
}

static struct logged_configuration *logged_at(struct list *link)
{
    return CONTAINER_OF(link, struct logged_configuration, link);
}

static void forget_configuration(struct list *link)
{
    list_remove(link);
    raft_free(logged_at(link)->encoded.base);
    free(logged_at(link));
}

/* Returns the last configuration at or before `index`, or NULL if it is not known. */
static struct logged_configuration *configuration_at(const struct guard *guard, raft_index index)
{
    const struct list *head = &guard->configurations;
    for (struct list *link = head->prev; link != head; link = link->prev) {
        if (logged_at(link)->index <= index) {
            return logged_at(link);
        }
    }
    return nullptr;
}

/* Replaces a configuration and its index with `logged`. Returns false, and changes nothing, if the
 * entry is malformed or memory runs out. */
static bool replace_configuration(const struct logged_configuration *logged,
                                  struct raft_configuration *configuration, raft_index *index)
{
    struct raft_configuration decoded;
    if (raft_configuration_decode(&logged->encoded, &decoded) != 0) {
        return false;
    }
    raft_configuration_close(configuration);
    *configuration = decoded;
    *index = logged->index;
    return true;
}

/* --- following the log */

void guard_configurations_begin(struct guard *guard, const struct raft_snapshot *snapshot)
{
    CHECK(list_empty(&guard->configurations));
    struct raft_buffer encoded;
    CHECK(raft_configuration_encode(&snapshot->configuration, &encoded) == 0);
    remember_configuration(guard, snapshot->configuration_index, encoded);
}

void guard_configurations_append(struct guard *guard, raft_index index,
                                 const struct raft_entry *entries, size_t count)
{
    for (size_t idx = 0; idx < count; idx++) {
        if (entries[idx].type == RAFT_CHANGE) {
            const struct raft_buffer *bytes = &entries[idx].buf;
            struct raft_buffer copy = {.base = raft_malloc(bytes->len), .len = bytes->len};
            CHECK(copy.base != nullptr);
            memcpy(copy.base, bytes->base, bytes->len);
            remember_configuration(guard, index + idx, copy);
        }
    }
}

void guard_configurations_truncate(struct guard *guard, raft_index index)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &guard->configurations)
    {
        if (logged_at(link)->index >= index) {
            forget_configuration(link);
        }
    }
}

void guard_configurations_compact(struct guard *guard, raft_index index)
{
    const struct logged_configuration *kept = configuration_at(guard, index);
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &guard->configurations)
    {
        if (kept == nullptr || link == &kept->link) {
            break;
        }
        forget_configuration(link);
    }
}

/* --- correcting libraft */

/* The configuration before the latest is always committed, since a leader begins no change until
 * the previous one is. Libraft draws the same conclusion when it starts (its restore.c).
 *
 * The commit index of the message that brought the latest one cannot serve instead: a leader that
 * has just restarted sends both changes without knowing that the first is committed. */
void guard_correct_rollback(struct guard *guard)
{
    struct raft *raft = guard_raft(guard);
    raft_index latest = raft->configuration_uncommitted_index;
    if (latest == 0 || !guard_has_workaround(guard, GUARD_WORKAROUND_ROLLBACK)) {
        return;
    }
    const struct logged_configuration *previous = configuration_at(guard, latest - 1);
    if (previous != nullptr && previous->index > raft->configuration_committed_index) {
        CHECK(replace_configuration(previous, &raft->configuration_committed,
                                    &raft->configuration_committed_index));
    }
}

bool guard_correct_snapshot(const struct guard *guard, struct raft_snapshot *snapshot)
{
    const struct logged_configuration *logged = configuration_at(guard, snapshot->index);
    return logged != nullptr && logged->index != snapshot->configuration_index &&
           guard_has_workaround(guard, GUARD_WORKAROUND_BETWEEN) &&
           replace_configuration(logged, &snapshot->configuration, &snapshot->configuration_index);
}

/* Releases up to 0.10.0 can have stored a snapshot with a wrong configuration. The entries that the
 * log keeps behind it may have the right one. Libraft would find that too, but would wait forever
 * to apply it, and refuse all changes meanwhile.
 *
 * Like libraft, this trusts no entry before the snapshot's own configuration. A configuration from
 * beyond the snapshot is the exception: it says nothing of the snapshot, and the log has it too. */
void guard_configurations_load(struct guard *guard, struct raft_snapshot *snapshot,
                               raft_index index, const struct raft_entry *entries, size_t count)
{
    raft_index known = 0;
    if (snapshot != nullptr && snapshot->configuration_index <= snapshot->index) {
        known = snapshot->configuration_index;
        guard_configurations_begin(guard, snapshot);
    }
    for (size_t idx = 0; idx < count; idx++) {
        if (index + idx > known) {
            guard_configurations_append(guard, index + idx, &entries[idx], 1);
        }
    }
    if (snapshot != nullptr) {
        (void)guard_correct_snapshot(guard, snapshot);
    }
}
