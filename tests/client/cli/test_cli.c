/* The command line against a node that does what a script says: exit codes (O8), options (I11, T7),
 * printing (I5), JSON. Its program is named by the first argument. */
#include <stdlib.h>

#include <dirent.h>
#include <fcntl.h>
#include <jansson.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client/rpc/base/retry.h"
#include "tests/client/fake_node.h"
#include "tests/unit.h"

#define ARGS_MAX       16u
#define OUTPUT_LEN_MAX 65536u
#define TEXT(literal)  {.base = (const uint8_t *)(literal), .len = sizeof(literal) - 1}

/* Where standard output goes. */
enum sink {
    SINK_FILE,
    SINK_CLOSED,
    SINK_FULL,
    SINK_BROKEN_PIPE,
};

struct ran {
    int code;
    char out[OUTPUT_LEN_MAX];
    char err[OUTPUT_LEN_MAX];
};

struct fixture {
    struct fake_node *node;
    struct ran ran;
};

#define HOLDER {.owner = TEXT("gateway-a"), .state = LEASE_STATE_DEL, .token = 5, .ms_left = 1200}
#define ANSWER(array)                                                                              \
    {                                                                                              \
        .kind = FAKE_STEP_ANSWER, .reply = {                                                       \
            .position = {.index = 9, .place = 1},                                                  \
            .clock_ms = 1000,                                                                      \
            .outcomes = (array),                                                                   \
            .outcome_count = sizeof(array) / sizeof(array)[0]                                      \
        }                                                                                          \
    }

static int set_up(void **state)
{
    static const struct keyed_outcome granted[] = {
        {.outcome = {.kind = OUTCOME_KIND_GRANTED, .token = 77, .expiry_ms = 31000},
         .position = {.index = 9, .place = 1},
         .clock_ms = 1000}};
    const struct fake_step step = ANSWER(granted);
    struct fixture *fixture = calloc(1, sizeof *fixture);
    CHECK(fixture != nullptr);
    fixture->node = fake_node_start(&step, 1);
    CHECK(setenv("TENURE_SOCKET", fake_node_path(fixture->node), 1) == 0);
    *state = fixture;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *fixture = *state;
    fake_node_stop(fixture->node, false);
    (void)unsetenv("TENURE_NAMESPACE");
    (void)unsetenv("TENURE_OWNER");
    free(fixture);
    return 0;
}

/* In the child. */
[[noreturn]] static void become(const char *const *args, enum sink sink, int out, int err)
{
    const char *argv[ARGS_MAX + 2] = {unit_build_path("tenure")};
    for (size_t i = 0; i < ARGS_MAX && args[i] != nullptr; i++) {
        argv[i + 1] = args[i];
    }
    int ends[2];
    int sunk = out;
    switch (sink) {
    case SINK_FILE:
        break;
    case SINK_CLOSED:
        sunk = -1;
        break;
    case SINK_FULL:
        sunk = open("/dev/full", O_WRONLY);
        break;
    case SINK_BROKEN_PIPE:
        CHECK(pipe(ends) == 0);
        (void)close(ends[0]);
        sunk = ends[1];
        break;
    }
    CHECK(dup2(err, STDERR_FILENO) >= 0);
    if (sunk >= 0) {
        CHECK(dup2(sunk, STDOUT_FILENO) >= 0);
    } else {
        (void)close(STDOUT_FILENO);
    }
    for (int fd = 3; fd < 64; fd++) {
        (void)close(fd);
    }
    char *copied[ARGS_MAX + 2] = {nullptr};
    for (size_t i = 0; argv[i] != nullptr; i++) {
        copied[i] = strdup(argv[i]);
    }
    execv(copied[0], copied);
    _exit(127);
}

static void read_back(int fd, char *out)
{
    ssize_t len = pread(fd, out, OUTPUT_LEN_MAX - 1, 0);
    CHECK(len >= 0);
    out[len] = '\0';
    (void)close(fd);
}

/* Runs the program with these arguments (ended by NULL) and waits for it. */
static struct ran *run_into(struct fixture *fixture, enum sink sink, const char *const *args)
{
    char name[2][64] = {"/tmp/tenure-test-out-XXXXXX", "/tmp/tenure-test-err-XXXXXX"};
    int out = mkstemp(name[0]);
    int err = mkstemp(name[1]);
    CHECK(out >= 0 && err >= 0);
    (void)unlink(name[0]);
    (void)unlink(name[1]);
    pid_t child = fork();
    if (child == 0) {
        become(args, sink, out, err);
    }
    int status = 0;
    CHECK(waitpid(child, &status, 0) == child);
    (void)fake_node_seen(fixture->node); /* its replies may be changed from here on */
    fixture->ran.code = WIFEXITED(status) ? WEXITSTATUS(status) : -1;
    read_back(out, fixture->ran.out);
    read_back(err, fixture->ran.err);
    return &fixture->ran;
}

#define RUN(fixture, ...) run_into(fixture, SINK_FILE, (const char *const[]){__VA_ARGS__, nullptr})

/* --- exit codes */

UNIT_WITH(test_cli__each_outcome_has_its_exit_code, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const struct {
        const char *command;
        enum outcome_kind kind;
        int code;
    } rows[] = {
        {"claim", OUTCOME_KIND_GRANTED, 0},    {"claim", OUTCOME_KIND_HELD, 1},
        {"claim", OUTCOME_KIND_TEARDOWN, 1},   {"claim", OUTCOME_KIND_GRACE, 1},
        {"renew", OUTCOME_KIND_RENEWED, 0},    {"renew", OUTCOME_KIND_LAPSED, 1},
        {"renew", OUTCOME_KIND_LOST, 1},       {"renew", OUTCOME_KIND_REESTABLISHED, 0},
        {"release", OUTCOME_KIND_RELEASED, 0}, {"release", OUTCOME_KIND_NOT_OWNER, 1},
        {"release", OUTCOME_KIND_STALE, 1},    {"claim", OUTCOME_KIND_MISMATCH, 1},
        {"claim", OUTCOME_KIND_UNKNOWN, 4},    {"claim", OUTCOME_KIND_UNAVAILABLE, 3},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct keyed_outcome outcome[] = {{.outcome = {.kind = rows[i].kind}, .clock_ms = 1000}};
        const struct fake_step step = ANSWER(outcome);
        fake_node_script(fixture->node, &step, 1);
        /* Without --ttl a renewal reads the lease first. */
        const char *ttl = strcmp(rows[i].command, "renew") == 0 ? "--ttl=30s" : nullptr;
        struct ran *ran = RUN(fixture, rows[i].command, "k", ttl);
        assert_int_equal(ran->code, rows[i].code);
        assert_non_null(strstr(ran->out, outcome_kind_name(rows[i].kind)));
    }
}

