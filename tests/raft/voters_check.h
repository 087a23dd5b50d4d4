/* Checks that a node's members are those of the last configuration in its log, and that its stored
 * snapshot has the last configuration that it covers.
 *
 * The check does not ask the guard, whose records it tests. It notes each configuration as a leader
 * creates it. By Raft's log matching, a log contains that entry if it has the same term at that
 * index, and a snapshot does if the entry was committed. So one check serves one cluster, and must
 * see each node after each of its steps. */
#ifndef TESTS_RAFT_VOTERS_CHECK_H_
#define TESTS_RAFT_VOTERS_CHECK_H_

#include "raft/replica/replica.h"
#include "tests/raft/fake_disk.h"

struct voters_check;

struct voters_check *voters_check_create(void);
void voters_check_destroy(struct voters_check *check);

/* Records the configuration that this node has just created, if any. voters_check_node() does that
 * too, but must know a leader's configuration before it checks a follower that has received it. */
void voters_check_note(struct voters_check *check, const struct replica *replica);

/* Returns NULL if all is well, or a sentence that is valid until the next call. */
const char *voters_check_node(struct voters_check *check, const struct replica *replica,
                              const struct fake_disk *disk);

#endif
