/* Builds the replies to hello, status and metrics. The field names are part of the API, are listed
 * in docs/monitoring.md, and include their units. */
#include "node/server/status/status.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/digits.h"
#include "fsm/base/phrases.h"
#include "fsm/base/units.h"
#include "node/dispatch/digest_vote.h"
#include "node/dispatch/policy_sync.h"
#include "node/server/base/api_port.h"
#include "node/server/base/memory_check.h"
#include "node/server/base/redis_port.h"
#include "node/server/base/web.h"

struct status_log {
    struct context *context;
    enum digest_vote_verdict verdict;
    uint64_t differing_index;
    uint64_t connectivity_transfers;
};

struct census {
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count;
    unsigned voters;
    uint64_t voters_wanted;
    unsigned voters_up;      /* voters that can count towards a majority */
    unsigned voters_stalled; /* voters whose disks do not answer */
    unsigned standbys;
    uint64_t voter_lag_max; /* on the leader: entries that the slowest voter lacks */
};

/* Whether writes through this node can be expected to work and, if not, the cause. */
struct diagnosis {
    /* A fixed name of the cause, for programs such as `tenure doctor`. docs/troubleshooting.md
     * lists the names. */
    const char *name;
    const char *reason; /* why writes would fail; NULL if they should work */
};

static const struct diagnosis disks_stalled = {"disks_stalled",
                                               "too few voters have a disk that answers"};

struct metric_row {
    const char *name;
    uint64_t value;
};

static void add_traffic_metrics(const struct status_sources *sources, struct fields *out);
static void add_request_metrics(const struct status_sources *sources, struct fields *out);
static void add_raft_metrics(const struct status_sources *sources, struct fields *out);
static void add_table_metrics(const struct status_sources *sources, struct fields *out);
static void add_identity(const struct status_sources *sources, const struct replica_view *view,
                         struct fields *out);
static void add_health(const struct status_sources *sources, const struct replica_view *view,
                       struct fields *out);
static void add_health_metrics(const struct status_sources *sources, struct fields *out);
static unsigned redundancy_left(const struct census *census);
static bool is_degraded(const struct census *census);
static uint64_t voters_designed(const struct status_sources *sources);
static void add_table_counts(const struct fsm *fsm, struct fields *out);
static void add_memory(const struct memory_report *memory, struct fields *out);
static void add_table(const struct status_sources *sources, struct fields *out);
static void add_digest_vote(const struct status_sources *sources, struct fields *out);
static enum digest_vote_verdict verdict_of(const struct status_sources *sources);
static const char *state_name(const struct status_sources *sources,
                              const struct replica_view *view);
static const char *why_not_consistent(enum digest_vote_verdict verdict);
static const char *why_outside(const struct status_sources *sources);
static struct diagnosis diagnose(const struct status_sources *sources,
                                 const struct replica_view *view,
                                 const struct dispatch_health *health, const struct census *census);
static struct diagnosis diagnose_no_leader(const struct status_sources *sources,
                                           const struct dispatch_health *health,
                                           const struct census *census);

void status_report_hello(const struct status_sources *sources, struct fields *out_fields)
{
    struct replica_view view;
    replica_view(sources->context->replica, &view);
    fields_add_text(out_fields, "version", TENURE_VERSION);
    fields_add_u64(out_fields, "protocol", PROTOCOL_VERSION);
    add_identity(sources, &view, out_fields);
    struct dispatch_health health;
    dispatch_health(sources->context->dispatch, &health);
    /* A client leaves a node that says false, so one that stops or is quarantined says it too. */
    fields_add_bool(out_fields, "has_leader",
                    health.leader_id != 0 && sources->context->phase == NODE_PHASE_RUNNING &&
                        verdict_of(sources) != DIGEST_VOTE_VERDICT_DIFFERS);
}