/* The node answers with `status`. If the command asks again, it gets an UNAVAILABLE that ends the
 * call, so no test needs a deadline that a busy machine could miss. */
static void script_error(struct fixture *fixture, enum status status)
{
    const struct fake_step steps[] = {
        {.kind = FAKE_STEP_ANSWER, .reply = {.status = status}},
        {.kind = FAKE_STEP_ANSWER,
         .reply = {.status = retry_retryable(status) ? STATUS_DEADLINE : status}},
    };
    fake_node_script(fixture->node, steps, 2);
}

UNIT_WITH(test_cli__each_error_has_its_exit_code, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const int codes[] = {[API_ERROR_INVALID] = 2,      [API_ERROR_UNAVAILABLE] = 3,
                                [API_ERROR_UNKNOWN] = 4,      [API_ERROR_DENIED] = 6,
                                [API_ERROR_INCOMPATIBLE] = 7, [API_ERROR_INTERNAL] = 8};
    for (int i = STATUS_OK + 1; i < STATUS_COUNT; i++) {
        enum status status = (enum status)i;
        script_error(fixture, status);
        enum api_error error = status_api_error(status);
        struct ran *ran = RUN(fixture, "take", "k", "--deadline", "20s", "--json");
        assert_int_equal(ran->code, codes[error]);
        assert_non_null(strstr(ran->err, api_error_name(error)));
        json_t *object = json_loads(ran->out, 0, nullptr);
        const char *code =
            json_string_value(json_object_get(json_object_get(object, "error"), "code"));
        assert_string_equal(code, api_error_name(error));
        json_decref(object);
    }
}

UNIT_WITH(test_cli__of_several_keys_the_worst_decides, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const struct {
        enum outcome_kind kinds[3];
        int code;
    } rows[] = {
        {{OUTCOME_KIND_RENEWED, OUTCOME_KIND_RENEWED, OUTCOME_KIND_RENEWED}, 0},
        {{OUTCOME_KIND_RENEWED, OUTCOME_KIND_LOST, OUTCOME_KIND_RENEWED}, 1},
        {{OUTCOME_KIND_UNAVAILABLE, OUTCOME_KIND_LOST, OUTCOME_KIND_RENEWED}, 3},
        {{OUTCOME_KIND_LOST, OUTCOME_KIND_UNKNOWN, OUTCOME_KIND_UNAVAILABLE}, 4},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct keyed_outcome outcomes[3] = {0};
        for (size_t j = 0; j < 3; j++) {
            outcomes[j].outcome.kind = rows[i].kinds[j];
        }
        const struct fake_step step = ANSWER(outcomes);
        fake_node_script(fixture->node, &step, 1);
        assert_int_equal(RUN(fixture, "renew", "a", "b", "c", "--ttl=30s")->code, rows[i].code);
    }
}

/* O8: what cannot be told has not succeeded. */
UNIT_WITH(test_cli__an_output_that_takes_nothing_is_an_error, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const enum sink sinks[] = {SINK_FULL, SINK_BROKEN_PIPE, SINK_CLOSED};
    static const char *const words[] = {"take", "status", "count", "list", "metrics"};
    for (size_t i = 0; i < sizeof sinks / sizeof sinks[0]; i++) {
        struct ran *ran = run_into(fixture, sinks[i], (const char *const[]){"take", "k", nullptr});
        assert_int_equal(ran->code, 8);
        assert_non_null(strstr(ran->err, "standard output"));
    }
    assert_int_equal(fake_node_seen(fixture->node).requests, 2); /* a closed one ends it before */
    const struct fake_step step = {.kind = FAKE_STEP_ANSWER, .reply = {.count = 3}};
    fake_node_script(fixture->node, &step, 1);
    for (size_t i = 1; i < sizeof words / sizeof words[0]; i++) {
        const char *const args[] = {words[i], "--json", nullptr};
        assert_int_equal(run_into(fixture, SINK_FULL, args)->code, 8);
    }
    assert_int_equal(run_into(fixture, SINK_FULL, (const char *const[]){"--help", nullptr})->code,
                     8);
}

UNIT_WITH(test_cli__no_node_is_unavailable, set_up, tear_down)
{
    struct fixture *fixture = *state;
    struct ran *ran = RUN(fixture, "take", "k", "--socket", "/nowhere", "--deadline", "50ms");
    assert_int_equal(ran->code, 3);
    assert_string_equal(ran->out, "");
    assert_non_null(
        strstr(ran->err, "tenure: UNAVAILABLE: not connected: /nowhere: no such socket"));
    assert_non_null(strstr(ran->err, "--socket or TENURE_SOCKET"));
}

/* --- options */

