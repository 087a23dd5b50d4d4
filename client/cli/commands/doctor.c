/* doctor: what is wrong with the cluster, as the node that is asked sees it, and what to do.
 *
 * It reads nothing but `status`. Each rule looks at one value of it; where a node does not say that
 * value (an older one, or a spare, which has no table) the rule has nothing to say either. The
 * node's own warnings (`warning_NAME` with `advice_NAME`) are findings as they stand. */
#include "client/cli/cli.h"

#include <string.h>

#define CERTIFICATE_S_MIN (7 * 24 * 3600ull) /* by then it should have renewed itself long ago */
#define GRACE_MS_MAX      600000u            /* the longest that tombstones are kept, by default */
#define WARNING_PREFIX    "warning_"
#define FIELD_NAME_LEN    128u

enum sign {
    SIGN_NO,
    SIGN_YES,
    SIGN_EMPTY,
    SIGN_FILLED,
    SIGN_NOT_ZERO,
    SIGN_BELOW, /* `limit` */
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
     "If a cluster exists, check --data, or start the node with a join token of a member. If it "
     "has one, its log says as `join_unanswered` where it looks for members: they must be reached "
     "there from this machine. Run `tenure cluster init` only if there is no cluster yet: a second "
     "one would grant the same keys."},
    {"states_differ", true, "digest_equal", SIGN_NO, 0, "digest_compared_index",
     "The states of the voters are not equal.",
     "Keep copies of all data directories before anything else: operations.md, \"Do the replicas "
     "agree?\"."},
    {"degraded", true, "degraded", SIGN_YES, 0, "redundancy_left",
     "Voters are missing, behind or out of this node's reach. As far as this node sees, so many "
     "more may fail before the cluster stops.",
     "Stop no healthy voter while that is 0. `tenure cluster members` shows who is down: start it, "
     "or let a new node join. On the leader it shows who lags, too: look at its disk."},
    {"members_down", true, "members_down", SIGN_NOT_ZERO, 0, NULL,
     "Members are down, or cut off from this node.",
     "Look on their hosts, and start them. Take one out with `tenure cluster remove` only if it "
     "will not come back."},
    {"members_full", true, "members_full", SIGN_YES, 0, "members",
     "The cluster has as many members as it can have. A newcomer waits until a spare has been dead "
     "for an hour.",
     "Take out who will not come back with `tenure cluster remove`."},
    {"members_isolated", true, "members_isolated", SIGN_NOT_ZERO, 0, NULL,
     "Members live that most of the others don't reach.",
     "Look at the network between them and the others: firewalls, routes, a broken port."},
    {"one_way", true, "members_one_way", SIGN_NOT_ZERO, 0, NULL,
     "Members are not found at the address that they advertise: they are not made voters, and are "
     "lost when the connection breaks that they have made.",
     "`tenure cluster members` shows who is one-way: correct its --advertise, or let TCP through."},
    {"name_shared", true, "name_shared", SIGN_FILLED, 0, NULL,
     "Two members have one name. At its next start one of them may end with exit code 3.",
     "Start one of them with another --name, or take it out with `tenure cluster remove`."},
    {"owner_shared", false, "owner_shared", SIGN_FILLED, 0, NULL,
     "Processes on this host write under one owner's name at the same time, so that none of them "
     "keeps the others out.",
     "Unless that is meant, give each a name of its own, made after any fork, or leave the name to "
     "the library."},
    {"no_packets", true, "members_tcp_only", SIGN_NOT_ZERO, 0, NULL,
     "Members are reached by TCP and not by UDP, so that deaths are found late.",
     "Let UDP through on the port of the nodes."},
    {"no_connections", true, "members_udp_only", SIGN_NOT_ZERO, 0, NULL,
     "Members are reached by UDP and not by TCP, so that they take no part.",
     "Let TCP through on the port of the nodes."},
    {"wall_clocks", true, "wall_clocks_agree", SIGN_NO, 0, "wall_clocks_differ_ms",
     "Wall clocks differ. Leases don't mind; certificates and the tokens of a recovery do.",
     "Let all hosts take their time from one source."},
    {"certificate", true, "certificate_left_s", SIGN_BELOW, CERTIFICATE_S_MIN, NULL,
     "The node's certificate ends soon and was not renewed.",
     "Look for a leader: it signs. Once it has ended the node can't speak with others."},
    {"old_keys", false, "old_keys", SIGN_FILLED, 0, NULL,
     "These members have not taken over the cluster's newest keys.",
     "Start those that are down. A change of the authority waits for them; one that will not come "
     "back is taken out with `tenure cluster remove`."},
    {"insecure_network", true, "insecure_network", SIGN_YES, 0, NULL,
     "Whoever reaches the port of this node can read and change what members say.",
     "Leave out --insecure-network, unless the network is closed."},
    {"state_lost", false, "state_lost_ago_ms", SIGN_BELOW, GRACE_MS_MAX, NULL,
     "The cluster was born, restored or recovered a moment ago, or met a table that a recovery had "
     "left behind. Nobody adopts what has no owner before a whole grace has passed since.",
     "Nothing: owners establish their leases again by themselves."},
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
     "Wait if it has just started. If `lag_ms` in `tenure status` does not fall, look at this "
     "node's disk (`disk_write_last_us` in `tenure metrics`) and at its link to the leader."},
    {"cut_off", "cut_off",
     "The cluster has a leader, which other members reach and this node does not. Only calls "
     "through this node fail.",
     "Repair the network between this node and the leader. If a voter reaches everyone, leadership "
     "moves there by itself."},
    {"commit_stalled", "no_writes",
     "The cluster has a leader, but it cannot commit, or only slowly. What is held stays held.",
     "Run `tenure doctor` on each voter and look for full, slow or hanging disks."},
    {"electing", "no_writes",
     "A majority of the voters is running, but none of them leads. Nobody is granted anything; "
     "what is held stays held.",
     "An election takes a second or two. If this lasts, start the voters that are down, and run "
     "`tenure doctor` on the others."},
    {"no_quorum", "no_writes",
     "The cluster has no quorum: too many voters are not running. Nobody is granted anything; what "
     "is held stays held.",
     "Start the nodes that are down. Only if you have seen on their hosts that the disks of most "
     "voters are lost: operations.md, \"When a quorum is lost\"."},
    {"unknown", "no_writes",
     "This node hears no leader, and cannot tell whether it is cut off or most voters are down. "
     "The others may be serving.",
     "Change no data on this node's word. Run `tenure doctor` on the hosts of the other voters: if "
     "one of them has a leader, repair the network. See operations.md, \"When a node has no "
     "leader\"."},
    {"local", "no_writes", "Writes through this node cannot be expected to work.",
     "See the reason and the other findings, and ask another node about the cluster."},
};

