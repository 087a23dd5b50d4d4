/* doctor: what is wrong with the cluster, as the node that is asked sees it, and what to do.
 *
 * It reads nothing but `status`. Each rule looks at one value of it; where a node does not say that
 * value (an older one, or a spare, which has no table) the rule has nothing to say either. The
 * node's own warnings (`warning_NAME` with `advice_NAME`) are findings as they stand. */
#include "client/cli/commands/doctor.h"

#include <inttypes.h>
#include <string.h>

#include "client/cli/screen.h"

#define CERTIFICATE_S_MIN (7 * 24 * 3600ull) /* by then it should have renewed itself long ago */
#define GRACE_MS_MAX      600000u            /* the longest that tombstones are kept, by default */
#define WARNING_PREFIX    "warning_"
#define FIELD_NAME_LEN    128u
#define SENTENCE_LEN      256u
#define INDENT            4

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

static unsigned examine(const struct cli *cli, const struct tenure_reply *reply, json_t *findings);
static void describe_voters(const struct tenure_reply *reply, char out_text[SENTENCE_LEN]);
static bool applies(const struct rule *rule, const struct tenure_reply *reply);
static struct rule rule_of_outage(const struct tenure_reply *reply);
static bool rule_of_warning(const struct tenure_reply *reply, const struct tenure_field *field,
                            struct rule *out_rule);
static void add_finding(const struct cli *cli, const struct rule *rule,
                        const struct tenure_field *shown, json_t *findings);
static void show_finding(const struct cli *cli, const struct rule *rule,
                         const struct tenure_field *shown);
static json_t *json_of_finding(const struct rule *rule, const struct tenure_field *shown);

enum exit_code command_doctor(struct cli *cli)
{
    struct tenure_call call = {0};
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (!no_args(cli)) {
        return EXIT_CODE_USAGE;
    }
    if (tenure_status(cli->client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    json_t *findings = json_array();
    unsigned problems = examine(cli, reply, findings);
    bool healthy = problems == 0;
    tenure_reply_free(reply);
    json_t *object = json_object();
    json_set(object, "healthy", json_boolean(healthy));
    json_set(object, "findings", findings);
    if (cli->options.json) {
        json_print(object);
    } else {
        json_decref(object);
        if (healthy || !screen_is_used(cli)) {
            puts(healthy ? "Nothing is wrong." : "See above.");
        } else {
            printf("Found %u problem%s.\n", problems, problems == 1 ? "" : "s");
        }
    }
    return healthy ? EXIT_CODE_DONE : EXIT_CODE_REFUSED;
}

unsigned doctor_problem_count(const struct tenure_reply *status)
{
    return examine(NULL, status, NULL);
}

/* Returns the number of problems. Reports each finding, unless `cli` is NULL. */
static unsigned examine(const struct cli *cli, const struct tenure_reply *reply, json_t *findings)
{
    unsigned problems = 0;
    for (size_t i = 0; i < reply->field_count; i++) {
        struct rule warning;
        if (rule_of_warning(reply, &reply->fields[i], &warning)) {
            problems++;
            add_finding(cli, &warning, NULL, findings);
        }
    }
    struct rule outage = rule_of_outage(reply);
    if (applies(&outage, reply)) {
        problems++;
        add_finding(cli, &outage, reply_field(reply, "reason"), findings);
    }
    char voters[SENTENCE_LEN];
    describe_voters(reply, voters);
    for (size_t i = 0; i < RULE_COUNT; i++) {
        struct rule rule = rules[i];
        if (applies(&rule, reply)) {
            rule.what = rule.what != NULL ? rule.what : voters;
            problems += rule.problem ? 1 : 0;
            add_finding(cli, &rule,
                        reply_field(reply, rule.shown != NULL ? rule.shown : rule.field), findings);
        }
    }
    return problems;
}

static void describe_voters(const struct tenure_reply *reply, char out_text[SENTENCE_LEN])
{
    uint64_t up = reply_number(reply, "voters_up");
    uint64_t voters = reply_number(reply, "voters");
    uint64_t left = reply_number(reply, "redundancy_left");
    const char *risk = left > 0           ? "The cluster can still survive the loss of a voter."
                       : up <= voters / 2 ? "That is less than a quorum."
                                          : "If one more fails, the cluster loses its quorum and "
                                            "stops granting leases.";
    (void)snprintf(out_text, SENTENCE_LEN,
                   "This node sees %" PRIu64 " of %" PRIu64 " voters up and in sync (%" PRIu64
                   " wanted). %s",
                   up, voters, reply_number(reply, "voters_designed"), risk);
}

static bool applies(const struct rule *rule, const struct tenure_reply *reply)
{
    const struct tenure_field *field = reply_field(reply, rule->field);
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
        return field->number < rule->limit && field->number != reply_number(reply, "clock_ms");
    }
    return false;
}

/* Of a node of a release without `diagnosis` only its leader says anything. */
static struct rule rule_of_outage(const struct tenure_reply *reply)
{
    const struct tenure_field *field = reply_field(reply, "diagnosis");
    const struct tenure_field *leader = reply_field(reply, "leader_id");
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
    const struct tenure_field *advice = reply_field(reply, advice_name);
    *out_rule = (struct rule){
        .name = name,
        .problem = true,
        .what = field->text,
        .advice = advice != NULL && advice->text != NULL ? advice->text : "Read the node's log.",
    };
    return true;
}

static void add_finding(const struct cli *cli, const struct rule *rule,
                        const struct tenure_field *shown, json_t *findings)
{
    if (cli == NULL) {
        return;
    }
    if (cli->options.json) {
        json_array_append_new(findings, json_of_finding(rule, shown));
    } else {
        show_finding(cli, rule, shown);
    }
}

/* One paragraph: a name to search for, the value, what it means, what to do. */
static void show_finding(const struct cli *cli, const struct rule *rule,
                         const struct tenure_field *shown)
{
    screen_print(rule->problem ? COLOUR_RED : COLOUR_YELLOW, rule->problem ? "problem" : "note");
    putchar(' ');
    print_text(stdout, rule->name);
    if (shown != NULL) {
        printf(" (%s: ", shown->name);
        print_field_value(stdout, shown);
        fputc(')', stdout);
    }
    putchar('\n');
    const char *const paragraphs[] = {rule->what, rule->advice};
    for (size_t i = 0; i < sizeof paragraphs / sizeof paragraphs[0]; i++) {
        printf("%*s", INDENT, "");
        if (screen_is_used(cli)) {
            screen_wrap(stdout, paragraphs[i], INDENT);
        } else {
            print_text(stdout, paragraphs[i]);
            putchar('\n');
        }
    }
}

static json_t *json_of_finding(const struct rule *rule, const struct tenure_field *shown)
{
    json_t *finding = json_object();
    json_set(finding, "name", json_text(rule->name));
    json_set(finding, "problem", json_boolean(rule->problem));
    json_set(finding, "what", json_text(rule->what));
    json_set(finding, "advice", json_text(rule->advice));
    if (shown != NULL) {
        json_set(finding, shown->name, json_of_field(shown));
    }
    return finding;
}