static const char *const unusable[][6] = {
    {"take"},
    {"frobnicate"},
    {"cluster"},
    {"cluster", "frobnicate"},
    {"take", "k", "--frobnicate"},
    {"take", "k", "--destroy"}, /* not an option of take */
    {"take", "k", "--ttl"},
    {"take", "k", "--ttl", "5"},
    {"take", "k", "--ttl", "5 sec"},
    {"take", "k", "--ttl", "5M"},
    {"take", "k", "--ttl", "5w"},
    {"take", "k", "--ttl", "0.5ms"},
    {"take", "k", "--ttl", "-5s"},
    {"take", "k", "--ttl", "+5s"},
    {"take", "k", "--ttl", " 5s"},
    {"take", "k", "--ttl", ""},
    {"take", "k", "--ttl", "inf"},
    {"take", "k", "--ttl", "nan"},
    {"take", "k", "--ttl", "1e300"},
    {"take", "k", "--ttl", "-0.0"},
    {"take", "k", "--ttl", "true"},
    {"take", "k", "--ttl", "9223372036854775808s"},
    {"take", "k", "--ttl", "18446744073709551616ms"},
    {"take", "k", "--deadline", "0ms"},
    {"take", "k", "--deadline", "9ms"},
    {"take", "k", "--deadline", "61s"},
    {"release", "k", "--if-token", "0x5"},
    {"release", "k", "--if-token", "18446744073709551616"},
    {"release", "k", "--if-token", "1", "--if-token=2"},
    {"claim", "k", "--grace", "5s"}, /* without --adopt */
    {"claim", "k", "--destroy=yes"},
    {"list", "--limit", "0"},
    {"list", "--state", "any"},
    {"list", "k"},
    {"status", "--voter"},
    {"cluster", "init", "--voters", "2"},
    {"cluster", "transfer", ""},
    {"cluster", "transfer", "--force"},
    {"cluster", "remove"},
    {"cluster", "remove", ""},
    {"cluster", "replace", "00000000000000ab", "00000000000000cd"},
    {"cluster", "leave", "00000000000000ab"},
    {"cluster", "set"},
    {"cluster", "set", "voters"},
    {"cluster", "set", "voters", "many"},
    {"cluster", "set", "replace_after", "60"},
    {"cluster", "invite", "--ttl", "1 h"},
    {"cluster", "invite", "--ttl", "0s"},
    {"cluster", "invite", "--uses", "0"},
    {"cluster", "invite", "--owner", "o"},
    {"cluster", "revoke"},
    {"cluster", "revoke", "7"},
    {"cluster", "dev"},
    {"cluster", "dev", "0"},
    {"cluster", "dev", "16"},
    {"cluster", "dev", "three"},
    {"cluster", "recover", "/var/lib/tenure"},
    {"cluster", "recover", "--dry-run=yes"},
    {"cluster", "recover", "--yes-i-know", "--yes-i-know"},
    {"snapshot", "save"},
    {"snapshot", "save", "a", "b"},
    {"snapshot", "save", "a", "--data", "b"},
    {"snapshot", "inspect"},
    {"snapshot", "restore", "a", "--yes-i-know"},
};

UNIT_WITH(test_cli__usage_is_refused_before_anything_is_asked, set_up, tear_down)
{
    struct fixture *fixture = *state;
    for (size_t i = 0; i < sizeof unusable / sizeof unusable[0]; i++) {
        struct ran *ran = run_into(fixture, SINK_FILE, unusable[i]);
        assert_int_equal(ran->code, 2);
        assert_string_equal(ran->out, "");
        assert_memory_equal(ran->err, "tenure: ", 8);
    }
    assert_int_equal(fake_node_seen(fixture->node).connections, 0);
}

/* Of `cluster` there are two dozen, of which the first word says nothing. */
UNIT_WITH(test_cli__half_a_command_is_told_how_it_goes_on, set_up, tear_down)
{
    struct fixture *fixture = *state;
    struct ran *ran = RUN(fixture, "cluster", "frobnicate");
    assert_memory_equal(ran->err, "tenure: unknown cluster command: frobnicate\n", 44);
    assert_non_null(strstr(ran->err, "\n  invites "));
    assert_null(strstr(ran->err, "\n  take "));
    ran = RUN(fixture, "snapshot");
    assert_non_null(strstr(ran->err, "missing snapshot command\n"));
    assert_null(strstr(ran->err, "\n  invites "));
    ran = RUN(fixture, "frobnicate");
    assert_non_null(strstr(ran->err, "unknown command: frobnicate\n"));
    assert_non_null(strstr(ran->err, "\n  take "));
}

/* What hold and teardown fail of can't be taken for the exit code of a command. */
UNIT_WITH(test_cli__a_holder_has_exit_codes_of_its_own, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const char *const misused[][8] = {
        {"hold"},
        {"hold", "k"},
        {"hold", "k", "--"},
        {"hold", "k", "true"},
        {"hold", "--", "k", "true"},
        {"hold", "k", "l", "--", "true"},
        {"hold", "k", "--wait", "5", "--", "true"},
        {"hold", "k", "--destroy", "--", "true"},
        {"teardown", "k", "--if-token", "1", "--", "true"},
    };
    for (size_t i = 0; i < sizeof misused / sizeof misused[0]; i++) {
        struct ran *ran = run_into(fixture, SINK_FILE, misused[i]);
        assert_int_equal(ran->code, 122);
        assert_string_equal(ran->out, "");
    }
    assert_int_equal(RUN(fixture, "hold", "k", "--json", "--", "true")->code, 122);
    assert_int_equal(fake_node_seen(fixture->node).connections, 0);
    static const struct {
        enum status status;
        int code;
    } rows[] = {{STATUS_INVALID, 122}, {STATUS_NO_LEADER, 123}, {STATUS_DENIED, 126}};
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        for (size_t j = 0; j < 2; j++) {
            script_error(fixture, rows[i].status);
            const char *verb = j == 0 ? "hold" : "teardown";
            struct ran *ran = RUN(fixture, verb, "k", "--deadline", "20s", "--", "echo", "x");
            assert_int_equal(ran->code, rows[i].code);
            assert_string_equal(ran->out, "");
        }
    }
    const struct fake_step silence = {.kind = FAKE_STEP_SILENCE};
    fake_node_script(fixture->node, &silence, 1);
    assert_int_equal(RUN(fixture, "hold", "k", "--deadline", "2s", "--", "echo", "x")->code, 124);
}

