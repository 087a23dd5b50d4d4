/* Warnings: standing problems of this node that an operator has to see to.
 *
 * Each row of the table names a problem, the function that detects it, and the remedy. The
 * functions are called whenever status or metrics are requested, so a warning ends with its cause.
 * `tenure doctor` prints whatever warnings it finds in the status; it needs no rule for each. The
 * part of the node that has the problem writes the log line.
 *
 * A note is a condition that a sound cluster can have too. It has no metric, so it fires no alert,
 * and it leaves the exit code of `doctor` alone. event_notes.c has the notes that have no state to
 * detect. */
#include "node/server/status/status.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "fsm/base/check.h"
#include "fsm/base/duration.h"
#include "fsm/base/units.h"
#include "node/api/resp/resp.h"
#include "node/net/tls/server_tls.h"
#include "node/server/base/api_port.h"
#include "node/server/base/memory_check.h"
#include "node/server/base/preflight.h"
#include "node/server/base/secret_files.h"
#include "node/server/base/web.h"
#include "node/server/status/event_notes.h"
#include "raft/timing/timeouts.h"

#define WHAT_LEN  512u
#define NAMES_LEN 512u

#define REDIS_REFUSED_NS    (600 * NS_PER_S)    /* how long a refusal by the Redis port is shown */
#define EXPIRES_SOON_S      (21ull * 24 * 3600) /* tools commonly renew 30 days before the end */
#define STARVED_NS          (3600 * NS_PER_S)   /* how long starvation is shown after its end */
#define PORT_FULL_PERCENT   80u /* below the seven eighths at which a crowded port keeps itself */
#define LEASES_FULL_PERCENT 90u
#define CERTIFICATE_COUNT   4u

/* The certificates that the operator may provide: a title for each, and its metric. */
static const char *const certificates[CERTIFICATE_COUNT][2] = {
    {"The cluster's own CA", "tenure_ca_certificate_left_seconds"},
    {"The chain of api_tls_cert", "tenure_network_certificate_left_seconds"},
    {"The chain of http_tls_cert", "tenure_http_certificate_left_seconds"},
    {"The chain of redis_tls_cert", "tenure_redis_certificate_left_seconds"},
};

struct warning {
    const char *name;
    const char *what_field;
    const char *advice_field;
    const char *metric; /* NULL for a note */
    /* Returns true while the problem exists, and then describes it in `out_what`. */
    bool (*detect)(const struct status_sources *sources, char out_what[WHAT_LEN]);
    const char *advice;
    enum replica_problem problem; /* without `detect`: the replica detects and describes it */
};

#define NAMES(name)                    name, "warning_" name, "advice_" name, "tenure_warning_" name
#define WARNING(name, detect, advice)  {NAMES(name), detect, advice, 0}
#define PROBLEM(name, problem, advice) {NAMES(name), nullptr, advice, problem}
#define NOTE(name, detect, advice) {name, "note_" name, "advice_" name, nullptr, detect, advice, 0}