void status_report(const struct status_sources *sources, struct fields *out_fields)
{
    struct context *context = sources->context;
    context_report_stall(context); /* the request may have been delayed by a stall */
    struct replica_view view;
    replica_view(context->replica, &view);
    fields_add_text(out_fields, "version", TENURE_VERSION);
    fields_add_u64(out_fields, "protocol", PROTOCOL_VERSION);
    add_identity(sources, &view, out_fields);
    fields_add_text(out_fields, "name", context->config.name);
    fields_add_text(out_fields, "address", links_address(context->links));
    web_add_status(sources->web, out_fields);
    api_port_add_status(sources->api_port, out_fields);
    redis_port_add_status(sources->resp, out_fields);
    fields_add_u64(out_fields, "pid", (uint64_t)getpid());
    fields_add_u64(out_fields, "uptime_ms",
                   ns_to_ms_floor(loop_now_ns(context->loop) - context->start_ns));
    add_health(sources, &view, out_fields);
    fields_add_u64(out_fields, "term", view.term);
    fields_add_u64(out_fields, "commit_index", view.commit_index);
    fields_add_u64(out_fields, "applied_index", view.applied_index);
    fields_add_u64(out_fields, "last_index", view.last_index);
    fields_add_u64(out_fields, "clock_lost_ms", view.clock_lost_ms);
    fields_add_bool(out_fields, "tls", node_config_uses_tls(&context->config));
    if (node_config_uses_tls(&context->config)) {
        if (keyring_credentials(sources->cluster->keyring)->certificate.len > 0) {
            fields_add_u64(out_fields, "certificate_left_s",
                           keyring_certificate_left_s(sources->cluster->keyring));
        }
        fields_add_u64(out_fields, "trust_version",
                       keyring_credentials(sources->cluster->keyring)->trust_version);
    }
    char key[DISCOVERY_KEY_MARK_LEN];
    discovery_key_mark(sources->cluster->discovery, key);
    fields_add_text(out_fields, "gossip_key", key);
    fields_add_bool(out_fields, "insecure_network", context->config.insecure_network);
    status_add_members(sources, out_fields);
    struct service_stats service;
    service_stats(sources->service, &service);
    fields_add_u64(out_fields, "owners_shared", service.owners_shared);
    fields_add_text(out_fields, "owner_shared", service.owner_shared);
    fields_add_u64(out_fields, "memory_bytes", dispatch_memory(context->dispatch)->memory_len);
    add_table(sources, out_fields);
    status_add_warnings(sources, out_fields);
}

void status_report_metrics(const struct status_sources *sources, struct fields *out_fields)
{
    context_report_stall(sources->context);
    add_health_metrics(sources, out_fields);
    add_traffic_metrics(sources, out_fields);
    add_request_metrics(sources, out_fields);
    add_raft_metrics(sources, out_fields);
    add_table_metrics(sources, out_fields);
    web_add_metrics(sources->web, out_fields);
    api_port_add_metrics(sources->api_port, out_fields);
    redis_port_add_metrics(sources->resp, out_fields);
    status_add_member_metrics(sources, out_fields);
    status_add_warning_metrics(sources, out_fields);
}

struct status_log *status_log_create(struct context *context)
{
    struct status_log *status_log = xmalloc(sizeof *status_log);
    *status_log = (struct status_log){.context = context};
    return status_log;
}

void status_log_destroy(struct status_log *status_log)
{
    free(status_log);
}

void status_log_view(struct status_log *status_log)
{
    struct context *context = status_log->context;
    CHECK(context->dispatch != nullptr);
    struct replica_view view;
    replica_view(context->replica, &view);
    const struct replica_view *last = &context->view;
    if (view.term != last->term || view.leader_id != last->leader_id || view.role != last->role ||
        view.serving != last->serving || view.leader != last->leader) {
        const struct log_field fields[] = {
            log_u64("term", view.term),
            log_id("leader", view.leader_id),
            log_text("role", role_name(view.role)),
            log_text("leads", view.leader ? "yes" : "no"),
            log_text("serving", view.serving ? "yes" : "no"), /* only a leader can be serving */
        };
        unsigned count = sizeof fields / sizeof fields[0];
        log_write(context->log, LOG_LEVEL_INFO, "view", fields, view.leader ? count : count - 1);
    }
    struct dispatch_stats stats;
    dispatch_stats(context->dispatch, &stats);
    if (stats.connectivity_transfers != status_log->connectivity_transfers) {
        status_log->connectivity_transfers = stats.connectivity_transfers;
        LOG_EVENT(context->log, LOG_LEVEL_WARN, "leadership_transfer",
                  log_text("why", view.disk_slow
                                      ? "this node's disk is slow"
                                      : "another voter is better connected than this node"));
    }
}