/* As after ^Z while it waited: what was granted has ended before anybody here heard of it. */
UNIT_WITH(test_cli__a_holder_that_hears_too_late_asks_again, set_up, tear_down)
{
    struct fixture *fixture = *state;
    enum { GRANTS = 8 }; /* some of which are renewals */
    struct keyed_outcome granted[GRANTS];
    struct fake_step steps[GRANTS];
    for (unsigned i = 0; i < GRANTS; i++) {
        granted[i] =
            (struct keyed_outcome){.outcome = {.kind = OUTCOME_KIND_GRANTED, .token = 77 + i},
                                   .position = {.index = 9 + i},
                                   .clock_ms = 1000};
        steps[i] = (struct fake_step){.kind = i == 0 ? FAKE_STEP_LATE : FAKE_STEP_ANSWER,
                                      .reply = {.outcomes = &granted[i], .outcome_count = 1},
                                      .delay_ms = 1100};
    }
    for (unsigned i = 0; i < 2; i++) {
        const char *verb = i == 0 ? "hold" : "teardown";
        fake_node_script(fixture->node, steps, GRANTS);
        struct ran *ran =
            RUN(fixture, verb, "k", "--ttl", "1s", "--wait", "10s", "--", "echo", "x");
        assert_string_equal(ran->out, "x\n");
        assert_int_equal(ran->code, 0);
    }
}

/* Without `--wait` that is for ever. What a node may have granted before it hung up is ours. */
UNIT_WITH(test_cli__a_holder_waits_on_while_the_node_is_away, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const struct keyed_outcome taken[] = {{.outcome = {.kind = OUTCOME_KIND_HELD}}};
    static const struct keyed_outcome granted[] = {
        {.outcome = {.kind = OUTCOME_KIND_GRANTED, .token = 77, .held_before = true}}};
    static const struct keyed_outcome released[] = {{.outcome = {.kind = OUTCOME_KIND_RELEASED}}};
    const struct fake_step steps[] = {
        ANSWER(taken),
        {.kind = FAKE_STEP_HANG_UP},
        {.kind = FAKE_STEP_ANSWER, .reply = {.status = STATUS_UNINITIALISED}},
        ANSWER(granted),
        ANSWER(released),
    };
    fake_node_script(fixture->node, steps, 5);
    struct ran *ran = RUN(fixture, "hold", "k", "--", "echo", "x");
    assert_string_equal(ran->out, "x\n");
    assert_int_equal(ran->code, 0);
}

/* D18: nor does it claim what its namesake may have, only since nobody says so. */
UNIT_WITH(test_cli__a_holder_looks_for_namesakes_again, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const struct lease_view ours = {
        .ns = TEXT("default"), .key = TEXT("k"), .owner = TEXT("me"), .state = LEASE_STATE_OWN};
    static const struct lease_view nobody = {.ns = {0}};
    static const struct keyed_outcome granted[] = {
        {.outcome = {.kind = OUTCOME_KIND_GRANTED, .token = 77}}};
    static const struct keyed_outcome released[] = {{.outcome = {.kind = OUTCOME_KIND_RELEASED}}};
    const struct fake_step steps[] = {
        {.kind = FAKE_STEP_ANSWER, .reply = {.leases = &ours, .lease_count = 1}},
        {.kind = FAKE_STEP_ANSWER, .reply = {.status = STATUS_UNINITIALISED}},
        {.kind = FAKE_STEP_ANSWER, .reply = {.leases = &ours, .lease_count = 1}},
        {.kind = FAKE_STEP_ANSWER, .reply = {.leases = &nobody, .lease_count = 1}},
        ANSWER(granted),
        ANSWER(released),
    };
    fake_node_script(fixture->node, steps, sizeof steps / sizeof steps[0]);
    CHECK(setenv("TENURE_OWNER", "me", 1) == 0);
    struct ran *ran = RUN(fixture, "hold", "k", "--", "echo", "x");
    assert_string_equal(ran->out, "x\n");
    assert_int_equal(ran->code, 0);
}

/* T7: field, value and rule in one line. */
UNIT_WITH(test_cli__a_bad_number_is_told_in_one_line, set_up, tear_down)
{
    struct fixture *fixture = *state;
    struct ran *ran = RUN(fixture, "take", "k", "--ttl", "1e300");
    assert_string_equal(ran->err,
                        "tenure: --ttl must be a duration such as 500ms, 30s or 1m30s, in "
                        "10ms..24h, got: 1e300 (see `tenure take --help`)\n");
    ran = RUN(fixture, "take", "k", "--ttl", "\x1b[2J");
    assert_null(strchr(ran->err, '\x1b'));
    /* what the node has escaped is not escaped once more */
    const struct fake_step step = {
        .kind = FAKE_STEP_ANSWER,
        .reply = {.status = STATUS_INVALID,
                  .violation = {.field = "key", .value = "a\\x01", .rule = RULE_KEY}}};
    fake_node_script(fixture->node, &step, 1);
    ran = RUN(fixture, "take", "a\x01");
    assert_string_equal(ran->err, "tenure: INVALID: key " RULE_KEY ", got: a\\x01\n");
}

UNIT_WITH(test_cli__options_reach_the_node, set_up, tear_down)
{
    struct fixture *fixture = *state;
    assert_int_equal(RUN(fixture, "claim", "--ttl", "500ms", "--destroy", "--adopt", "--grace=2m",
                         "--owner", "gateway-b", "--", "-k-")
                         ->code,
                     0);
    struct fake_seen seen = fake_node_seen(fixture->node);
    assert_int_equal(seen.method, PROTO_METHOD_CLAIM);
    assert_int_equal(seen.op.ttl_ms, 500);
    assert_true(seen.op.destroy && seen.op.adopt);
    assert_int_equal(seen.op.grace_ms, 120000);
    assert_string_equal(seen.owner, "gateway-b");
    assert_string_equal(seen.key, "-k-");
    assert_int_equal(RUN(fixture, "take", "k", "--ttl", "3s")->code, 0);
    assert_int_equal(fake_node_seen(fixture->node).op.ttl_ms, 3000);
    assert_int_equal(RUN(fixture, "take", "k")->code, 0);
    assert_int_equal(fake_node_seen(fixture->node).op.ttl_ms, 30000);
    /* the TTL, but at most the retention */
    assert_int_equal(RUN(fixture, "claim", "k", "--adopt", "--ttl", "7s")->code, 0);
    assert_int_equal(fake_node_seen(fixture->node).op.grace_ms, 7000);
    assert_int_equal(RUN(fixture, "claim", "k", "--adopt", "--ttl", "60m")->code, 0);
    assert_int_equal(fake_node_seen(fixture->node).op.grace_ms, 600000);
    /* a TTL that only the node can judge is not judged here (T5) */
    assert_int_equal(RUN(fixture, "take", "k", "--ttl", "9ms")->code, 0);
    assert_int_equal(fake_node_seen(fixture->node).op.ttl_ms, 9);
}

