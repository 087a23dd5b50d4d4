/* The help strings of all metrics. A new metric needs a row here; without one,
 * `pytest tests/cluster -k case_metrics` fails. */
#include "node/api/http/metric_help.h"

#include <stddef.h>
#include <string.h>

#define PREFIX  "tenure_"
#define WARNING PREFIX "warning_"

struct help_row {
    const char *name; /* the metric's name without the prefix `tenure_` */
    const char *help;
};

static const struct help_row rows[] = {
    {"build_info", "Always 1; the label has the release of this node."},
    {"ready", "1 while this node is caught up and not shutting down."},
    {"has_leader", "1 while this node knows a leader."},
    {"is_leader", "1 while this node leads."},
    {"lag_entries", "Committed entries that this follower has not applied yet."},
    {"lag_seconds", "How long this follower has trailed the leader's commit index."},
    {"voter_lag_entries_max", "On the leader, the entries that the slowest voter lacks."},
    {"voters", "Voters of the cluster."},
    {"voters_up", "Voters that are reachable and keep up."},
    {"redundancy_left", "How many more voters can fail before the quorum is lost."},
    {"degraded", "1 while a voter is missing or unhealthy."},
    {"connectivity_transfers_total", "Leadership transfers begun to a better connected voter."},

    {"leases", "Leases by state: own is held, del is being torn down."},
    {"leases_max", "The cluster's limit of leases."},
    {"tombstones", "Ended leases that are remembered."},
    {"owners", "Owners that the table knows."},
    {"permits", "Permits that leases hold, in the whole cluster."},
    {"tickets", "Waiters that stand in a queue, in the whole cluster."},
    {"table_bytes", "Approximate memory of the lease table."},
    {"memory_budget_bytes", "What the table and one snapshot of it may take."},
    {"memory_used_bytes", "What the table and one snapshot take, with the tombstones."},
    {"memory_held_bytes", "The part of the budget that this node cannot give up."},
    {"memory_largest_bytes", "What the leases of the largest namespace take of the budget."},

    {"request_duration_seconds", "Time to answer a lease call that did not ask to wait."},
    {"wait_duration_seconds", "Time to answer a lease call that asked to wait."},
    {"commit_duration_seconds", "On the leader, time from appending an entry to applying it."},
    {"disk_stalls_total", "Times that the disk left a write unanswered for 2 s."},
    {"disk_sync_duration_seconds", "Time of a synchronous write to the log."},
    {"disk_write_last_seconds", "Duration of the last log write."},
    {"disk_write_max_seconds", "Duration of the longest log write."},
    {"pause_max_seconds", "The longest time for which this node could not react."},

    {"api_connections", "Open connections of the local API."},
    {"api_connections_accepted_total", "Connections of the local API that were accepted."},
    {"api_connections_refused_total", "Connections that the local API refused as too many."},
    {"api_connections_unread_total", "Connections closed for not reading their replies."},
    {"api_messages_total", "Messages read from clients."},
    {"api_messages_refused_total", "Client connections closed for bad input."},
    {"api_input_bytes", "Bytes in the input buffers of clients."},
    {"api_kept_bytes", "Bytes in unanswered requests."},
    {"access_policy_version", "Version of the access policy that this node applies."},
    {"access_denied_total", "Requests that no access rule allowed, and that were denied."},
    {"access_audited_total", "Requests that no access rule allowed, and that were served."},
    {"access_logins_failed_total", "Wrong tokens and passwords, on all ports."},
    {"calls_total", "Calls at the socket, the network port and the JSON API."},
    {"calls_invalid_total", "Calls answered INVALID."},
    {"calls_denied_total", "Calls answered DENIED."},
    {"calls_unknown_total", "Calls and Redis commands that ended UNKNOWN."},
    {"calls_unavailable_total", "Calls and Redis commands that ended UNAVAILABLE."},
    {"calls_in_flight", "Calls that are not answered yet."},
    {"reads_total", "Linearizable reads."},
    {"reads_waited_for_due_total", "Reads that waited for an expiry."},
    {"forwards_sent_total", "Commands forwarded to the leader."},
    {"forwards_received_total", "Commands that other nodes forwarded to this one."},
    {"forwards_refused_total", "Forwarded commands that were refused."},
    {"resubmissions_total", "Commands that were sent again."},
    {"settles_total", "Requests with an unknown outcome that were settled."},
    {"settling", "Requests that are being settled."},
    {"origins_opened_total", "Sessions that this node opened to deduplicate requests."},
    {"waiting", "Calls that wait for a lease."},
    {"waiting_fair", "Calls that wait for a lease with a ticket."},
    {"tickets_withdrawn_total", "Tickets withdrawn because their caller stopped waiting."},
    {"waiting_submissions_total", "Retries of calls that wait for a lease."},
    {"waiting_in_vain_total", "Calls that waited and were finally refused."},
    {"watching", "Open watches."},
    {"watch_history_changes", "Changes kept for resuming watches."},
    {"watch_history_bytes", "Memory of the changes kept for resuming watches."},
    {"watch_changes_total", "Changes sent to watches."},
    {"watch_lists_again_total", "Watches that were told to list again."},
    {"watch_slow_total", "Watches closed as too slow."},

    {"http_connections", "Open HTTP connections."},
    {"http_connections_dropped_total", "HTTP connections closed as too slow, or to make room."},
    {"http_requests_total", "HTTP requests."},
    {"http_requests_denied_total",
     "HTTP requests refused for their password, host name or origin."},
    {"http_streams", "Open event streams of the dashboard and the JSON API."},

    {"network_connections", "Open connections of the network port."},
    {"network_connections_accepted_total", "Connections of the network port that were accepted."},
    {"network_connections_refused_total", "Connections that the network port had no room for."},
    {"network_connections_dropped_total", "Network connections closed for bad TLS or as too slow."},
    {"redis_connections", "Open connections of the Redis port."},
    {"redis_connections_accepted_total", "Connections of the Redis port that were accepted."},
    {"redis_connections_refused_total", "Connections that the Redis port had no room for."},
    {"redis_connections_dropped_total", "Redis connections closed for bad input or as too slow."},
    {"redis_commands_total", "Commands of the Redis port."},
    {"redis_errors_total", "Error replies of the Redis port."},
    {"redis_refusals_total", "Redis commands and scripts that were refused as not offered."},
    {"redis_script_refusals_total", "Those refusals that concerned a Lua script."},
    {"redis_lua_runs_total", "Attempts to run a script in the Lua process."},
    {"redis_auth_failures_total", "Wrong passwords at the Redis port."},
    {"redis_command_duration_seconds", "Time to answer a Redis command that needs the cluster."},

    {"raft_term", "The current Raft term, which each election raises."},
    {"raft_commit_index", "The last log index that this node knows to be committed."},
    {"raft_applied_index", "The last log index that this node has applied."},
    {"raft_elections_won_total", "Terms in which this node became the leader."},
    {"raft_entries_appended_total", "Entries that this node appended as the leader."},
    {"raft_entries_applied_total", "Entries applied."},
    {"raft_commands_applied_total", "Commands applied."},
    {"raft_stamps_total", "Entries that only advanced the cluster clock."},
    {"raft_read_rounds_total", "Rounds in which the leader confirmed reads."},
    {"raft_snapshots_taken_total", "Snapshots taken and stored."},
    {"raft_snapshots_sent_total", "Snapshots sent to followers."},
    {"raft_snapshots_installed_total", "Snapshots received and installed."},
    {"raft_snapshots_damaged_total", "Snapshots found damaged or missing on this disk."},
    {"raft_snapshots_rejected_total", "Snapshots that were received damaged."},
    {"raft_messages_sent_total", "Raft messages sent."},
    {"raft_messages_received_total", "Raft messages received."},
    {"raft_messages_refused_total", "Raft messages that were malformed or from a non-member."},
    {"raft_guard_cures_total", "Workarounds for libraft that were applied."},
    {"raft_batch_commands_max", "Commands in the largest entry."},
    {"digest_comparisons_total", "Comparisons of this node's state with that of the voters."},
    {"digest_differs", "1 while this node's state differs from the majority's."},

    {"members", "Members with a role."},
    {"members_down", "Members that are down."},
    {"members_isolated", "Members that are isolated."},
    {"members_one_way", "Members that are reachable in one direction only."},
    {"members_tcp_only", "Members that are reachable by TCP but not by UDP."},
    {"members_udp_only", "Members that are reachable by UDP but not by TCP."},
    {"wall_clocks_differ_seconds", "How far the wall clocks of the members differ."},
    {"certificate_left_seconds", "Time until this node's certificate expires; 0 without one."},
    {"ca_certificate_left_seconds", "Time until the operator's own CA expires."},
    {"network_certificate_left_seconds", "Time until the chain of api_tls_cert expires."},
    {"http_certificate_left_seconds", "Time until the chain of http_tls_cert expires."},
    {"redis_certificate_left_seconds", "Time until the chain of redis_tls_cert expires."},
    {"certificate_expired", "1 while this node has a certificate that has expired."},
    {"link_up", "Open connections to other nodes."},
    {"link_accepted_total", "Connections accepted from other nodes."},
    {"link_dialled_total", "Connections dialled to other nodes."},
    {"link_refused_total", "Peer connections that were refused."},
    {"link_malformed_total", "Peer connections closed for bad input."},
    {"link_frames_dropped_total", "Frames dropped for a full queue or no connection."},
    {"link_sent_bytes_total", "Bytes sent to other nodes."},
    {"link_received_bytes_total", "Bytes received from other nodes."},
    {"gossip_sent_total", "Gossip packets sent."},
    {"gossip_unsent_total", "Gossip packets that the kernel had no room for."},
    {"gossip_received_total", "Gossip packets received."},
    {"gossip_foreign_total", "Packets dropped as not gossip, or under another key."},
    {"gossip_forged_total", "Gossip packets dropped as damaged or misaddressed."},
    {"gossip_replayed_total", "Gossip packets dropped as duplicates."},
    {"gossip_refused_total", "Gossip packets dropped as malformed or from an unknown sender."},
    {"gossip_refuted_total", "Rumours about this node that it refuted."},
    {"gossip_suspected_total", "Suspicions raised against members."},
    {"gossip_deaths_total", "Members declared dead."},
    {"gossip_health", "0 while this node receives gossip well; higher is worse."},

    {"log_lines_total", "Log lines written."},
    {"log_lines_suppressed_total", "Log lines held back by the rate limit."},
    {"log_lines_dropped_total", "Log lines lost to a slow reader."},
};

const char *metric_help(const char *name)
{
    if (strncmp(name, PREFIX, strlen(PREFIX)) != 0) {
        return nullptr;
    }
    if (strncmp(name, WARNING, strlen(WARNING)) == 0) {
        return "1 while this problem stands; `tenure doctor` says what to do.";
    }
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        if (strcmp(name + strlen(PREFIX), rows[i].name) == 0) {
            return rows[i].help;
        }
    }
    return nullptr;
}
