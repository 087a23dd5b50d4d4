/* The node under test: libraft, the guard and raft/disk on the world's directory.
 *
 * This module stands in for raft/replica and the state machine. It tells the reference what the
 * node promises, and has it check what the node loads and applies. There is one node in a process,
 * and it is started once. */
#ifndef TESTS_DISK_NODE_H_
#define TESTS_DISK_NODE_H_

#include <raft.h>

#include "raft/guard/guard.h"
#include "tests/disk/reference.h"

/* Checks the directory, and starts from it. `on_send` gets each message of the node. Returns false
 * if a failed call has ended the start; the node must then be closed. */
bool node_start(void (*on_send)(const struct raft_message *message));

/* Closes the node, and runs the pool until that is done. */
void node_close(void);

struct raft *node_raft(void);
struct guard *node_guard(void);

/* Returns the leader's log of which the node's log is the beginning. The node's is not empty. */
const struct log *node_log(void);

/* Passes a message of the peer `id` to the node, which takes its content. */
void node_receive(raft_id id, struct raft_message *message);

/* Does what the replica does at the end of each turn of the loop. */
void node_end_turn(void);

/* Lets one step of the pool pass, and runs the jobs that are due. */
void node_run_pool(void);

/* Runs the pool until it is empty. Without any further message, each request must complete. */
void node_settle(void);

/* Starts the disk's background work, and lets a leader send its heartbeats. */
void node_tick(void);

/* Sets or clears a mark about the table, as the replica does after a comparison of digests. */
void node_change_mark(void);

/* Each of these does nothing if the node cannot do it now. Only a leader proposes. */
void node_propose_command(void);
void node_propose_change(void);
void node_take_snapshot(void);
void node_rewrite_snapshot(void); /* as the replica replaces a damaged one */
void node_read_snapshot(void);

#endif