static bool detect_bootstrap_waiting(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_certificate_refused(const struct status_sources *sources,
                                       char out_what[WHAT_LEN]);
static uint64_t certificate_left_s(const struct status_sources *sources, unsigned idx);
static bool detect_ca_certificate(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_port_certificate(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_voters_fewer(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_memory_limit(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_leases_limit(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_disk_full(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_disk_stalled(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_disk_slow(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_log_incomplete(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_socket_lost(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_port_full(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_port_closed(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_recovery_ignored(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_starved(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_twin(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_two_clusters(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_file_unwritten(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_redis_no_lua(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_redis_refused(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_certificate_retained(const struct status_sources *sources,
                                        char out_what[WHAT_LEN]);
static bool detect_secret_retained(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_credentials_unusable(const struct status_sources *sources,
                                        char out_what[WHAT_LEN]);
static bool detect_join_file_awaited(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_name_unresolved(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_address_not_up(const struct status_sources *sources, char out_what[WHAT_LEN]);
static bool detect_listens_on_loopback(const struct status_sources *sources,
                                       char out_what[WHAT_LEN]);
static bool stands(const struct warning *warning, const struct status_sources *sources,
                   char out_what[WHAT_LEN]);

static const struct warning warnings[] = {
    WARNING("two_clusters", detect_two_clusters,
            "Two clusters can grant the same key. Compare `tenure cluster members` on both, and "
            "choose one. Stop the nodes of the other, empty their data directories, and let them "
            "join the one that stays. See disasters.md, \"Two clusters\"."),
    WARNING("recovery_ignored", detect_recovery_ignored,
            "This cluster goes on, and that node stops by itself. Keep its supervisor from "
            "starting it, and see security.md, \"Shut a node out\". The warning ends a minute "
            "after its last contact."),
    WARNING("bootstrap_waiting", detect_bootstrap_waiting,
            "Start every node of --join, each with the same list and the same secret, and run "
            "`tenure doctor` on any that runs but does not answer. If a cluster "
            "calls this node, start it with that cluster's join token in place of "
            "--bootstrap-expect: see replacing-a-node.md. If most of your cluster's disks are "
            "lost, first stop this node, which could otherwise form a second cluster. Then recover "
            "on a node that has its data: see backup.md."),
    WARNING(
        "certificate_refused", detect_certificate_refused,
        "That node is reachable. Check the date on both hosts. If `tenure cluster members` there "
        "shows a leader and not this node, the cluster was rebuilt or has removed it: join with a "
        "new token and an empty data directory; an ephemeral node needs only the token."),
    WARNING(
        "ca_certificate", detect_ca_certificate,
        "Without a valid CA no node can join, and no node's certificate is renewed. Run `tenure "
        "cluster rotate-authority`, which replaces it with one that does not expire."),
    WARNING("port_certificate", detect_port_certificate,
            "Clients refuse an expired certificate. Replace the file and its key; the node reads "
            "them again by itself, and logs why if it cannot use them."),
    WARNING("voters_fewer", detect_voters_fewer,
            "That option sets the number of voters only for a new cluster. Run the command above, "
            "or shorten --bootstrap-expect and --join."),
    WARNING("memory_limit", detect_memory_limit,
            "From 90% of the voters' budget the leader refuses new leases in large namespaces, and "
            "at 100% in all. A large namespace need not be the one that grows. If a program leaks "
            "leases, stop it, and release them or run `tenure purge --namespace NAME`, which ends "
            "every lease there. `tenure access quota NAME --leases N` limits a namespace. "
            "Otherwise raise the memory limit or the option `memory` of each voter and standby: "
            "see sizing.md. Without that option, a node that is embedded or under `tenure run` "
            "takes a quarter of the memory."),
    WARNING("leases_limit", detect_leases_limit,
            "New leases are refused at either limit. If a program leaks leases, stop it, and "
            "release them or run `tenure purge --namespace NAME`, which ends every lease there. "
            "Otherwise run `tenure cluster set leases_max N leases_per_namespace_max M`, if the "
            "memory allows: see sizing.md. With M below N, a leak in one namespace leaves room "
            "for the others."),
    WARNING("twin", detect_twin,
            "The later process stops with exit 3; stop it yourself if it still runs, and keep its "
            "supervisor from starting it. To add a node, start it on an empty directory with "
            "--join."),
    WARNING("starved", detect_starved,
            "Calls and failovers are slower during such pauses, and holders with a short TTL may "
            "lose their leases. Raise or remove the node's CPU limit, or take load off its host. "
            "The warning ends an hour after the last pause."),
    WARNING("socket_lost", detect_socket_lost,
            "Free that path, or restart the node with another --socket. The node tries again "
            "every second; open connections keep working."),
    WARNING("port_closed", detect_port_closed,
            "Only voters and standbys get that certificate. Send its clients to those, or give "
            "this node your own with api_tls_cert or http_tls_cert: see remote.md. A port that no "
            "client needs can be left out."),
    WARNING("port_full", detect_port_full,
            "A full port refuses new clients, such as the holders of a node that has failed. Look "
            "for a client that leaks connections, or raise connections_max and the limit of open "
            "files: see sizing.md."),
    WARNING("disk_full", detect_disk_full,
            "Make room on that file system, but delete nothing in the data directory. The node "
            "continues by itself."),
    WARNING("disk_stalled", detect_disk_stalled,
            "Check that volume and the kernel log. Do not restart the node: it votes again by "
            "itself when the disk answers, and cannot start before."),
    WARNING("disk_slow", detect_disk_slow,
            "Take other load off that disk and read the kernel log, or replace the node. A leader "
            "with slow writes hands over by itself, if another voter is fit to lead."),
    WARNING("log_incomplete", detect_log_incomplete,
            "Start every voter that is down: the most complete log wins, and refills this one. "
            "Recover the cluster only if the disk of such a voter is lost."),
    PROBLEM("snapshot_damaged", REPLICA_PROBLEM_SNAPSHOT_DAMAGED,
            "This disk changed or lost a file. Check it and the kernel log, and replace the node "
            "if it happens again. The warning ends after an hour, or with a restart."),
    PROBLEM("snapshot_rejected", REPLICA_PROBLEM_SNAPSHOT_REJECTED,
            "The disk or memory of the sending node is faulty. Restart that node, or replace it "
            "if it does not start. This node keeps its log and catches up from the next leader."),
    PROBLEM("follower_stranded", REPLICA_PROBLEM_FOLLOWER_STRANDED,
            "Give that follower a faster link, lower the rate of writes or the size of the table, "
            "or replace the follower. Until it catches up the cluster has one copy less."),
    PROBLEM("snapshot_failing", REPLICA_PROBLEM_SNAPSHOT_FAILING,
            "Fix the reported error. Until then the log grows in memory and on disk; the node "
            "retries each second."),
    PROBLEM("disk_retrying", REPLICA_PROBLEM_DISK_RETRYING,
            "Fix the reported error; the node retries by itself."),
    WARNING("file_unwritten", detect_file_unwritten,
            "Remove the cause before this node is restarted, which would find that file out of "
            "date. The warning ends with the next write that succeeds."),
    WARNING("redis_no_lua", detect_redis_no_lua,
            "Put tenured-lua of this release beside tenured or into libexec/tenure, and let it use "
            "seccomp. The node tries again every 5 s. Until then it serves only the scripts that "
            "it knows by their SHA-1."),
    WARNING("redis_refused", detect_redis_refused,
            "A client that cannot renew its lock may go on as if it held it. Find the client, and "
            "see redis-reference.md for what is offered. The log has each refusal as "
            "redis_command_refused. The warning ends ten minutes after the last."),
    WARNING("certificate_retained", detect_certificate_retained,
            "Put a certificate and its own key there before you restart this node. The node reads "
            "them again by itself."),
    WARNING("secret_retained", detect_secret_retained,
            "Put the secret back into that file before you restart this node. The node reads it "
            "again every second."),
    WARNING("credentials_unusable", detect_credentials_unusable,
            "Check this host's date and its OpenSSL configuration. If the warning stays, replace "
            "the node: see replacing-a-node.md."),
    NOTE("join_file_awaited", detect_join_file_awaited,
         "Write a token from `tenure cluster invite` into that file. The node reads it by itself."),
    NOTE("name_unresolved", detect_name_unresolved,
         "Correct the name in --advertise or --join, or its entry in DNS or /etc/hosts. The node "
         "looks it up again by itself."),
    NOTE("address_not_up", detect_address_not_up,
         "Unless the host will get that address, as a floating one, correct the option and restart "
         "the node."),
    NOTE("listens_on_loopback", detect_listens_on_loopback,
         "Unless a proxy forwards the advertised address to it, remove --listen or give it an "
         "address that other hosts reach, and restart the node."),
};

#define WARNING_COUNT (sizeof warnings / sizeof warnings[0])

void status_add_warnings(const struct status_sources *sources, struct fields *out)
{
    char names[NAMES_LEN] = "";
    size_t len = 0;
    for (size_t i = 0; i < WARNING_COUNT; i++) {
        const struct warning *warning = &warnings[i];
        char what[WHAT_LEN] = "";
        if (!stands(warning, sources, what)) {
            continue;
        }
        fields_add_text(out, warning->what_field, what);
        fields_add_text(out, warning->advice_field, warning->advice);
        if (warning->metric != nullptr) {
            len += (size_t)snprintf(names + len, sizeof names - len, "%s%s", len > 0 ? ", " : "",
                                    warning->name);
            CHECK(len < sizeof names);
        }
    }
    fields_add_text(out, "warnings", names);
    event_notes_add_status(sources->event_notes,
                           sources->context->view.state != REPLICA_STATE_EMPTY, loop_clock_ns(),
                           out);
}

void status_add_warning_metrics(const struct status_sources *sources, struct fields *out)
{
    for (size_t i = 0; i < WARNING_COUNT; i++) {
        char what[WHAT_LEN];
        if (warnings[i].metric != nullptr) {
            fields_add_u64(out, warnings[i].metric, stands(&warnings[i], sources, what) ? 1 : 0);
        }
    }
    for (unsigned i = 0; i < CERTIFICATE_COUNT; i++) {
        uint64_t left_s = certificate_left_s(sources, i);
        if (left_s != UINT64_MAX) {
            fields_add_u64(out, certificates[i][1], left_s);
        }
    }
}

/* Returns the TLS of the port that has certificates[idx], or NULL if that port is off. */
static struct server_tls *port_tls(const struct status_sources *sources, unsigned idx)
{
    struct server_tls *ports[] = {api_port_tls(sources->api_port), web_tls(sources->web),
                                  resp_tls(sources->resp)};
    return ports[idx - 1];
}

/* Returns the time until certificates[idx] expires, or UINT64_MAX if the node has no such one. */
static uint64_t certificate_left_s(const struct status_sources *sources, unsigned idx)
{
    const struct keyring *keyring = sources->cluster->keyring;
    uint64_t until_s =
        idx == 0 ? keyring_ca_until_s(keyring) : server_tls_until_s(port_tls(sources, idx));
    return until_s == UINT64_MAX ? until_s : sub_or_zero_u64(until_s, keyring_now_s(keyring));
}

/* Describes those of the certificates `first` to `last` that expire soon or have expired. */
static bool describe_expiry(const struct status_sources *sources, unsigned first, unsigned last,
                            char out_what[WHAT_LEN])
{
    int len = 0;
    for (unsigned i = first; i <= last; i++) {
        uint64_t left_s = certificate_left_s(sources, i);
        if (left_s < EXPIRES_SOON_S) {
            len +=
                snprintf(out_what + len, WHAT_LEN - (size_t)len, "%s%s %s%s.", len > 0 ? " " : "",
                         certificates[i][0], left_s > 0 ? "expires in " : "has expired",
                         left_s > 0 ? duration_rough(left_s * MS_PER_S).text : "");
        }
    }
    return len > 0;
}

static bool detect_ca_certificate(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    return describe_expiry(sources, 0, 0, out_what);
}

static bool detect_port_certificate(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    return describe_expiry(sources, 1, CERTIFICATE_COUNT - 1, out_what);
}

static bool detect_bootstrap_waiting(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    const char *why = formation_why_waiting(sources->cluster->formation);
    if (why != nullptr) {
        (void)snprintf(out_what, WHAT_LEN, "No cluster yet: %.480s.", why);
    }
    return why != nullptr;
}

static bool detect_certificate_refused(const struct status_sources *sources,
                                       char out_what[WHAT_LEN])
{
    const char *why = join_why_certificate_refused(sources->cluster->join);
    if (why != nullptr) {
        (void)snprintf(out_what, WHAT_LEN, "The TLS handshake fails with %.460s.", why);
    }
    return why != nullptr;
}

/* Detects that the cluster's setting `voters` is lower than --bootstrap-expect. A higher one is no
 * mistake, since others may have joined with tokens. Only a node that has caught up with the log
 * knows the current setting. */
static bool detect_voters_fewer(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    const struct fsm *fsm = replica_fsm(sources->context->replica);
    struct dispatch_view known;
    dispatch_view(sources->context->dispatch, &known);
    if (fsm == nullptr || !fsm_bootstrapped(fsm) || known.spare || !known.ready) {
        return false;
    }
    unsigned listed = (unsigned)sources->context->config.bootstrap_expect;
    unsigned wanted = (unsigned)fsm_settings(fsm)->voters_wanted;
    (void)snprintf(out_what, WHAT_LEN,
                   "--bootstrap-expect is %u, but the cluster's setting `voters` is %u. `tenure "
                   "cluster set voters %u` raises it.",
                   listed, wanted, listed);
    return wanted < listed;
}

static bool detect_memory_limit(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    return memory_check_warns(sources->memory_check, out_what, WHAT_LEN);
}

static bool is_near_limit(uint64_t count, uint64_t limit)
{
    return limit != 0 && count * 100 >= limit * LEASES_FULL_PERCENT;
}

/* A namespace with a quota may be meant to fill it, so only the two settings count. */
static bool detect_leases_limit(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    const struct fsm *fsm = status_counted_table(sources);
    if (fsm == nullptr) {
        return false;
    }
    const struct settings *settings = fsm_settings(fsm);
    uint64_t each_max = settings->leases_per_namespace_max;
    const struct fsm_held *held = &memory_check_report(sources->memory_check)->held;
    bool is_unprotected = each_max == 0 || each_max >= settings->leases_max;
    (void)snprintf(out_what, WHAT_LEN,
                   "The cluster has %" PRIu64 " leases. `leases_max` is %" PRIu64
                   ", and `leases_per_namespace_max` is %" PRIu64 "%s.",
                   held->lease_count, settings->leases_max, each_max,
                   is_unprotected ? ", so one namespace can take them all" : "");
    memory_check_append_ranking(&held->by_count, 1, "leases", out_what, WHAT_LEN);
    return is_near_limit(held->lease_count, settings->leases_max) ||
           is_near_limit(held->most_without_quota, each_max);
}

static bool detect_disk_full(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    struct replica_view view;
    replica_view(sources->context->replica, &view);
    uint64_t wanted_mib = (view.disk_wanted_len + MIB - 1) / MIB;
    (void)snprintf(out_what, WHAT_LEN,
                   "There is no room for the log in %.400s. This warning ends once %" PRIu64
                   " MiB are free there.",
                   sources->context->config.data, wanted_mib);
    return view.disk_low;
}

static bool detect_disk_stalled(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    const struct context *context = sources->context;
    struct replica_view view;
    replica_view(context->replica, &view);
    (void)snprintf(out_what, WHAT_LEN,
                   "The disk with %.400s does not answer. This node does not vote, and "
                   "passes its clients' calls on to the others.",
                   context->config.data);
    return view.disk_stalled;
}

static bool detect_disk_slow(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    const struct context *context = sources->context;
    const char *text = replica_problem(context->replica, REPLICA_PROBLEM_DISK_SLOW);
    if (text != nullptr) {
        (void)snprintf(out_what, WHAT_LEN, "The disk of %.64s with %.300s is slow: %.100s.",
                       context->config.name[0] != '\0' ? context->config.name : "this node",
                       context->config.data, text);
    }
    return text != nullptr;
}

/* Detects a log that may lack acknowledged entries. A spare is exempt: it is sent no entries, and
 * its log is refilled before it becomes a voter. */
static bool detect_log_incomplete(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    struct replica_view view;
    replica_view(sources->context->replica, &view);
    struct dispatch_view reported;
    dispatch_view(sources->context->dispatch, &reported);
    (void)snprintf(out_what, WHAT_LEN,
                   "The log ends at entry %llu and may lack entries that this node acknowledged. "
                   "It does not vote until a leader has refilled it or all voters are running.",
                   (unsigned long long)view.last_index);
    return view.log_incomplete && !reported.spare && view.role != ROLE_SPARE;
}

static bool detect_starved(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    const struct context *context = sources->context;
    struct starvation starvation = timeouts_starvation(replica_timeouts(context->replica));
    uint64_t ago_ns = sub_or_zero_u64(loop_now_ns(context->loop), starvation.last_ns);
    (void)snprintf(out_what, WHAT_LEN, "This node repeatedly stood still for %u ms, last %u s ago.",
                   (unsigned)ns_to_ms_floor(starvation.pause_ns), (unsigned)(ago_ns / NS_PER_S));
    return starvation.last_ns != 0 && ago_ns < STARVED_NS;
}

static bool detect_twin(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    return twin_guard_describe(sources->cluster->twin_guard, out_what, WHAT_LEN);
}

static bool detect_two_clusters(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    const char *conflict = cluster_conflict(sources->cluster);
    if (conflict != nullptr) {
        (void)snprintf(out_what, WHAT_LEN, "%.500s.", conflict);
    }
    return conflict != nullptr;
}

static bool detect_socket_lost(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    const char *why = sources->api != nullptr ? api_why_unreachable(sources->api) : nullptr;
    if (why != nullptr) {
        (void)snprintf(out_what, WHAT_LEN, "New clients cannot connect: %s.", why);
    }
    return why != nullptr;
}

static bool detect_recovery_ignored(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    const char *address = generation_ignored_address(sources->cluster->generation);
    if (address != nullptr) {
        (void)snprintf(out_what, WHAT_LEN,
                       "The node at %s has run a recovery that was made on a removed node.",
                       address);
    }
    return address != nullptr;
}

static bool detect_port_closed(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    const struct config *config = &sources->context->config;
    struct keyring *keyring = sources->cluster->keyring;
    bool needs_it = (config->api[0] != '\0' && config->api_tls_cert[0] == '\0') ||
                    keyring_port_certificate_is_wanted(keyring);
    (void)snprintf(out_what, WHAT_LEN,
                   "This node has no certificate from the cluster's root, so its ports refuse the "
                   "clients that ask for one.");
    return needs_it && cluster_is_ready(sources->cluster) &&
           keyring_port_certificate(keyring) == nullptr;
}

/* Appends a sentence to `what` if the port is full or nearly so. */
static void describe_port(const char *name, uint64_t count, uint64_t limit, char what[WHAT_LEN])
{
    size_t len = strlen(what);
    if (limit > 0 && count * 100 >= limit * PORT_FULL_PERCENT) {
        (void)snprintf(what + len, WHAT_LEN - len, "%sThe %s has %u of %u connections.",
                       len > 0 ? " " : "", name, (unsigned)count, (unsigned)limit);
    }
}

/* The HTTP port is left out, since it always closes an old connection for a new one. */
static bool detect_port_full(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    out_what[0] = '\0';
    if (sources->api != nullptr) {
        struct api_stats stats;
        api_stats(sources->api, &stats);
        describe_port("socket", stats.connections, stats.connections_max, out_what);
        describe_port("network port", stats.logins, stats.logins_max, out_what);
    }
    if (sources->resp != nullptr) {
        describe_port("Redis port", resp_port_stats(sources->resp)->connections,
                      resp_connections_max(sources->resp), out_what);
    }
    return out_what[0] != '\0';
}

static bool detect_file_unwritten(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    const struct atomic_file *files[] = {
        keyring_file(sources->cluster->keyring), roster_file(sources->cluster->roster),
        seniority_file(sources->cluster->seniority), address_book_file(sources->cluster->book)};
    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++) {
        if (files[i] != nullptr && atomic_file_error(files[i]) != 0) {
            (void)snprintf(out_what, WHAT_LEN, "%.400s can't be written: %s.",
                           atomic_file_path(files[i]), strerror(atomic_file_error(files[i])));
            return true;
        }
    }
    return false;
}

static bool detect_redis_no_lua(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    const char *why = sources->resp != nullptr ? resp_why_no_lua(sources->resp) : nullptr;
    if (why != nullptr) {
        (void)snprintf(out_what, WHAT_LEN, "The Redis port runs no Lua scripts: %.400s.", why);
    }
    return why != nullptr;
}

static bool detect_redis_refused(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    const struct resp_stats *stats = sources->resp != nullptr ? resp_stats(sources->resp) : nullptr;
    if (stats == nullptr || stats->refusals.count == 0) {
        return false;
    }
    const struct resp_refusals *refusals = &stats->refusals;
    (void)snprintf(out_what, WHAT_LEN, "The Redis port has refused `%s`%s%s (%llu in all): %s.",
                   refusals->command, refusals->digest[0] != '\0' ? " of script " : "",
                   refusals->digest, (unsigned long long)refusals->count, refusals->why);
    return loop_now_ns(sources->context->loop) < stats->refused_ns + REDIS_REFUSED_NS;
}

static bool detect_certificate_retained(const struct status_sources *sources,
                                        char out_what[WHAT_LEN])
{
    for (unsigned i = 1; i < CERTIFICATE_COUNT; i++) {
        char why[SERVER_TLS_WHY_LEN];
        if (server_tls_is_retained(port_tls(sources, i), why)) {
            (void)snprintf(
                out_what, WHAT_LEN,
                "%s. A port keeps its old certificate, and this node's next start would fail.",
                why);
            return true;
        }
    }
    return false;
}

static bool detect_secret_retained(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    const char *why = secret_files_why_retained(sources->secret_files);
    if (why != nullptr) {
        (void)snprintf(out_what, WHAT_LEN,
                       "%.400s. This node keeps the last secret, and its next start would fail.",
                       why);
    }
    return why != nullptr;
}

static bool detect_credentials_unusable(const struct status_sources *sources,
                                        char out_what[WHAT_LEN])
{
    const char *why = keyring_why_unusable(sources->cluster->keyring);
    if (why != nullptr) {
        (void)snprintf(out_what, WHAT_LEN,
                       "This node cannot use its newest credentials for TLS: %.400s.", why);
    }
    return why != nullptr;
}

static bool detect_join_file_awaited(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    const char *why = join_why_refused(sources->cluster->join);
    (void)snprintf(out_what, WHAT_LEN, "This node waits for a join token in %.160s. %.300s.",
                   sources->context->config.join_file,
                   why != nullptr ? why : "That file is missing or empty");
    return seeds_awaits_token(sources->cluster->seeds);
}

static bool detect_name_unresolved(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    const char *name = nullptr;
    bool is_own = false;
    const char *why = dns_why_unresolved(sources->cluster->dns, &name, &is_own);
    if (why == nullptr) {
        return false;
    }
    bool has_address = links_address(sources->context->links)[0] != '\0';
    (void)snprintf(out_what, WHAT_LEN, "The name %.100s of %s gives no usable address: %.260s. %s",
                   name, is_own ? "--advertise" : "--join or the join token", why,
                   !is_own       ? "This node knows no leader."
                   : has_address ? "This node keeps its last address."
                                 : "Without an address this node talks to no other.");
    return true;
}

static bool detect_address_not_up(const struct status_sources *sources, char out_what[WHAT_LEN])
{
    struct preflight_option missing[PREFLIGHT_ADDRESSES_MAX];
    unsigned count = preflight_missing_addresses(&sources->context->config, missing);
    size_t len = (size_t)snprintf(out_what, WHAT_LEN,
                                  "Nobody can connect to an address that this host does not have:");
    for (unsigned i = 0; i < count; i++) {
        len += (size_t)snprintf(out_what + len, WHAT_LEN - len, " --%s %.64s%s", missing[i].name,
                                missing[i].value, i + 1 < count ? "," : ".");
    }
    return count > 0;
}

/* A connection from a peer shows that a proxy forwards the advertised address. */
static bool detect_listens_on_loopback(const struct status_sources *sources,
                                       char out_what[WHAT_LEN])
{
    const struct config *config = &sources->context->config;
    struct link_stats stats;
    link_stats(sources->context->links, &stats);
    (void)snprintf(out_what, WHAT_LEN,
                   "This node advertises %.64s, but listens only on %.64s, which other hosts "
                   "cannot reach. No node has connected to it.",
                   config->advertise, config->listen);
    return node_config_needs_proxy(config) && stats.accepted == 0;
}

static bool stands(const struct warning *warning, const struct status_sources *sources,
                   char out_what[WHAT_LEN])
{
    if (warning->detect != nullptr) {
        return warning->detect(sources, out_what);
    }
    const char *text = replica_problem(sources->context->replica, warning->problem);
    if (text != nullptr) {
        (void)snprintf(out_what, WHAT_LEN, "%c%.500s.", toupper((unsigned char)text[0]), text + 1);
    }
    return text != nullptr;
}
