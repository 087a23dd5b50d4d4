/* The content of entries and snapshots.
 *
 * The bytes of a command follow from its index and term, and a configuration fits into a number.
 * So four bytes describe an entry, and an entry that is loaded at a wrong index tells its own. */
#ifndef TESTS_DISK_ENTRIES_H_
#define TESTS_DISK_ENTRIES_H_

#include <raft.h>
#include <stdint.h>

/* The node under test is a voter or a standby. Four peers always vote, so that they can elect and
 * commit without it. The other peers come and go. */
#define NODE_ID         1u
#define STEADY_ID_FIRST 2u
#define STEADY_ID_LAST  5u
#define ID_MAX          7u

/* The role of a server that is not in the configuration; the other roles are libraft's. */
#define ROLE_ABSENT 3

/* A configuration: two bits for the role of each server. */
struct members {
    uint16_t roles;
};

struct entry {
    uint8_t term;
    uint8_t type;           /* RAFT_COMMAND, RAFT_BARRIER or RAFT_CHANGE. */
    struct members members; /* Those of the last change up to and including this entry. */
};

/* Returns the configuration of entry 1, in which the node and the steady peers vote. */
struct members members_initial(void);
int members_role(struct members members, raft_id id);
struct members members_with(struct members members, raft_id id, int role);

/* Converts from and to libraft's form. The caller closes *out_configuration. */
struct members members_from(const struct raft_configuration *configuration);
void members_to(struct members members, struct raft_configuration *out_configuration);

/* Returns the configuration in the bytes of a RAFT_CHANGE; without any server if they are none. */
struct members members_decode(const struct raft_buffer *buf);

const char *address_of(raft_id id);

/* Returns the bytes of a command, from raft_malloc(). They also serve as the snapshot that ends
 * with this index and term. */
struct raft_buffer command_create(raft_index index, raft_term term);
bool command_is(const struct raft_buffer *buf, raft_index index, raft_term term);

/* Returns the index for which the command was made. */
raft_index command_index(const struct raft_buffer *buf);

/* Returns the bytes of `entry` at `index`, from raft_malloc(). */
struct raft_buffer entry_encode(struct entry entry, raft_index index);

/* Returns true if `actual` has the term, type and content of `entry` at `index`. */
bool entry_is(const struct raft_entry *actual, struct entry entry, raft_index index);

#endif