UNIT_WITH(test_cli__the_environment_stands_in_for_options, set_up, tear_down)
{
    struct fixture *fixture = *state;
    assert_int_equal(setenv("TENURE_OWNER", "from-environment", 1), 0);
    assert_int_equal(RUN(fixture, "take", "k")->code, 0);
    assert_string_equal(fake_node_seen(fixture->node).owner, "from-environment");
    assert_int_equal(RUN(fixture, "take", "k", "--owner", "from-option")->code, 0);
    assert_string_equal(fake_node_seen(fixture->node).owner, "from-option");
    const struct fake_step step = {.kind = FAKE_STEP_ANSWER, .reply = {.count = 3}};
    fake_node_script(fixture->node, &step, 1);
    assert_int_equal(RUN(fixture, "count")->code, 0); /* everybody's */
    assert_string_equal(fake_node_seen(fixture->node).owner, "");
    assert_string_equal(fixture->ran.out, "3\n");
}

UNIT_WITH(test_cli__each_call_makes_its_own_owner, set_up, tear_down)
{
    struct fixture *fixture = *state;
    char owners[2][256];
    for (size_t i = 0; i < 2; i++) {
        assert_int_equal(RUN(fixture, "take", "k")->code, 0);
        (void)snprintf(owners[i], sizeof owners[i], "%s", fake_node_seen(fixture->node).owner);
        assert_non_null(strchr(owners[i], ':'));
        assert_true(strlen(owners[i]) > 37);
        assert_non_null(strstr(fixture->ran.out, owners[i]));
    }
    assert_string_not_equal(owners[0], owners[1]);
}

/* --- output */

UNIT_WITH(test_cli__a_refusal_names_the_holder, set_up, tear_down)
{
    struct fixture *fixture = *state;
    struct keyed_outcome outcome[] = {{.outcome = {.kind = OUTCOME_KIND_LOST, .holder = HOLDER},
                                       .position = {.index = 9, .place = 1},
                                       .clock_ms = 1000}};
    const struct fake_step step = ANSWER(outcome);
    fake_node_script(fixture->node, &step, 1);
    struct ran *ran = RUN(fixture, "renew", "sbx-1", "--owner", "gateway-a", "--ttl=30s");
    assert_int_equal(ran->code, 1);
    /* D5: the holder is the caller itself, in state del */
    assert_string_equal(ran->out, "sbx-1 LOST holder=gateway-a state=del holder_token=5 "
                                  "holder_ms_left=1200\n");
    ran = RUN(fixture, "renew", "sbx-1", "--owner", "gateway-a", "--ttl=30s", "--json");
    json_t *object = json_loads(ran->out, 0, nullptr);
    json_t *only = json_array_get(json_object_get(object, "outcomes"), 0);
    json_t *holder = json_object_get(only, "holder");
    assert_string_equal(json_string_value(json_object_get(only, "key")), "sbx-1");
    assert_string_equal(json_string_value(json_object_get(only, "outcome")), "LOST");
    assert_string_equal(json_string_value(json_object_get(holder, "owner")), "gateway-a");
    assert_string_equal(json_string_value(json_object_get(holder, "state")), "del");
    assert_int_equal(json_integer_value(json_object_get(holder, "token")), 5);
    assert_int_equal(json_integer_value(json_object_get(holder, "ms_left")), 1200);
    assert_int_equal(json_integer_value(json_object_get(only, "index")), 9);
    json_decref(object);
}

/* I5 */
UNIT_WITH(test_cli__no_key_can_drive_a_terminal, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const struct {
        struct slice key;
        const char *printed;
    } rows[] = {
        {TEXT("plain key"), "\"plain key\""},
        {TEXT("\x1b[2J \x07"), "\"\\x1b[2J \\x07\""},
        {TEXT("\x1b[2J\x07"), "\\x1b[2J\\x07"},
        {TEXT("a\nb\tc\r\x7f"), "a\\x0ab\\x09c\\x0d\\x7f"},
        {TEXT("a\\x41"), "a\\\\x41"},
        {TEXT("\xc2\x85"), "\\u{0085}"},
        {TEXT("\xe2\x80\xae"
              "abc\xe2\x80\xac"),
         "\\u{202e}abc\\u{202c}"},
        {TEXT("\xe2\x81\xa6\xe2\x81\xa9\xe2\x80\x8e\xe2\x80\x8f"),
         "\\u{2066}\\u{2069}\\u{200e}\\u{200f}"},
        {TEXT("\xed\xa0\x80"), "\\xed\\xa0\\x80"}, /* a surrogate */
        {TEXT("\xc0\xaf"), "\\xc0\\xaf"},          /* an overlong slash */
        {TEXT("\xff"
              "a\xe2\x82"),
         "\\xffa\\xe2\\x82"},
        {TEXT("\xef\xbb\xbf"
              "bom"),
         "\\u{feff}bom"},
        {TEXT("../x"), "../x"},
        {TEXT("own:x"), "own:x"},
        {TEXT("e\xcc\x81"), "e\xcc\x81"}, /* not normalised */
        {TEXT("\xf0\x9f\x98\x80"), "\xf0\x9f\x98\x80"},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct lease_view lease = {.ns = TEXT("default"),
                                   .key = rows[i].key,
                                   .owner = rows[i].key,
                                   .state = LEASE_STATE_OWN,
                                   .ttl_ms = 1000,
                                   .expiry_ms = 500,
                                   .token = 3,
                                   .meta = rows[i].key};
        const struct fake_step step = {.kind = FAKE_STEP_ANSWER,
                                       .reply = {.leases = &lease, .lease_count = 1}};
        fake_node_script(fixture->node, &step, 1);
        char expected[512];
        (void)snprintf(expected, sizeof expected,
                       "%s own token=3 ms_left=500 ttl_ms=1000 owner=%s meta=%s\n", rows[i].printed,
                       rows[i].printed, rows[i].printed);
        assert_int_equal(RUN(fixture, "list")->code, 0);
        assert_string_equal(fixture->ran.out, expected);
        assert_int_equal(RUN(fixture, "list", "--json")->code, 0);
        for (const char *at = fixture->ran.out; *at != '\0'; at++) {
            assert_true((*at >= 0x20 && *at < 0x7f) || (*at == '\n' && at[1] == '\0'));
        }
        json_t *object = json_loads(fixture->ran.out, 0, nullptr);
        assert_non_null(object);
        json_decref(object);
    }
}

