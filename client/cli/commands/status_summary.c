/* `status` at a terminal. A line whose fields the node does not report is left out. */
#include "client/cli/commands/status_summary.h"

#include <inttypes.h>
#include <string.h>

#include "client/cli/commands/doctor.h"
#include "client/cli/screen.h"

#define NAMES_DEADLINE_MS 1000u

static void print_verdict(const struct tenure_reply *status);
static void print_node(const struct tenure_reply *status, const struct tenure_reply *members);
static void print_cluster(const struct tenure_reply *status, const struct tenure_reply *members);
static void print_memory(const struct tenure_reply *status);
static void print_member(const char *id, const struct tenure_reply *members);
static void print_label(const char *label);
static void print_count(const char *before, uint64_t count, const char *noun);

void status_summary_print(const struct cli *cli, const struct tenure_reply *status)
{
    struct tenure_reply *members = nullptr;
    const struct tenure_call call = {.deadline_ms = NAMES_DEADLINE_MS};
    (void)tenure_members(cli->client, &call, &members, nullptr);
    print_verdict(status);
    print_node(status, members);
    if (reply_text(status, "cluster_id")[0] != '\0') {
        print_cluster(status, members);
    }
    print_label("Version");
    print_text(stdout, reply_text(status, "version"));
    putchar('\n');
    tenure_reply_free(members);
}

static void print_verdict(const struct tenure_reply *status)
{
    unsigned problems = doctor_problem_count(status);
    if (reply_number(status, "write") == 0) {
        screen_print(COLOUR_RED, "Unavailable");
        fputs(": ", stdout);
        print_text(stdout, reply_text(status, "reason"));
    } else {
        bool is_degraded = reply_number(status, "degraded") != 0;
        screen_print(problems == 0 ? COLOUR_GREEN : COLOUR_YELLOW, problems == 0 ? "Healthy"
                                                                   : is_degraded ? "Degraded"
                                                                                 : "Warning");
        uint64_t spare = reply_number(status, "redundancy_left");
        fputs(": the cluster accepts writes", stdout);
        if (spare == 0 && reply_number(status, "voters") > 0) { /* no voters: not known here */
            fputs(", but cannot survive the loss of a voter", stdout);
        } else if (spare > 0) {
            print_count(" and can survive the loss of ", spare, "voter");
        }
    }
    puts(".");
    if (problems > 0) {
        print_count("Run `tenure doctor` for advice on ", problems, "problem");
        puts(".");
    }
    putchar('\n');
}

static void print_node(const struct tenure_reply *status, const struct tenure_reply *members)
{
    print_label("Node");
    print_member(reply_text(status, "node_id"), members);
    printf(", up %s\n", duration_rough(reply_number(status, "uptime_ms")).text);
    print_label("Role");
    print_text(stdout, reply_text(status, "role"));
    fputs(", ", stdout);
    print_text(stdout, reply_text(status, "state"));
    puts(reply_number(status, "ready") != 0 ? ", ready" : ", not ready");
    print_label("Address");
    print_text(stdout, reply_text(status, "address"));
    fputs(reply_number(status, "tls") != 0 ? ", mTLS" : ", plaintext", stdout);
    uint64_t left_s = reply_number(status, "certificate_left_s");
    if (left_s > 0) {
        printf(", certificate expires in %s", duration_rough(left_s * MS_PER_S).text);
    }
    putchar('\n');
}

static void print_cluster(const struct tenure_reply *status, const struct tenure_reply *members)
{
    print_label("Cluster");
    print_text(stdout, reply_text(status, "cluster_id"));
    printf(", generation %" PRIu64 "\n", reply_number(status, "generation"));
    print_label("Leader");
    print_member(reply_text(status, "leader_id"), members);
    printf(", term %" PRIu64 "\n", reply_number(status, "term"));
    if (reply_number(status, "voters") == 0) {
        return; /* a spare that does not know the voters yet */
    }
    print_label("Voters");
    printf("%" PRIu64 " of %" PRIu64 " up, %" PRIu64 " wanted", reply_number(status, "voters_up"),
           reply_number(status, "voters"), reply_number(status, "voters_designed"));
    print_count("; ", reply_number(status, "standbys"), "standby");
    print_count("; ", reply_number(status, "members"), "member");
    puts(" in all");
    if (reply_field(status, "leases_own") != nullptr) {
        print_label("Leases");
        printf("%" PRIu64 " held", reply_number(status, "leases_own"));
        print_count(", ", reply_number(status, "leases_del"), "teardown marker");
        putchar('\n');
    }
    if (reply_field(status, "memory_held_percent") != nullptr) {
        print_memory(status);
    }
}

static void print_memory(const struct tenure_reply *status)
{
    print_label("Memory");
    printf("%" PRIu64 "%% of a budget of %" PRIu64 " MiB",
           reply_number(status, "memory_held_percent"),
           (uint64_t)(reply_number(status, "memory_budget_bytes") / MIB));
    const char *largest = reply_text(status, "memory_largest_namespace");
    if (largest[0] != '\0') {
        fputs("; the largest namespace is ", stdout);
        print_name(stdout, largest);
    }
    putchar('\n');
}

static void print_member(const char *id, const struct tenure_reply *members)
{
    const char *name = "";
    for (size_t i = 0; members != nullptr && i < reply_row_count(members); i++) {
        struct tenure_reply row = reply_row(members, i);
        name = strcmp(reply_text(&row, "id"), id) == 0 ? reply_text(&row, "name") : name;
    }
    print_name(stdout, name);
    fputs(name[0] != '\0' ? " (" : "", stdout);
    print_text(stdout, id[0] != '\0' ? id : "none");
    fputs(name[0] != '\0' ? ")" : "", stdout);
}

static void print_label(const char *label)
{
    screen_print(COLOUR_BOLD, label);
    printf("%*s", (int)(sizeof "Cluster " - strlen(label)), "");
}

static void print_count(const char *before, uint64_t count, const char *noun)
{
    printf("%s%" PRIu64 " %s%s", before, count, noun, count == 1 ? "" : "s");
}
