/* Each rule looks at one value of the status; where a node does not say that value (an older one,
 * or a spare, which has no table) the rule has nothing to say either. The node's own warnings
 * (`warning_NAME` with `advice_NAME`) are findings as they stand. */
#include "client/findings/findings.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define CERTIFICATE_S_MIN (7 * 24 * 3600ull) /* by then it should have renewed itself long ago */
#define GRACE_MS_MAX      600000u            /* the longest that tombstones are kept, by default */
#define WARNING_PREFIX    "warning_"
#define FIELD_NAME_LEN    128u
#define SENTENCE_LEN      256u

enum sign {
    SIGN_NO,
    SIGN_YES,
    SIGN_EMPTY,
    SIGN_FILLED,
    SIGN_NOT_ZERO,
    SIGN_BELOW,  /* `limit` */
    SIGN_RECENT, /* below `limit`, and later than the bootstrap of the cluster */
};

static const struct rule {
    const char *name;
    bool problem; /* or a note: nothing is wrong */
    const char *field;
    enum sign sign;
    uint64_t limit;
    const char *shown; /* the value that says more; NULL: that of `field` */
    const char *what;
    const char *advice;
} rules[] = {
    {"no_cluster", true, "cluster_id", SIGN_EMPTY, 0, "reason", "This node belongs to no cluster.",
     "If a cluster exists, check --data, or start the node with a join token from `tenure cluster "
     "invite`. If it has a token, the log event `join_unanswered` lists the addresses that it "
     "cannot reach. Run `tenure cluster init` only if there is no cluster yet: a second cluster "
     "would grant the same keys."},
    {"states_differ", true, "digest_equal", SIGN_NO, 0, "digest_compared_index",
     "The voters' copies of the lease table differ.",
     "Copy all data directories before you change anything. Then see troubleshooting.md, "
     "\"Replicas differ\"."},
    {"degraded", true, "degraded", SIGN_YES, 0, "redundancy_left", NULL /* describe_voters */,
     "Run `tenure members`. Start the voters that are down, or add nodes with `tenure cluster "
     "invite`; do not stop a healthy voter while redundancy_left is 0. On the leader the list also "
     "shows which member lags: check its disk."},
    {"members_down", true, "members_down", SIGN_NOT_ZERO, 0, NULL,
     "Some members are down, or this node cannot reach them.",
     "`tenure members` names them. Start them, or repair the network. Use `tenure cluster remove` "
     "only for a member that will not come back."},
    {"members_full", true, "members_full", SIGN_YES, 0, "members",
     "The cluster has its maximum number of members. A new node must wait until a spare has been "
     "down for an hour.",
     "Remove members that will not come back with `tenure cluster remove`."},
    {"members_isolated", true, "members_isolated", SIGN_NOT_ZERO, 0, NULL,
     "Some members are running, but most of the others cannot reach them.",
     "`tenure members` shows them as isolated. Check the network between them and the others: "
     "firewalls and routes."},
    {"one_way", true, "members_one_way", SIGN_NOT_ZERO, 0, NULL,
     "Some members cannot be reached at the address that they advertise. They do not become "
     "voters, and depend on the connections that they open themselves.",
     "`tenure members` shows them as one-way. For each, correct its --advertise, or open its TCP "
     "port."},
    {"name_shared", true, "name_shared", SIGN_FILLED, 0, NULL,
     "Two members have the same name. One of them may refuse its next start with exit code 3.",
     "Restart one of them with another --name, or remove it with `tenure cluster remove`."},
    {"owner_shared", false, "owner_shared", SIGN_FILLED, 0, NULL,
     "Several processes on this host use the same owner name at once, so their leases do not "
     "exclude each other.",
     "Unless that is intended, give each process its own owner name (after any fork), or let the "
     "client library generate it."},
    {"no_packets", true, "members_tcp_only", SIGN_NOT_ZERO, 0, NULL,
     "Some members answer over TCP but not over UDP, so gossip detects their failure late.",
     "Let UDP through the firewall on the nodes' port."},
    {"no_connections", true, "members_udp_only", SIGN_NOT_ZERO, 0, NULL,
     "Some members answer over UDP but not over TCP, so they cannot replicate or forward requests.",
     "Let TCP through the firewall on the nodes' port."},
    {"wall_clocks", true, "wall_clocks_agree", SIGN_NO, 0, "wall_clocks_differ_ms",
     "The hosts' wall clocks differ by more than a minute. Leases are not affected, but "
     "certificates and the fencing tokens after a recovery depend on the wall clock.",
     "Synchronise the clocks of all hosts, for example with NTP."},
    {"certificate", true, "certificate_left_s", SIGN_BELOW, CERTIFICATE_S_MIN, NULL,
     "This node's TLS certificate has less than 7 days left and was not renewed. With an expired "
     "certificate it cannot connect to other nodes.",
     "The leader renews certificates: check with `tenure status` that this node reaches one."},
    {"old_keys", false, "old_keys", SIGN_FILLED, 0, NULL,
     "These members do not have the newest gossip key or CA yet. A CA rotation waits for them.",
     "Start those that are down, or remove them with `tenure cluster remove` if they will not come "
     "back."},
    {"insecure_network", true, "insecure_network", SIGN_YES, 0, NULL,
     "The nodes talk in plaintext. Anyone who can reach this node's port can read and forge "
     "cluster traffic.",
     "Use TLS and drop --insecure-network, unless the network is trusted: see security.md."},
    {"state_lost", false, "state_lost_ago_ms", SIGN_RECENT, GRACE_MS_MAX, NULL,
     "The cluster was restored or recovered recently, or found a node that a recovery left behind, "
     "so leases may be missing. `claim --adopt` waits a full grace period from that moment.",
     "No action is needed: the owners re-establish their leases."},
};