UNIT_WITH(test_cli__a_list_goes_through_its_pages, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const struct lease_view leases[] = {
        {.ns = TEXT("default"), .key = TEXT("a"), .owner = TEXT("o"), .state = LEASE_STATE_OWN},
        {.ns = TEXT("default"), .key = TEXT("b"), .owner = TEXT("o"), .state = LEASE_STATE_DEL}};
    const struct fake_step pages[] = {
        {.kind = FAKE_STEP_ANSWER, .reply = {.leases = &leases[0], .lease_count = 1, .more = true}},
        {.kind = FAKE_STEP_ANSWER, .reply = {.leases = &leases[1], .lease_count = 1}}};
    fake_node_script(fixture->node, pages, 2);
    struct ran *ran = RUN(fixture, "list", "--json");
    json_t *object = json_loads(ran->out, 0, nullptr);
    assert_int_equal(json_array_size(json_object_get(object, "leases")), 2);
    assert_true(json_is_false(json_object_get(object, "more")));
    json_decref(object);
    fake_node_script(fixture->node, pages, 2);
    ran = RUN(fixture, "list", "--json", "--limit", "1");
    object = json_loads(ran->out, 0, nullptr);
    assert_int_equal(json_array_size(json_object_get(object, "leases")), 1);
    assert_true(json_is_true(json_object_get(object, "more")));
    json_decref(object);
    const struct fake_step empty = {.kind = FAKE_STEP_ANSWER};
    fake_node_script(fixture->node, &empty, 1);
    ran = RUN(fixture, "list", "--json");
    object = json_loads(ran->out, 0, nullptr);
    assert_int_equal(json_array_size(json_object_get(object, "leases")), 0);
    json_decref(object);
}

UNIT_WITH(test_cli__nobody_is_null, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const struct lease_view nobody = {.ns = {0}};
    const struct fake_step step = {.kind = FAKE_STEP_ANSWER,
                                   .reply = {.leases = &nobody, .lease_count = 1}};
    fake_node_script(fixture->node, &step, 1);
    assert_int_equal(RUN(fixture, "owner", "k")->code, 0);
    assert_string_equal(fixture->ran.out, "k none\n");
    struct ran *ran = RUN(fixture, "owner", "k", "--json");
    json_t *object = json_loads(ran->out, 0, nullptr);
    assert_true(json_is_null(json_array_get(json_object_get(object, "leases"), 0)));
    json_decref(object);
}

UNIT_WITH(test_cli__ready_is_an_exit_code, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const struct {
        bool ready;
        const char *role;
        int ready_code;
        int voter_code;
    } rows[] = {{true, "voter", 0, 0}, {true, "spare", 0, 1}, {false, "voter", 1, 1}};
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct proto_field fields[] = {
            {.name = TEXT("ready"), .kind = PROTO_VALUE_KIND_BOOL, .number = rows[i].ready ? 1 : 0},
            {.name = TEXT("role"), .kind = PROTO_VALUE_KIND_TEXT, .text = slice_text(rows[i].role)},
            {.name = TEXT("token"), .kind = PROTO_VALUE_KIND_U64, .number = UINT64_MAX},
        };
        const struct fake_step step = {.kind = FAKE_STEP_ANSWER,
                                       .reply = {.fields = fields, .field_count = 3}};
        fake_node_script(fixture->node, &step, 1);
        assert_int_equal(RUN(fixture, "status")->code, 0);
        assert_int_equal(RUN(fixture, "status", "--ready")->code, rows[i].ready_code);
        assert_int_equal(RUN(fixture, "status", "--ready", "--voter")->code, rows[i].voter_code);
        assert_non_null(strstr(fixture->ran.out, rows[i].ready ? "ready: yes\n" : "ready: no\n"));
        struct ran *ran = RUN(fixture, "status", "--json");
        json_t *object = json_loads(ran->out, 0, nullptr);
        assert_int_equal(json_is_true(json_object_get(object, "ready")), rows[i].ready);
        /* beyond what JSON's readers can hold */
        assert_string_equal(json_string_value(json_object_get(object, "token")),
                            "18446744073709551615");
        json_decref(object);
    }
    const struct fake_step none = {.kind = FAKE_STEP_ANSWER};
    fake_node_script(fixture->node, &none, 1);
    assert_int_equal(RUN(fixture, "status", "--ready")->code, 1); /* not said is not ready */
}

UNIT_WITH(test_cli__members_are_rows, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const struct proto_field fields[] = {
        {.name = TEXT("id"), .kind = PROTO_VALUE_KIND_TEXT, .text = TEXT("00000000000000aa")},
        {.name = TEXT("lag"), .kind = PROTO_VALUE_KIND_U64, .number = 1234567},
        {.name = TEXT("id"), .kind = PROTO_VALUE_KIND_TEXT, .text = TEXT("00000000000000bb")},
        {.name = TEXT("lag"), .kind = PROTO_VALUE_KIND_U64, .number = 0},
    };
    const struct fake_step step = {.kind = FAKE_STEP_ANSWER,
                                   .reply = {.fields = fields, .field_count = 4, .row_len = 2}};
    fake_node_script(fixture->node, &step, 1);
    assert_int_equal(RUN(fixture, "cluster", "members")->code, 0);
    assert_string_equal(fixture->ran.out, "id                lag\n"
                                          "00000000000000aa  1234567\n"
                                          "00000000000000bb  0\n");
    assert_int_equal(RUN(fixture, "cluster", "members", "--json")->code, 0);
    assert_string_equal(fixture->ran.out,
                        "{\"members\": [{\"id\": \"00000000000000aa\", \"lag\": 1234567}, "
                        "{\"id\": \"00000000000000bb\", \"lag\": 0}]}\n");
}