void status_log_consistency(struct status_log *status_log)
{
    const struct digest_vote *digest_vote = dispatch_digest_vote(status_log->context->dispatch);
    const struct digest_vote_finding *finding = &digest_vote->finding;
    if (finding->verdict != status_log->verdict) {
        status_log->verdict = finding->verdict;
        bool consistent = finding->verdict == DIGEST_VOTE_VERDICT_EQUAL;
        LOG_EVENT(status_log->context->log, consistent ? LOG_LEVEL_INFO : LOG_LEVEL_ERROR,
                  consistent ? "state_agrees" : "quarantined", log_u64("index", finding->index),
                  log_id("digest_of_most", finding->digest), log_u64("heard", finding->reporters),
                  log_text("why", consistent ? "" : why_not_consistent(finding->verdict)));
    }
    if (digest_vote->differing_index != status_log->differing_index) {
        status_log->differing_index = digest_vote->differing_index;
        LOG_EVENT(status_log->context->log, LOG_LEVEL_WARN, "digest_differs",
                  log_id("peer", digest_vote->differing_id),
                  log_u64("index", digest_vote->differing_index));
    }
}

static void add_metrics(const struct metric_row *rows, size_t count, struct fields *out)
{
    for (size_t i = 0; i < count; i++) {
        fields_add_u64(out, rows[i].name, rows[i].value);
    }
}

static void add_traffic_metrics(const struct status_sources *sources, struct fields *out)
{
    struct api_stats api;
    api_stats(sources->api, &api);
    struct link_stats links;
    link_stats(sources->context->links, &links);
    struct log_stats log;
    log_stats(sources->context->log, &log);
    bool has_certificate = keyring_credentials(sources->cluster->keyring)->certificate.len > 0;
    uint64_t certificate_left_s = keyring_certificate_left_s(sources->cluster->keyring);
    const struct metric_row rows[] = {
        {"tenure_api_connections", api.connections},
        {"tenure_api_connections_accepted_total", api.connections_accepted},
        {"tenure_api_connections_refused_total", api.connections_refused},
        {"tenure_api_connections_unread_total", api.unread},
        {"tenure_api_messages_total", api.messages},
        {"tenure_api_messages_refused_total", api.refused},
        {"tenure_api_input_bytes", api.input_len},
        {"tenure_api_kept_bytes", api.retained_len},
        {"tenure_link_up", links.up},
        {"tenure_link_accepted_total", links.accepted},
        {"tenure_link_dialled_total", links.dialled},
        {"tenure_link_refused_total", links.refused},
        {"tenure_link_malformed_total", links.malformed},
        {"tenure_link_frames_dropped_total", links.dropped},
        {"tenure_link_sent_bytes_total", links.bytes_sent},
        {"tenure_link_received_bytes_total", links.bytes_received},
        {"tenure_certificate_left_seconds", certificate_left_s},
        {"tenure_certificate_expired", has_certificate && certificate_left_s == 0 ? 1 : 0},
        {"tenure_pause_max_ms", ns_to_ms_floor(sources->context->pause_max_ns)},
        {"tenure_log_lines_total", log.lines},
        {"tenure_log_lines_suppressed_total", log.suppressed},
        {"tenure_log_lines_dropped_total", log.dropped},
    };
    add_metrics(rows, sizeof rows / sizeof rows[0], out);
}

static void add_request_metrics(const struct status_sources *sources, struct fields *out)
{
    struct service_stats service;
    service_stats(sources->service, &service);
    struct dispatch_stats dispatch;
    dispatch_stats(sources->context->dispatch, &dispatch);
    const struct call_meter *meter = sources->meter;
    const struct metric_row rows[] = {
        {"tenure_calls_total", meter->calls},
        {"tenure_calls_invalid_total", meter->invalid},
        {"tenure_calls_denied_total", meter->denied},
        {"tenure_calls_in_flight", service.in_flight},
        {"tenure_calls_unknown_total", meter->unknown},
        {"tenure_calls_unavailable_total", meter->unavailable},
        {"tenure_forwards_sent_total", dispatch.forwards_sent},
        {"tenure_forwards_received_total", dispatch.forwards_received},
        {"tenure_forwards_refused_total", dispatch.forwards_refused},
        {"tenure_resubmissions_total", dispatch.resubmissions},
        {"tenure_settles_total", dispatch.settles},
        {"tenure_settling", dispatch.settling},
        {"tenure_origins_opened_total", dispatch.origins},
        {"tenure_waiting", dispatch.waiters.waiting},
        {"tenure_waiting_fair", dispatch.waiters.fair},
        {"tenure_waiting_submissions_total", dispatch.waiters.submissions},
        {"tenure_waiting_in_vain_total", dispatch.waiters.in_vain},
        {"tenure_tickets_withdrawn_total", dispatch.withdrawals},
        {"tenure_watching", dispatch.watchers.watchers},
        {"tenure_watch_history_changes", dispatch.watchers.history},
        {"tenure_watch_history_bytes", dispatch.watchers.history_len},
        {"tenure_watch_changes_total", dispatch.watchers.changes},
        {"tenure_watch_lists_again_total", dispatch.watchers.lists_again},
        {"tenure_watch_slow_total", dispatch.watchers.slow},
        {"tenure_reads_total", dispatch.reads},
        {"tenure_reads_waited_for_due_total", dispatch.reads_waited_due},
    };
    add_metrics(rows, sizeof rows / sizeof rows[0], out);
    fields_add_histogram(out, "tenure_request_duration_seconds", &meter->durations);
    fields_add_histogram(out, "tenure_wait_duration_seconds", &meter->waits);
}

