/* The log audit keeps a disk that has lost entries from harming more than its own node.
 *
 * Raft assumes that a node keeps what it has acknowledged. Where that may not hold, nodes compare
 * their logs, with a LOG_QUERY and the LOG_REPORT that answers it.
 *
 * An *incomplete* log may lack entries that this node has acknowledged: it was truncated at
 * startup, or the leader saw it shrink. A mark on disk records that. Such a node helps to elect a
 * candidate, itself included, only if every voter has reported where its log ends and the
 * candidate's log is the most complete. The mark is cleared when a leader has refilled the log, or
 * this node leads. The idea is that of Alagappan et al., "Protocol-Aware Recovery for
 * Consensus-Based Storage" (FAST 2018). We know only that the lost entries were the last ones, so
 * we wait for all voters.
 *
 * The other copy of a lost entry may be on a node that has been demoted since. Such a node does not
 * campaign, so it reports only the entries that may be committed. If no voter has those, nobody is
 * elected, and an operator must recover from that node. The copy may also be on a node whose
 * promotion was lost with the entry. So standbys are asked too, but not awaited for long.
 *
 * A leader may commit a lost entry after a voter has reported, so reports are collected in rounds.
 * But a report does not say which query it answers. One that is delayed until that leader has
 * restarted counts for the wrong round.
 *
 * A follower asks each leader whether it has the entries that the follower knows as committed. If
 * not, a majority has lost them, and the follower stops before they are replaced. It is marked as
 * *contradicted* and does not start again, since a later leader may not know its own log so far
 * back.
 *
 * The audit is a part of the replica, which drives it. */
#ifndef RAFT_REPLICA_LOG_AUDIT_H_
#define RAFT_REPLICA_LOG_AUDIT_H_

#include "raft/wire/message_codec.h"

struct log_audit;
struct replica;

/* Creates the log audit, which detects that this node or its leader has lost log entries. It
 * borrows `replica`. Aborts if memory runs out. */
struct log_audit *log_audit_create(struct replica *replica);
void log_audit_destroy(struct log_audit *audit);

/* Reads from the data directory whether the log is marked incomplete, which means that it may lack
 * entries that this node acknowledged. Call it after libraft has started. */
void log_audit_start(struct log_audit *audit);

bool log_audit_incomplete(const struct log_audit *audit);

/* Returns the node with the most recent log, if this one has long waited for a candidate with that
 * log although all voters have reported. Otherwise returns 0. */
uint64_t log_audit_awaited(const struct log_audit *audit);

/* Inspects a received Raft message before the guard sees it. Returns false if the caller must drop
 * the message, such as a vote that this node must not take part in because its log may lack entries
 * that it acknowledged. */
bool log_audit_admits(struct log_audit *audit, const struct raft_message *message);

/* Handles a peer's request to describe our log (LOG_QUERY), or its description of its own
 * (LOG_REPORT). Stops the node if the leader's report contradicts entries that are committed
 * here. */
void log_audit_receive(struct log_audit *audit, uint64_t peer_id, const struct message *message);

/* Notes that the link to a peer broke. If the peer is the leader, its log is compared again,
 * because it may have restarted. */
void log_audit_link_lost(struct log_audit *audit, uint64_t peer_id);

/* The on_contradicted and on_regression callbacks of struct guard_options; `ctx` is the replica.
 * The first records in the data directory that a leader lacked entries which are committed here.
 * The second notifies a follower that its log has shrunk. */
void log_audit_on_contradicted(void *ctx);
void log_audit_on_regression(void *ctx, raft_id peer_id, raft_index had, raft_index has);

/* While this node's log is marked as possibly lacking acknowledged entries, asks the voters and
 * standbys where their logs end if there is no leader, and clears the mark once a leader has
 * restored the entries. Call it in each event loop iteration of a running replica. */
void log_audit_turn(struct log_audit *audit, uint64_t now_ns);

#endif