#define OUTAGE_COUNT (sizeof outages / sizeof outages[0])

static const struct tenure_field *field_of(const struct tenure_reply *reply, const char *name);
static bool applies(const struct rule *rule, const struct tenure_reply *reply);
static struct rule rule_of_outage(const struct tenure_reply *reply);
static bool rule_of_warning(const struct tenure_reply *reply, const struct tenure_field *field,
                            struct rule *out_rule);
static void add_finding(const struct cli *cli, const struct rule *rule,
                        const struct tenure_field *shown, json_t *findings);
static void show_finding(const struct rule *rule, const struct tenure_field *shown);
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
    bool healthy = true;
    json_t *findings = json_array();
    for (size_t i = 0; i < reply->field_count; i++) {
        struct rule warning;
        if (rule_of_warning(reply, &reply->fields[i], &warning)) {
            healthy = false;
            add_finding(cli, &warning, NULL, findings);
        }
    }
    struct rule outage = rule_of_outage(reply);
    if (applies(&outage, reply)) {
        healthy = false;
        add_finding(cli, &outage, field_of(reply, "reason"), findings);
    }
    for (size_t i = 0; i < RULE_COUNT; i++) {
        if (!applies(&rules[i], reply)) {
            continue;
        }
        const struct tenure_field *shown =
            field_of(reply, rules[i].shown != NULL ? rules[i].shown : rules[i].field);
        healthy = healthy && !rules[i].problem;
        add_finding(cli, &rules[i], shown, findings);
    }
    tenure_reply_free(reply);
    json_t *object = json_object();
    json_set(object, "healthy", json_boolean(healthy));
    json_set(object, "findings", findings);
    if (cli->options.json) {
        json_print(object);
    } else {
        json_decref(object);
        printf("%s\n", healthy ? "Nothing is wrong." : "See above.");
    }
    return healthy ? EXIT_CODE_DONE : EXIT_CODE_REFUSED;
}

static const struct tenure_field *field_of(const struct tenure_reply *reply, const char *name)
{
    for (size_t i = 0; i < reply->field_count; i++) {
        if (strcmp(reply->fields[i].name, name) == 0) {
            return &reply->fields[i];
        }
    }
    return NULL;
}

static bool applies(const struct rule *rule, const struct tenure_reply *reply)
{
    const struct tenure_field *field = field_of(reply, rule->field);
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
    }
    return false;
}

/* Of a node of a release without `diagnosis` only its leader says anything. */
static struct rule rule_of_outage(const struct tenure_reply *reply)
{
    const struct tenure_field *field = field_of(reply, "diagnosis");
    const struct tenure_field *leader = field_of(reply, "leader_id");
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
    const struct tenure_field *advice = field_of(reply, advice_name);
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
    if (cli->options.json) {
        json_array_append_new(findings, json_of_finding(rule, shown));
    } else {
        show_finding(rule, shown);
    }
}

/* One paragraph: a name to search for, the value, what it means, what to do. */
static void show_finding(const struct rule *rule, const struct tenure_field *shown)
{
    printf("%s ", rule->problem ? "problem" : "note");
    print_text(stdout, rule->name);
    if (shown != NULL) {
        printf(" (%s: ", shown->name);
        print_field_value(stdout, shown);
        fputc(')', stdout);
    }
    fputs("\n    ", stdout);
    print_text(stdout, rule->what);
    fputs("\n    ", stdout);
    print_text(stdout, rule->advice);
    fputc('\n', stdout);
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