static void add_raft_metrics(const struct status_sources *sources, struct fields *out)
{
    struct replica_stats raft;
    replica_stats(sources->context->replica, &raft);
    struct replica_view view;
    replica_view(sources->context->replica, &view);
    const struct metric_row rows[] = {
        {"tenure_raft_entries_appended_total", raft.entries_appended},
        {"tenure_raft_entries_applied_total", raft.entries_applied},
        {"tenure_raft_commands_applied_total", raft.commands_applied},
        {"tenure_raft_stamps_total", raft.stamps},
        {"tenure_raft_read_rounds_total", raft.read_rounds},
        {"tenure_raft_snapshots_taken_total", raft.snapshots_taken},
        {"tenure_raft_snapshots_sent_total", raft.snapshots_sent},
        {"tenure_raft_snapshots_installed_total", raft.snapshots_installed},
        {"tenure_raft_snapshots_damaged_total", raft.snapshots_damaged},
        {"tenure_raft_snapshots_rejected_total", raft.snapshots_rejected},
        {"tenure_raft_elections_won_total", raft.elections},
        {"tenure_raft_messages_sent_total", raft.messages_sent},
        {"tenure_raft_messages_received_total", raft.messages_received},
        {"tenure_raft_messages_refused_total", raft.messages_refused},
        {"tenure_raft_guard_cures_total", raft.guard_workarounds},
        {"tenure_digest_comparisons_total",
         dispatch_digest_vote(sources->context->dispatch)->comparisons},
        {"tenure_digest_differs", verdict_of(sources) == DIGEST_VOTE_VERDICT_EQUAL ? 0 : 1},
        {"tenure_raft_batch_commands_max", raft.batch_len_max},
        {"tenure_disk_stalls_total", raft.disk_stalls},
        {"tenure_disk_write_last_us", raft.disk_write_last_us},
        {"tenure_disk_write_max_us", raft.disk_write_max_us},
        {"tenure_raft_term", view.term},
        {"tenure_raft_commit_index", view.commit_index},
        {"tenure_raft_applied_index", view.applied_index},
        {"tenure_is_leader", view.leader ? 1 : 0},
    };
    add_metrics(rows, sizeof rows / sizeof rows[0], out);
    fields_add_histogram(out, "tenure_commit_duration_seconds", &raft.commits);
    fields_add_histogram(out, "tenure_disk_sync_duration_seconds", &raft.disk_writes);
}

static void add_table_metrics(const struct status_sources *sources, struct fields *out)
{
    const struct fsm *fsm = status_counted_table(sources);
    if (fsm == nullptr) {
        return;
    }
    struct fsm_stats stats;
    fsm_stats(fsm, &stats);
    const struct memory_report *memory = memory_check_report(sources->memory_check);
    const struct metric_row rows[] = {
        {"tenure_leases_own", stats.leases_own},
        {"tenure_leases_del", stats.leases_del},
        {"tenure_leases_max", fsm_settings(fsm)->leases_max},
        {"tenure_tombstones", stats.tombstones},
        {"tenure_owners", stats.owners},
        {"tenure_permits", stats.permits},
        {"tenure_tickets", stats.tickets},
        {"tenure_table_bytes", stats.memory_len},
        {"tenure_memory_budget_bytes", memory->budget_len},
        {"tenure_memory_used_bytes", memory->used_len},
        {"tenure_memory_held_bytes", memory->held_len},
        {"tenure_memory_largest_bytes", memory->held.by_cost.ranks[0].size},
    };
    add_metrics(rows, sizeof rows / sizeof rows[0], out);
}