#define RULE_COUNT (sizeof rules / sizeof rules[0])

/* Why a node cannot write, by its `diagnosis`. The last row stands for any other value. Recovery
 * beside a cluster that still serves makes two holders of one key, so only one row leads there. */
static const struct outage {
    const char *diagnosis;
    const char *name;
    const char *what;
    const char *advice;
} outages[] = {
    {"behind", "behind",
     "The cluster has a leader, but this node has not caught up with it. Calls through this node "
     "may be slow or time out.",
     "Wait if it has just started. If `lag_ms` in `tenure status --all` does not fall, check this "
     "node's disk (`disk_write_last_us` in `tenure metrics`) and its link to the leader."},
    {"cut_off", "cut_off",
     "The cluster has a leader, which other members reach and this node does not. Only calls "
     "through this node fail.",
     "Repair the network between this node and the leader. If a voter reaches everyone, leadership "
     "moves there by itself."},
    {"commit_stalled", "no_writes",
     "The cluster has a leader, but it cannot commit, or only slowly. No lease changes hands "
     "meanwhile.",
     "Run `tenure doctor` on each voter and look for full, slow or hanging disks."},
    {"electing", "no_writes",
     "A majority of the voters is running, but none of them leads. No lease is granted or renewed "
     "until a leader is elected.",
     "An election takes a second or two. If this lasts, start the voters that are down, and run "
     "`tenure doctor` on the others."},
    {"no_quorum", "no_writes",
     "The cluster has no quorum: too many voters are down. No lease is granted or renewed until a "
     "majority is back.",
     "Start the nodes that are down. Only if you have confirmed on their hosts that most voters' "
     "disks are lost, see backup.md, \"Recover from a lost quorum\"."},
    {"unknown", "no_writes",
     "This node hears no leader, and cannot tell whether it is cut off or most voters are down. "
     "The others may be serving.",
     "Do not recover or delete anything yet. Run `tenure doctor` on the hosts of the other voters: "
     "if one of them has a leader, repair the network. See troubleshooting.md, \"No leader\"."},
    {"local", "no_writes", "Writes through this node are likely to fail.",
     "See the reason and the other findings, and run `tenure doctor` on another node."},
};

#define OUTAGE_COUNT (sizeof outages / sizeof outages[0])

static void describe_voters(const struct tenure_reply *reply, char out_text[SENTENCE_LEN]);
static bool applies(const struct rule *rule, const struct tenure_reply *reply);
static struct rule rule_of_outage(const struct tenure_reply *reply);
static bool rule_of_warning(const struct tenure_reply *reply, const struct tenure_field *field,
                            struct rule *out_rule);
static void report_finding(const struct rule *rule, const struct tenure_field *shown, finding_cb cb,
                           void *ctx);
static const struct tenure_field *find_field(const struct tenure_reply *reply, const char *name);
static uint64_t find_number(const struct tenure_reply *reply, const char *name);

unsigned findings_examine(const struct tenure_reply *status, finding_cb cb, void *ctx)
{
    unsigned problems = 0;
    for (size_t i = 0; i < status->field_count; i++) {
        struct rule warning;
        if (rule_of_warning(status, &status->fields[i], &warning)) {
            problems++;
            report_finding(&warning, NULL, cb, ctx);
        }
    }
    if (find_field(status, WARNING_PREFIX "bootstrap_waiting") != NULL) {
        return problems; /* the rules' advice is for nodes that are joined by hand */
    }
    struct rule outage = rule_of_outage(status);
    if (applies(&outage, status)) {
        problems++;
        report_finding(&outage, find_field(status, "reason"), cb, ctx);
    }
    char voters[SENTENCE_LEN];
    describe_voters(status, voters);
    for (size_t i = 0; i < RULE_COUNT; i++) {
        struct rule rule = rules[i];
        if (applies(&rule, status)) {
            rule.what = rule.what != NULL ? rule.what : voters;
            problems += rule.problem ? 1 : 0;
            report_finding(&rule, find_field(status, rule.shown != NULL ? rule.shown : rule.field),
                           cb, ctx);
        }
    }
    return problems;
}

