/* The configurations are kept in the order of their creation, which is their order in every log. */
#include "tests/raft/voters_check.h"

#include <stdio.h>
#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/hash.h"
#include "raft/replica/replica_internal.h"

struct created {
    raft_index index;
    raft_term term;
    uint64_t members; /* a hash of their ids and roles */
    bool committed;
};

struct voters_check {
    struct created *created;
    size_t count;
    char failure[160];
};

struct voters_check *voters_check_create(void)
{
    return xcalloc(1, sizeof(struct voters_check));
}

void voters_check_destroy(struct voters_check *check)
{
    free(check->created);
    free(check);
}

static uint64_t members_hash(const struct raft_configuration *configuration)
{
    uint64_t hash = 0;
    for (unsigned idx = 0; idx < configuration->n; idx++) {
        const struct raft_server *server = &configuration->servers[idx];
        const uint64_t words[] = {server->id, (uint64_t)server->role};
        hash = hash64(hash, words, sizeof words);
    }
    return hash;
}

static raft_index latest_index(const struct raft *raft)
{
    return max_u64(raft->configuration_uncommitted_index, raft->configuration_committed_index);
}

/* A node creates the first configuration when it bootstraps, and the others as leader. */
static void note_creation(struct voters_check *check, const struct replica *replica)
{
    const struct raft *raft = &replica->raft;
    raft_index index = latest_index(raft);
    raft_term term = guard_entry_term(replica->guard, index);
    bool is_first = index == 1 && check->count == 0;
    if (!is_first && (raft->state != RAFT_LEADER || term != raft->current_term)) {
        return;
    }
    for (size_t idx = check->count; idx > 0; idx--) {
        if (check->created[idx - 1].index == index && check->created[idx - 1].term == term) {
            return;
        }
    }
    check->created = xrealloc(check->created, (check->count + 1) * sizeof *check->created);
    check->created[check->count++] = (struct created){
        .index = index, .term = term, .members = members_hash(&raft->configuration)};
}

/* Returns the last configuration that the node has at or before `limit`, with index 0 if there is
 * none. */
static struct created last_configuration(struct voters_check *check, const struct replica *replica,
                                         raft_index limit)
{
    const struct raft *raft = &replica->raft;
    for (size_t idx = check->count; idx > 0; idx--) {
        struct created *created = &check->created[idx - 1];
        bool is_logged = guard_entry_term(replica->guard, created->index) == created->term;
        bool is_covered = created->committed && created->index <= raft->trail.snapshot.index;
        if (created->index <= limit && (is_logged || is_covered)) {
            created->committed = created->committed || created->index <= raft->commit_index;
            return *created;
        }
    }
    return (struct created){0};
}

void voters_check_note(struct voters_check *check, const struct replica *replica)
{
    if (replica_running(replica) && replica->raft.state == RAFT_LEADER) {
        note_creation(check, replica);
    }
}

const char *voters_check_node(struct voters_check *check, const struct replica *replica,
                              const struct fake_disk *disk)
{
    const struct raft *raft = &replica->raft;
    /* A node that installs a snapshot has no log yet, and neither votes nor campaigns. */
    if (!replica_running(replica) || raft->snapshot.installing) {
        return nullptr;
    }
    note_creation(check, replica);
    (void)last_configuration(check, replica, raft->commit_index); /* marks it as committed */
    struct created last = last_configuration(check, replica, UINT64_MAX);
    if (members_hash(&raft->configuration) != last.members) {
        (void)snprintf(check->failure, sizeof check->failure,
                       "its members are those of entry %llu, but its log has others at %llu",
                       latest_index(raft), last.index);
        return check->failure;
    }
    raft_index stored = fake_disk_snapshot_configuration_index(disk);
    struct created covered = last_configuration(check, replica, fake_disk_snapshot_index(disk));
    if (stored != covered.index) {
        (void)snprintf(check->failure, sizeof check->failure,
                       "its snapshot at %llu has the members of entry %llu, not of %llu",
                       fake_disk_snapshot_index(disk), stored, covered.index);
        return check->failure;
    }
    return nullptr;
}