/* Counts the voters, the standbys and the voters that are up. The leader knows which voters keep up
 * with the log, and reports that to the others. A follower combines that report with what it sees
 * itself. A spare has no current configuration, so it repeats the leader's figures, and counts its
 * own connections only while it has no report. */
static void take_census(const struct status_sources *sources, const struct replica_view *view,
                        struct census *out_census)
{
    *out_census = (struct census){0};
    out_census->count = roster_configuration(sources->cluster->roster, out_census->members);
    bool announced = out_census->count == 0;
    if (announced) {
        out_census->count = roster_announced(sources->cluster->roster, out_census->members);
    }
    struct dispatch_health health;
    dispatch_health(sources->context->dispatch, &health);
    for (unsigned i = 0; i < out_census->count; i++) {
        const struct replica_member *member = &out_census->members[i];
        bool self = member->id == view->node_id;
        bool up = self ? !health.behind : links_peer_up(sources->context->links, member->id);
        up = up || (announced && health.leader_reports);
        bool stalled =
            self ? view->disk_stalled
                 : health_peer_has(health.peers, member->id, FRAME_CONDITION_DISK_STALLED);
        if (member->role == ROLE_VOTER) {
            uint64_t lag = sub_or_zero_u64(view->last_index, member->match_index);
            if (view->leader && !self) {
                out_census->voter_lag_max = max_u64(out_census->voter_lag_max, lag);
            }
            out_census->voters++;
            out_census->voters_up += up && !stalled ? 1 : 0;
            out_census->voters_stalled += stalled ? 1 : 0;
        } else if (member->role == ROLE_STANDBY) {
            out_census->standbys++;
        }
    }
    uint64_t reported_up = sub_or_zero_u64(out_census->voters, health.voters_missing);
    out_census->voters_up = (unsigned)min_u64(out_census->voters_up, reported_up);
    unsigned voters_up = dispatch_voters_up(sources->context->dispatch);
    if (voters_up > 0 && !view->disk_stalled) {
        out_census->voters_up = voters_up;
    }
    out_census->voters_wanted = !announced || out_census->count == 0 ? voters_designed(sources)
                                : health.voters_wanted > 0           ? health.voters_wanted
                                                                     : out_census->voters;
}

static void add_identity(const struct status_sources *, const struct replica_view *view,
                         struct fields *out)
{
    char cluster[2 * CLUSTER_ID_LEN + 1];
    hex_encode(view->identity.id, CLUSTER_ID_LEN, cluster);
    bool bootstrapped = view->state != REPLICA_STATE_EMPTY;
    fields_add_text(out, "cluster_id", bootstrapped ? cluster : "");
    fields_add_u64(out, "generation", view->identity.generation);
    if (bootstrapped) {
        fields_add_id(out, "node_id", view->node_id);
    } else {
        fields_add_text(out, "node_id", "");
    }
}

/* Returns the number of voters that the cluster's settings ask for. Falls back on this node's
 * configuration only while it has no bootstrapped table. */
static uint64_t voters_designed(const struct status_sources *sources)
{
    const struct fsm *fsm = replica_fsm(sources->context->replica);
    return fsm != nullptr && fsm_bootstrapped(fsm) ? fsm_settings(fsm)->voters_wanted
                                                   : sources->context->config.voters;
}

