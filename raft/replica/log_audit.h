/* The log audit: keeps a disk that has lost entries from costing more than its own node.
 *
 * Raft assumes that a node keeps what it has acknowledged. Where that may not hold, nodes compare
 * their logs, with a LOG_QUERY and the LOG_REPORT that answers it.
 *
 * An *incomplete* log may lack entries that this node has acknowledged: the start has cut it, or
 * the leader has seen it go back. That is remembered on disk. Such a node helps to elect nobody,
 * itself included, unless it has heard from every voter where its log ends and the candidate's is
 * the most complete. The state ends when a leader has refilled the log, or this node leads. The
 * idea is that of Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage" (FAST
 * 2018); we know no more of the lost entries than that they were last, so we wait for all voters.
 *
 * A follower asks each leader whether it has the entries that are committed here. If not, a
 * majority has lost them, and the node stops before they are replaced. It is marked as
 * *contradicted* and does not start again: a later leader may not know its own log so far back.
 *
 * A part of the replica, which drives it. */
#ifndef RAFT_REPLICA_LOG_AUDIT_H_
#define RAFT_REPLICA_LOG_AUDIT_H_

#include "raft/wire/message_codec.h"

struct log_audit;
struct replica;

/* Borrows the replica. CHECKs for memory. */
struct log_audit *log_audit_create(struct replica *replica);
void log_audit_destroy(struct log_audit *audit);

/* Libraft has started: reads from the disk whether the log is incomplete. */
void log_audit_start(struct log_audit *audit);

bool log_audit_incomplete(const struct log_audit *audit);

/* Sees each message of libraft before the guard does. False: the caller drops it. */
bool log_audit_admits(struct log_audit *audit, const struct raft_message *message);

/* A LOG_QUERY or a LOG_REPORT has come. May stop the node. */
void log_audit_receive(struct log_audit *audit, uint64_t peer_id, const struct message *message);

/* The process at the other end may be another one from now on. */
void log_audit_link_lost(struct log_audit *audit, uint64_t peer_id);

/* For struct guard_options; `ctx` is the replica. */
void log_audit_on_contradicted(void *ctx);
void log_audit_on_regression(void *ctx, raft_id peer_id, raft_index had, raft_index has);

/* In each turn of a replica that runs. */
void log_audit_turn(struct log_audit *audit, uint64_t now_ns);

#endif