static void describe_voters(const struct tenure_reply *reply, char out_text[SENTENCE_LEN])
{
    uint64_t up = find_number(reply, "voters_up");
    uint64_t voters = find_number(reply, "voters");
    uint64_t left = find_number(reply, "redundancy_left");
    const char *risk = left > 0           ? "The cluster can still survive the loss of a voter."
                       : up <= voters / 2 ? "That is less than a quorum."
                                          : "If one more fails, the cluster loses its quorum and "
                                            "stops granting leases.";
    (void)snprintf(out_text, SENTENCE_LEN,
                   "This node sees %" PRIu64 " of %" PRIu64 " voters up and in sync (%" PRIu64
                   " wanted). %s",
                   up, voters, find_number(reply, "voters_designed"), risk);
}

static bool applies(const struct rule *rule, const struct tenure_reply *reply)
{
    const struct tenure_field *field = find_field(reply, rule->field);
    if (field == NULL) {
        return false;
    }
    switch (rule->sign) {
    case SIGN_NO:
        return field->is_flag && field->number == 0;
    case SIGN_YES:
        return field->is_flag && field->number != 0;
    case SIGN_EMPTY:
        return field->text != NULL && field->text[0] == '\0';
    case SIGN_FILLED:
        return field->text != NULL && field->text[0] != '\0';
    case SIGN_NOT_ZERO:
        return field->number != 0;
    case SIGN_BELOW:
        return field->number < rule->limit;
    case SIGN_RECENT: /* the cluster clock starts at the bootstrap, and a restore keeps it */
        return field->number < rule->limit && field->number != find_number(reply, "clock_ms");
    }
    return false;
}

/* Of a node of a release without `diagnosis` only its leader says anything. */
static struct rule rule_of_outage(const struct tenure_reply *reply)
{
    const struct tenure_field *field = find_field(reply, "diagnosis");
    const struct tenure_field *leader = find_field(reply, "leader_id");
    bool has_leader = leader != NULL && leader->text != NULL && leader->text[0] != '\0';
    const char *diagnosis = has_leader ? "local" : "unknown";
    if (field != NULL && field->text != NULL) {
        diagnosis = field->text;
    }
    size_t idx = 0;
    while (idx + 1 < OUTAGE_COUNT && strcmp(outages[idx].diagnosis, diagnosis) != 0) {
        idx++;
    }
    return (struct rule){
        .name = outages[idx].name,
        .problem = true,
        .field = "write",
        .sign = SIGN_NO,
        .what = outages[idx].what,
        .advice = outages[idx].advice,
    };
}

/* False if the field is no warning. The rule borrows from the reply. */
static bool rule_of_warning(const struct tenure_reply *reply, const struct tenure_field *field,
                            struct rule *out_rule)
{
    if (field->text == NULL || strncmp(field->name, WARNING_PREFIX, strlen(WARNING_PREFIX)) != 0) {
        return false;
    }
    const char *name = field->name + strlen(WARNING_PREFIX);
    char advice_name[FIELD_NAME_LEN];
    (void)snprintf(advice_name, sizeof advice_name, "advice_%s", name);
    const struct tenure_field *advice = find_field(reply, advice_name);
    *out_rule = (struct rule){
        .name = name,
        .problem = true,
        .what = field->text,
        .advice = advice != NULL && advice->text != NULL ? advice->text : "Read the node's log.",
    };
    return true;
}

static void report_finding(const struct rule *rule, const struct tenure_field *shown, finding_cb cb,
                           void *ctx)
{
    if (cb != NULL) {
        cb(ctx, &(struct finding){rule->name, rule->problem, rule->what, rule->advice, shown});
    }
}

static const struct tenure_field *find_field(const struct tenure_reply *reply, const char *name)
{
    for (size_t i = 0; i < reply->field_count; i++) {
        if (strcmp(reply->fields[i].name, name) == 0) {
            return &reply->fields[i];
        }
    }
    return NULL;
}

static uint64_t find_number(const struct tenure_reply *reply, const char *name)
{
    const struct tenure_field *field = find_field(reply, name);
    return field != NULL ? field->number : 0;
}