static void add_health(const struct status_sources *sources, const struct replica_view *view,
                       struct fields *out)
{
    struct dispatch_view known;
    dispatch_view(sources->context->dispatch, &known);
    struct dispatch_health health;
    dispatch_health(sources->context->dispatch, &health);
    struct census census;
    take_census(sources, view, &census);
    const char *inconsistency = why_not_consistent(verdict_of(sources));
    inconsistency = inconsistency != nullptr ? inconsistency : cluster_why_fenced(sources->cluster);
    const char *outside = why_outside(sources);
    bool waits = view->state == REPLICA_STATE_EMPTY && outside != nullptr;
    struct diagnosis diagnosis = inconsistency != nullptr
                                     ? (struct diagnosis){"local", inconsistency}
                                 : waits ? (struct diagnosis){"local", outside}
                                         : diagnose(sources, view, &health, &census);
    const char *reason = diagnosis.reason;
    bool reads = view->disk_full || known.writes_stalled || (known.ready && health.commit_stalled);
    const char *role = role_name(view->role);
    if (known.spare || (view->role == ROLE_NONE && roster_is_admitted(sources->cluster->roster))) {
        role = "spare"; /* known from the leader, not from a log */
    }
    fields_add_text(out, "role", role);
    fields_add_bool(out, "ephemeral", sources->context->config.ephemeral);
    fields_add_text(out, "state", state_name(sources, view));
    if (known.leader_id == 0 || (view->leader_id == 0 && health.leader_id == 0)) {
        fields_add_text(out, "leader_id", "");
    } else {
        fields_add_id(out, "leader_id", known.leader_id);
    }
    fields_add_bool(out, "live", true);
    fields_add_bool(out, "ready", cluster_is_ready(sources->cluster));
    bool is_current = !view->disk_stalled && (!view->table_stale || known.spare);
    fields_add_bool(out, "ready_voter",
                    cluster_is_ready(sources->cluster) && is_current &&
                        succession_is_complete(sources->cluster->succession));
    fields_add_bool(out, "read", reason == nullptr || (reads && inconsistency == nullptr));
    fields_add_bool(out, "write", reason == nullptr);
    /* A node that was not admitted may still have its requests served by the leader. */
    const char *reported = reason != nullptr ? reason : outside;
    fields_add_text(out, "reason", reported == nullptr ? "" : reported);
    fields_add_bool(out, "members_full", roster_is_full(sources->cluster->roster));
    fields_add_u64(out, "voters_designed", census.voters_wanted);
    fields_add_u64(out, "voters", census.voters);
    fields_add_u64(out, "voters_up", census.voters_up);
    fields_add_u64(out, "standbys", census.standbys);
    fields_add_u64(out, "redundancy_left", redundancy_left(&census));
    fields_add_bool(out, "redundant",
                    redundancy_left(&census) > 0 &&
                        (health.leader_conditions & FRAME_CONDITION_NOT_REDUNDANT) == 0 &&
                        !seniority_awaits_leader(sources->cluster->seniority));
    fields_add_bool(out, "degraded", is_degraded(&census));
    fields_add_text(out, "diagnosis", diagnosis.name);
    fields_add_u64(out, "lag_entries", health.lag_entries);
    fields_add_u64(out, "lag_ms", health.lag_ms);
}

static void add_health_metrics(const struct status_sources *sources, struct fields *out)
{
    struct replica_view view;
    replica_view(sources->context->replica, &view);
    struct dispatch_health health;
    dispatch_health(sources->context->dispatch, &health);
    struct dispatch_stats dispatch;
    dispatch_stats(sources->context->dispatch, &dispatch);
    struct census census;
    take_census(sources, &view, &census);
    const struct metric_row rows[] = {
        {"tenure_ready", cluster_is_ready(sources->cluster) ? 1 : 0},
        {"tenure_has_leader", health.leader_id != 0 ? 1 : 0},
        {"tenure_lag_entries", health.lag_entries},
        {"tenure_lag_ms", health.lag_ms},
        {"tenure_voter_lag_entries_max", census.voter_lag_max},
        {"tenure_degraded", is_degraded(&census) ? 1 : 0},
        {"tenure_connectivity_transfers_total", dispatch.connectivity_transfers},
    };
    add_metrics(rows, sizeof rows / sizeof rows[0], out);
    /* Zeros from a member that has not heard who votes would describe a cluster without voters. */
    if (census.count > 0 || view.state == REPLICA_STATE_EMPTY) {
        fields_add_u64(out, "tenure_voters", census.voters);
        fields_add_u64(out, "tenure_voters_up", census.voters_up);
        fields_add_u64(out, "tenure_redundancy_left", redundancy_left(&census));
    }
}

/* How many more voters may fail before no majority is left. */
static unsigned redundancy_left(const struct census *census)
{
    unsigned majority = census->voters / 2 + 1;
    return census->voters_up > majority ? census->voters_up - majority : 0;
}

/* Returns true if the cluster has fewer voters than it should, or a voter is down. Returns false if
 * this node knows no members. */
static bool is_degraded(const struct census *census)
{
    return census->count > 0 &&
           (census->voters < census->voters_wanted || census->voters_up < census->voters);
}