UNIT_WITH(test_cli__a_name_in_a_table_is_one_cell, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const struct proto_field fields[] = {
        {.name = TEXT("name"), .kind = PROTO_VALUE_KIND_TEXT, .text = TEXT("a voter")},
        {.name = TEXT("role"), .kind = PROTO_VALUE_KIND_TEXT, .text = TEXT("spare")},
    };
    const struct fake_step step = {.kind = FAKE_STEP_ANSWER,
                                   .reply = {.fields = fields, .field_count = 2, .row_len = 2}};
    fake_node_script(fixture->node, &step, 1);
    assert_int_equal(RUN(fixture, "cluster", "members")->code, 0);
    assert_string_equal(fixture->ran.out, "name       role\n"
                                          "\"a voter\"  spare\n");
}

/* Without --ttl there is a request for each TTL, and a later one may fail. */
UNIT_WITH(test_cli__a_renewal_that_fails_halfway_says_for_which_keys, set_up, tear_down)
{
    struct fixture *fixture = *state;
#define LEASE(name, ttl)                                                                           \
    {                                                                                              \
        .ns = TEXT("default"), .key = TEXT(name), .owner = TEXT("me"), .state = LEASE_STATE_OWN,   \
        .ttl_ms = (ttl)                                                                            \
    }
    static const struct lease_view leases[] = {LEASE("a", 90000), LEASE("b", 1000),
                                               LEASE("c", 60000)};
#undef LEASE
    static const struct keyed_outcome lapsed[] = {{.outcome = {.kind = OUTCOME_KIND_LAPSED}}};
    const struct fake_step steps[] = {
        {.kind = FAKE_STEP_ANSWER, .reply = {.leases = leases, .lease_count = 3}},
        ANSWER(lapsed),
        {.kind = FAKE_STEP_HANG_UP},
    };
    fake_node_script(fixture->node, steps, 3);
    assert_int_equal(RUN(fixture, "renew", "a", "b", "c", "--owner", "me")->code, 4);
    assert_string_equal(fixture->ran.out, "a UNAVAILABLE\nb LAPSED\nc UNKNOWN\n");
    const struct fake_step unread = {.kind = FAKE_STEP_ANSWER,
                                     .reply = {.status = STATUS_UNINITIALISED}};
    fake_node_script(fixture->node, &unread, 1);
    assert_int_equal(RUN(fixture, "renew", "a", "--owner", "me")->code, 3);
    assert_int_equal(fake_node_seen(fixture->node).method, PROTO_METHOD_OWNER); /* and no renewal */
}

UNIT_WITH(test_cli__settings_are_set_by_name, set_up, tear_down)
{
    struct fixture *fixture = *state;
    const struct fake_step step = {.kind = FAKE_STEP_ANSWER};
    fake_node_script(fixture->node, &step, 1);
    assert_int_equal(
        RUN(fixture, "cluster", "set", "voters", "5", "replace_after", "2m", "leases_max", "7")
            ->code,
        0);
    assert_string_equal(fixture->ran.out,
                        "voters_wanted: 5\nreplace_after_ms: 120000\nleases_max: 7\n");
    struct op op = fake_node_seen(fixture->node).op;
    assert_int_equal(op.kind, OP_KIND_CONFIGURE);
    assert_int_equal(op.settings.replace_after_ms, 120000);
    assert_int_equal(RUN(fixture, "cluster", "set", "voters", "3", "--json")->code, 0);
    assert_string_equal(fixture->ran.out, "{\"voters_wanted\": 3}\n");
    assert_int_equal(RUN(fixture, "cluster", "set", "colour", "3")->code, 2);
}

UNIT_WITH(test_cli__an_invitation_is_a_word_to_hand_on, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const struct proto_field fields[] = {
        {.name = TEXT("join_token"), .kind = PROTO_VALUE_KIND_TEXT, .text = TEXT("a-secret")},
        {.name = TEXT("uses"), .kind = PROTO_VALUE_KIND_U64, .number = 2},
    };
    const struct fake_step step = {.kind = FAKE_STEP_ANSWER,
                                   .reply = {.count = 1, .fields = fields, .field_count = 2}};
    fake_node_script(fixture->node, &step, 1);
    assert_int_equal(RUN(fixture, "cluster", "invite", "--uses", "2", "--ttl", "90m")->code, 0);
    assert_string_equal(fixture->ran.out, "a-secret\n");
    assert_int_equal(fake_node_seen(fixture->node).op.uses, 2);
    assert_int_equal(fake_node_seen(fixture->node).op.ttl_ms, 5400000);
    assert_int_equal(RUN(fixture, "cluster", "invite", "--json")->code, 0);
    assert_string_equal(fixture->ran.out, "{\"join_token\": \"a-secret\", \"uses\": 2}\n");
    assert_int_equal(RUN(fixture, "cluster", "revoke", "00000000000000ff")->code, 0);
    assert_string_equal(fixture->ran.out, "revoked\n");
    assert_int_equal(fake_node_seen(fixture->node).method, PROTO_METHOD_CLUSTER_REVOKE);
}

/* It holds an address at which everybody finds only himself. */
UNIT_WITH(test_cli__an_invitation_for_this_machine_only_says_so, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const char *const addresses[] = {"127.0.0.1:7420", "[::1]:7420", "10.0.0.1:7420"};
    for (size_t i = 0; i < 3; i++) {
        const struct proto_field fields[] = {
            {.name = TEXT("join_token"), .kind = PROTO_VALUE_KIND_TEXT, .text = TEXT("a-secret")},
            {.name = TEXT("address"),
             .kind = PROTO_VALUE_KIND_TEXT,
             .text = slice_text(addresses[i])},
        };
        const struct fake_step step = {.kind = FAKE_STEP_ANSWER,
                                       .reply = {.count = 1, .fields = fields, .field_count = 2}};
        fake_node_script(fixture->node, &step, 1);
        assert_int_equal(RUN(fixture, "cluster", "invite")->code, 0);
        assert_string_equal(fixture->ran.out, "a-secret\n");
        assert_int_equal(strstr(fixture->ran.err, "this machine only") != nullptr, i < 2);
    }
}