static void add_table(const struct status_sources *sources, struct fields *out)
{
    const struct fsm *fsm = replica_fsm(sources->context->replica);
    if (fsm == nullptr) {
        return;
    }
    char digest[17];
    (void)snprintf(digest, sizeof digest, "%016llx", (unsigned long long)fsm_digest(fsm));
    bool is_empty = sources->context->view.state == REPLICA_STATE_EMPTY;
    uint32_t format = policy_sync_format(dispatch_policy_sync(sources->context->dispatch));
    fields_add_u64(out, "format", is_empty ? FORMAT_FIRST : format);
    fields_add_text(out, "digest", digest);
    fields_add_u64(out, "digest_index", fsm_index(fsm));
    add_digest_vote(sources, out);
    if (status_counted_table(sources) != nullptr) {
        add_table_counts(fsm, out);
        add_memory(memory_check_report(sources->memory_check), out);
    }
}

static void add_table_counts(const struct fsm *fsm, struct fields *out)
{
    struct fsm_stats stats;
    fsm_stats(fsm, &stats);
    fields_add_u64(out, "clock_ms", fsm_clock_ms(fsm));
    fields_add_u64(out, "state_lost_ago_ms", fsm_clock_ms(fsm) - fsm_lost_ms(fsm));
    fields_add_u64(out, "token", fsm_token(fsm));
    fields_add_u64(out, "leases_own", stats.leases_own);
    fields_add_u64(out, "leases_del", stats.leases_del);
    fields_add_u64(out, "tombstones", stats.tombstones);
    fields_add_u64(out, "owners", stats.owners);
    fields_add_u64(out, "permits", stats.permits);
    fields_add_u64(out, "tickets", stats.tickets);
    fields_add_u64(out, "origins", stats.origins);
    fields_add_u64(out, "outcomes_unconfirmed", stats.outcomes);
    fields_add_u64(out, "table_bytes", stats.memory_len);
}

static void add_memory(const struct memory_report *memory, struct fields *out)
{
    fields_add_u64(out, "memory_budget_bytes", memory->budget_len);
    fields_add_u64(out, "memory_used_bytes", memory->used_len);
    fields_add_u64(out, "memory_held_bytes", memory->held_len);
    fields_add_u64(out, "memory_held_percent", memory->percent);
    fields_add_text(out, "memory_largest_namespace", memory->held.by_cost.ranks[0].name);
    fields_add_u64(out, "memory_largest_bytes", memory->held.by_cost.ranks[0].size);
}

/* Adds the result of the last comparison of the replicas' state digests (hashes of the lease table)
 * to the status. The reported log index is 0 if there has been no comparison yet. */
static void add_digest_vote(const struct status_sources *sources, struct fields *out)
{
    const struct digest_vote_finding *finding =
        &dispatch_digest_vote(sources->context->dispatch)->finding;
    uint64_t ago_ns = sub_or_zero_u64(loop_now_ns(sources->context->loop), finding->at_ns);
    fields_add_bool(out, "digest_equal", finding->verdict == DIGEST_VOTE_VERDICT_EQUAL);
    fields_add_u64(out, "digest_compared_index", finding->index);
    fields_add_u64(out, "digest_compared_ago_ms", finding->index == 0 ? 0 : ns_to_ms_floor(ago_ns));
}

static enum digest_vote_verdict verdict_of(const struct status_sources *sources)
{
    return dispatch_digest_vote(sources->context->dispatch)->finding.verdict;
}

static const char *state_name(const struct status_sources *sources, const struct replica_view *view)
{
    switch (view->state) {
    case REPLICA_STATE_EMPTY:
        return "empty";
    case REPLICA_STATE_RUNNING:
        if (verdict_of(sources) == DIGEST_VOTE_VERDICT_DIFFERS) {
            return "quarantined";
        }
        return view->leader ? "leader" : "follower";
    case REPLICA_STATE_FAILED:
        return "failed";
    case REPLICA_STATE_CLOSED:
        return "closed";
    }
    return "closed";
}

/* Returns why this node's state cannot be trusted, or NULL if the digests are consistent. */
static const char *why_not_consistent(enum digest_vote_verdict verdict)
{
    switch (verdict) {
    case DIGEST_VOTE_VERDICT_EQUAL:
        return nullptr;
    case DIGEST_VOTE_VERDICT_DIFFERS:
        return "this node's state differs from the majority's";
    case DIGEST_VOTE_VERDICT_SPLIT:
        return "the voters' states differ and no majority agrees";
    }
    return nullptr;
}

/* Returns the reason why this node has not been admitted to a cluster yet, or NULL. */
static const char *why_outside(const struct status_sources *sources)
{
    const char *waiting = formation_why_waiting(sources->cluster->formation);
    if (waiting != nullptr) {
        return waiting;
    }
    const char *refusal = join_why_refused(sources->cluster->join);
    return roster_is_excluded(sources->cluster->roster)  ? ROSTER_WHY_FULL
           : !join_is_unanswered(sources->cluster->join) ? nullptr
           : refusal != nullptr ? refusal
                                : "no cluster member answers at the --join addresses";
}

static struct diagnosis diagnose(const struct status_sources *sources,
                                 const struct replica_view *view,
                                 const struct dispatch_health *health, const struct census *census)
{
    if (view->state == REPLICA_STATE_EMPTY) {
        return (struct diagnosis){"local", "this " PHRASE_NO_CLUSTER " yet"};
    }
    if (view->state != REPLICA_STATE_RUNNING) {
        return (struct diagnosis){"local", "this node has stopped"};
    }
    if (sources->context->phase != NODE_PHASE_RUNNING) {
        return (struct diagnosis){"local", "this node is shutting down"};
    }
    if (view->transferring) {
        return (struct diagnosis){"electing", "leadership is being handed over"};
    }
    if (census->voters_stalled > 0 && 2 * census->voters_stalled >= census->voters) {
        return disks_stalled;
    }
    if (health->leader_id == 0) {
        return diagnose_no_leader(sources, health, census);
    }
    if (view->leader && !view->serving) {
        return (struct diagnosis){"commit_stalled",
                                  "the leader has not committed an entry of its term yet"};
    }
    if (view->leader && census->voters_up < census->voters / 2 + 1) {
        return (struct diagnosis){"commit_stalled",
                                  "no majority of the voters is reachable and can write"};
    }
    if (view->disk_full) {
        return (struct diagnosis){view->append_refused ? "commit_stalled" : "local", "disk full"};
    }
    if (health->commit_stalled) {
        return (struct diagnosis){"commit_stalled", "the leader cannot commit"};
    }
    struct dispatch_view known;
    dispatch_view(sources->context->dispatch, &known);
    if (known.writes_stalled) {
        return (struct diagnosis){"writes_stalled", "this node's writes get no answer"};
    }
    if (known.ready && succession_is_pending(sources->cluster->succession)) {
        return (struct diagnosis){"behind", "this node is new, and waits for its role"};
    }
    return known.ready ? (struct diagnosis){"ok", nullptr}
                       : (struct diagnosis){"behind", "not caught up with the leader yet"};
}

/* Diagnoses why this node knows no leader. Silence proves nothing, since the voters that this node
 * cannot reach may have a leader. So a quorum counts as lost only if too many voters are evidently
 * not running. */
static struct diagnosis diagnose_no_leader(const struct status_sources *sources,
                                           const struct dispatch_health *health,
                                           const struct census *census)
{
    const char *no_leader = "no leader is known";
    if (health->leader_of_peers != 0) {
        return (struct diagnosis){"cut_off", "this node is cut off from the leader"};
    }
    struct configured_member configuration[CONFIGURED_MEMBERS_MAX];
    struct members_view view = {0};
    if (discovery_gossip(sources->cluster->discovery) != nullptr) {
        discovery_members(sources->cluster->discovery, configuration, &view);
    }
    unsigned voters = 0;
    unsigned leaderless = 0;
    unsigned stopped = 0;
    for (unsigned i = 0; i < view.configuration_count; i++) {
        uint64_t id = configuration[i].id;
        if (configuration[i].role != ROLE_VOTER) {
            continue;
        }
        const struct swim_member *known = swim_find(view.swim, id);
        bool gossips = known != nullptr && known->contacted && known->answers;
        voters++;
        if (id == view.self_id || dispatch_peer_is_leaderless(sources->context->dispatch, id)) {
            leaderless++;
        } else if (links_peer_stopped(sources->context->links, id) && !gossips) {
            stopped++;
        }
    }
    unsigned majority = voters / 2 + 1;
    if (census->voters_stalled > 0 && voters < majority + census->voters_stalled + stopped) {
        return disks_stalled;
    }
    bool lost = stopped > 0 && voters - stopped < majority;
    const char *name = leaderless >= majority ? "electing" : lost ? "no_quorum" : "unknown";
    return (struct diagnosis){name, no_leader};
}