UNIT_WITH(test_cli__whole_sets_are_counted, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const struct departure left = {TEXT("gone"), 5, END_REASON_TAKEN};
    const struct fake_step step = {
        .kind = FAKE_STEP_ANSWER,
        .reply = {.count = 7, .set_version = 99, .departures = &left, .departure_count = 1}};
    fake_node_script(fixture->node, &step, 1);
    assert_int_equal(RUN(fixture, "renew-all", "--owner", "o", "--set-version", "98")->code, 0);
    assert_string_equal(fixture->ran.out,
                        "renewed=7 set_version=99\nleft gone token=5 reason=taken\n");
    assert_true(fake_node_seen(fixture->node).op.has_set_version);
    assert_int_equal(RUN(fixture, "release-all", "--owner", "o")->code, 0);
    assert_string_equal(fixture->ran.out, "ended=7\n");
    assert_int_equal(RUN(fixture, "purge", "--namespace", "team-1")->code, 0);
    assert_int_equal(fake_node_seen(fixture->node).method, PROTO_METHOD_PURGE);
}

/* Its end is that of what is to be seen. */
UNIT_WITH(test_cli__changes_are_lines, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const struct change changes[] = {{.kind = CHANGE_KIND_TRANSFERRED,
                                             .position = {.index = 5, .place = 1},
                                             .ns = TEXT("default"),
                                             .key = TEXT("k"),
                                             .owner = TEXT("b c"),
                                             .previous_owner = TEXT("a\\"),
                                             .state = LEASE_STATE_OWN,
                                             .token = 9}};
    const struct fake_step steps[] = {
        {.kind = FAKE_STEP_CHANGES_CLOSE,
         .changes = {.resume = TEXT("r"), .changes = changes, .change_count = 1}},
        {.kind = FAKE_STEP_ANSWER, .reply = {.list_again = true}},
        {.kind = FAKE_STEP_CHANGES_CLOSE, .changes = {.resume = TEXT("s")}},
        {.kind = FAKE_STEP_ANSWER, .reply = {.status = STATUS_INCOMPATIBLE}}};
    fake_node_script(fixture->node, steps, 4);
    assert_int_equal(RUN(fixture, "watch", "--owner", "a", "--from", "72")->code, 7);
    assert_string_equal(fixture->ran.out,
                        "k transferred token=9 state=own owner=\"b c\" taken_from=a\\\\\n");
    assert_non_null(strstr(fixture->ran.err, "changes were missed"));
    assert_string_equal(fake_node_seen(fixture->node).owner, "a");
    fake_node_script(fixture->node, steps, 4);
    assert_int_equal(RUN(fixture, "watch", "--json", "k")->code, 7);
    const char *end = strstr(fixture->ran.out, "{\"error\"");
    assert_non_null(end);
    fixture->ran.out[end - fixture->ran.out] = '\0';
    assert_string_equal(fixture->ran.out,
                        "{\"change\": \"list_again\"}\n"
                        "{\"change\": \"transferred\", \"key\": \"k\", \"namespace\": \"default\", "
                        "\"owner\": \"b c\", \"state\": \"own\", \"token\": 9, \"index\": 5, "
                        "\"place\": 1, \"previous_owner\": \"a\\\\\", \"resume\": \"72\"}\n"
                        "{\"change\": \"list_again\", \"resume\": \"73\"}\n");
    assert_int_equal(RUN(fixture, "watch", "k", "l")->code, 2);
}

/* --- snapshots */

static void expect_file(const char *path, const char *bytes)
{
    char found[64] = "";
    FILE *file = fopen(path, "rb");
    assert_non_null(file);
    (void)!fread(found, 1, sizeof found - 1, file);
    (void)fclose(file);
    assert_string_equal(found, bytes);
}

static unsigned files_in(const char *folder)
{
    unsigned count = 0;
    DIR *files = opendir(folder);
    assert_non_null(files);
    while (readdir(files) != nullptr) {
        count++;
    }
    (void)closedir(files);
    return count - 2; /* itself and its parent */
}

/* Of several parts, and never half a file (K1). */
UNIT_WITH(test_cli__a_snapshot_is_saved_whole_or_not_at_all, set_up, tear_down)
{
    struct fixture *fixture = *state;
    static const struct proto_field fields[] = {
        {.name = TEXT("snapshot"), .kind = PROTO_VALUE_KIND_U64, .number = 5},
        {.name = TEXT("bytes"), .kind = PROTO_VALUE_KIND_U64, .number = 6},
    };
#define PART(text)                                                                                 \
    {                                                                                              \
        .kind = FAKE_STEP_ANSWER, .reply = {                                                       \
            .position = {.index = 9},                                                              \
            .fields = fields,                                                                      \
            .field_count = 2,                                                                      \
            .data = TEXT(text)                                                                     \
        }                                                                                          \
    }
    const struct fake_step count = {.kind = FAKE_STEP_ANSWER}; /* the check for a quorum */
    const struct fake_step whole[] = {count, PART("abcd"), PART("ef")};
    const struct fake_step lost[] = {
        count, PART("1234"), {.kind = FAKE_STEP_ANSWER, .reply = {.status = STATUS_INVALID}}};
    const struct fake_step endless[] = {count, PART("1234"), PART("")};
#undef PART
    char folder[64];
    char path[96];
    fake_folder_make(folder, sizeof folder);
    (void)snprintf(path, sizeof path, "%s/snapshot", folder);
    fake_node_script(fixture->node, whole, 3);
    struct ran *ran = RUN(fixture, "snapshot", "save", path);
    assert_int_equal(ran->code, 0);
    assert_non_null(strstr(ran->out, " bytes=6 index=9\n"));
    assert_int_equal(fake_node_seen(fixture->node).method, PROTO_METHOD_SNAPSHOT);
    expect_file(path, "abcdef");

    fake_node_script(fixture->node, lost, 3);
    assert_int_equal(RUN(fixture, "snapshot", "save", path)->code, 2);
    fake_node_script(fixture->node, endless, 3);
    assert_int_equal(RUN(fixture, "snapshot", "save", path)->code, 8);
    expect_file(path, "abcdef");
    assert_int_equal(files_in(folder), 1);
    (void)unlink(path);
    fake_folder_remove(folder);
}
