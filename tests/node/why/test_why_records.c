/* What a node remembers of callers and of ended leases, and what it logs, in virtual time. */
#include "node/why/callers.h"
#include "node/why/ends.h"
#include "tests/unit.h"

#include <stdio.h>
#include <stdlib.h>

static bool holds_nothing(const void *, struct slice, struct slice, struct slice)
{
    return false;
}

static const struct lease_lookup no_leases = {.holds = holds_nothing};

struct bed {
    struct lease_log log;
    struct callers *callers;
    struct ends *ends;
    uint64_t now_ns;
    unsigned line_count;
    char line[LOG_LINE_LEN_MAX + 1];
    struct key_item item;
    struct proto_request asked;
    struct answer answer;
};

static bool on_line(void *ctx, enum log_level level, struct slice line)
{
    struct bed *bed = ctx;
    assert_int_equal(level, LOG_LEVEL_INFO);
    bed->line_count++;
    (void)snprintf(bed->line, sizeof bed->line, "%.*s", (int)line.len, (const char *)line.base);
    return true;
}

static int set_up(void **state)
{
    static struct bed bed;
    memset(&bed, 0, sizeof bed);
    bed.log.log = log_create(&(struct log_config){LOG_LEVEL_INFO, .sink = on_line, .ctx = &bed});
    bed.callers = callers_create(&bed.log, 1);
    bed.ends = ends_create(0);
    bed.item.key = slice_text("k");
    bed.asked.op = (struct op){.ns = slice_text("ns"), .keys = &bed.item, .key_count = 1};
    lease_log_turn(&bed.log, 0);
    *state = &bed;
    return 0;
}

static int tear_down(void **state)
{
    struct bed *bed = *state;
    callers_destroy(bed->callers);
    ends_destroy(bed->ends);
    log_destroy(bed->log.log);
    return 0;
}

static void pass(struct bed *bed, unsigned seconds)
{
    for (unsigned i = 0; i < seconds; i++) {
        bed->now_ns += NS_PER_S;
        lease_log_turn(&bed->log, bed->now_ns);
        callers_turn(bed->callers, bed->ends, bed->now_ns);
    }
}

/* A call on the key "k" with this outcome. A lease lasts 20 s. */
static void call(struct bed *bed, const char *owner, uint32_t pid, enum outcome_kind kind,
                 uint64_t token)
{
    struct proto_request request = bed->asked;
    request.method = kind == OUTCOME_KIND_RELEASED ? PROTO_METHOD_RELEASE : PROTO_METHOD_CLAIM;
    request.op.kind = proto_method_op(request.method);
    request.op.owner = slice_text(owner);
    const struct caller_process process = {.id = pid, .port = "socket", .pid = pid};
    const struct keyed_outcome outcome = {.outcome = {kind, token, .expiry_ms = 20000}};
    const struct seen_call seen = {&process, &request, bed->now_ns};
    callers_begin(bed->callers, &seen);
    callers_end(bed->callers, &seen,
                &(struct proto_reply){.outcomes = &outcome, .outcome_count = 1});
}

static void end_of(struct bed *bed, const char *owner, const char *key, struct ended_lease ended)
{
    struct changes *changes = changes_create();
    changes_add(changes, &(struct change){.ns = slice_text("ns"),
                                          .key = slice_text(key),
                                          .owner = slice_text(owner),
                                          .previous_owner = slice_text("b"),
                                          .ended = ended});
    ends_add(bed->ends, changes, &bed->log, bed->now_ns);
    changes_destroy(changes);
}

static void end(struct bed *bed, const char *key, enum end_reason reason, uint64_t token,
                uint64_t held_ms)
{
    end_of(bed, "a", key, (struct ended_lease){reason, token, held_ms, {0}});
}

/* Returns the sorted rows about "k". The last two say how far back the node knows. */
static const struct why_row *describe(struct bed *bed, uint32_t count)
{
    answer_init(&bed->answer, &bed->asked, slice_text("n1"), bed->now_ns);
    ends_report(bed->ends, &bed->answer);
    callers_report(bed->callers, &no_leases, &bed->answer);
    answer_finish(&bed->answer, false);
    assert_int_equal(bed->answer.count, count + 2);
    return bed->answer.rows;
}

static void expect_log(const struct bed *bed, unsigned line_count, const char *part)
{
    assert_int_equal(bed->line_count, line_count);
    assert_non_null(strstr(bed->line, part));
}

UNIT_WITH(test_why__polling_is_one_wait_until_five_idle_seconds, set_up, tear_down)
{
    struct bed *bed = *state;
    for (uint32_t pid = 1; pid <= 4; pid++) {
        call(bed, "w", pid, OUTCOME_KIND_HELD, 0);
        pass(bed, 5);
    }
    assert_int_equal(describe(bed, 1)->for_ms, 20000);
    expect_log(bed, 1, "lease_caller cause=waits namespace=ns key=k owner=w port=socket pid=3");
    pass(bed, 1);
    describe(bed, 0);
}

UNIT_WITH(test_why__an_attempt_and_the_wait_after_it_are_one_waiter, set_up, tear_down)
{
    struct bed *bed = *state;
    call(bed, "w", 1, OUTCOME_KIND_HELD, 0);
    struct proto_request request = {
        .method = PROTO_METHOD_CLAIM, .op = bed->asked.op, .wait_ms = 60000};
    request.op.kind = OP_KIND_CLAIM;
    request.op.owner = slice_text("w");
    const struct seen_call seen = {&(struct caller_process){.id = 1, .port = "socket"}, &request,
                                   0};
    callers_begin(bed->callers, &seen);
    describe(bed, 1);
    pass(bed, 30);
    assert_int_equal(describe(bed, 1)->for_ms, 30000);
    callers_end(bed->callers, &seen, nullptr);
    describe(bed, 0);
}

UNIT_WITH(test_why__a_holder_is_logged_once_and_again_when_silent, set_up, tear_down)
{
    struct bed *bed = *state;
    call(bed, "brief", 1, OUTCOME_KIND_GRANTED, 1);
    call(bed, "brief", 1, OUTCOME_KIND_RELEASED, 0);
    call(bed, "a", 2, OUTCOME_KIND_HELD, 0);
    call(bed, "a", 2, OUTCOME_KIND_GRANTED, 2);
    describe(bed, 0);
    pass(bed, 9);
    call(bed, "a", 2, OUTCOME_KIND_RENEWED, 2);
    pass(bed, 1);
    expect_log(bed, 0, "");
    call(bed, "a", 2, OUTCOME_KIND_RENEWED, 2);
    pass(bed, 20);
    expect_log(bed, 1, "cause=holds namespace=ns key=k owner=a port=socket pid=2 for_ms=10000");
    pass(bed, 60);
    expect_log(bed, 2, "cause=silent");
}

UNIT_WITH(test_why__a_holder_that_released_elsewhere_is_not_silent, set_up, tear_down)
{
    struct bed *bed = *state;
    call(bed, "a", 1, OUTCOME_KIND_GRANTED, 1);
    end(bed, "k", END_REASON_RELEASED, 1, 1);
    pass(bed, 60);
    expect_log(bed, 0, "");
    call(bed, "a", 2, OUTCOME_KIND_RELEASED, 0); /* of a later lease, so no note is about it */
    describe(bed, 1);
}

UNIT_WITH(test_why__a_holder_that_learned_of_its_loss_is_not_silent, set_up, tear_down)
{
    struct bed *bed = *state;
    call(bed, "a", 1, OUTCOME_KIND_GRANTED, 1);
    pass(bed, 5);
    call(bed, "a", 1, OUTCOME_KIND_LOST, 0);
    pass(bed, 60);
    expect_log(bed, 0, "");
    call(bed, "a", 1, OUTCOME_KIND_GRANTED, 2);
    pass(bed, 21);
    expect_log(bed, 1, "cause=silent");
}

UNIT_WITH(test_why__an_expiry_proves_that_a_contested_holder_is_silent, set_up, tear_down)
{
    struct bed *bed = *state;
    call(bed, "a", 1, OUTCOME_KIND_GRANTED, 1);
    call(bed, "a", 1, OUTCOME_KIND_LOST, 0);
    pass(bed, 21);
    end(bed, "other", END_REASON_EXPIRED, 2, 20000);
    pass(bed, 1);
    expect_log(bed, 2, "cause=silent");
}

UNIT_WITH(test_why__only_the_routine_of_a_pool_is_left_out, set_up, tear_down)
{
    struct bed *bed = *state;
    end(bed, "turn/k/short", END_REASON_RELEASED, 1, 10000);
    end(bed, "pool/b", END_REASON_RELEASED, 2, 10000);
    expect_log(bed, 2, "token=2");
    end(bed, "pool/a", END_REASON_RELEASED, 3, 10000);
    end(bed, "k", END_REASON_RELEASED, 4, 10000);
    end(bed, "k", END_REASON_TAKEN, 5, 1); /* from "b", which is no worker */
    expect_log(bed, 3, "token=5");
    end(bed, "k", END_REASON_EXPIRED, 6, 1);
    expect_log(bed, 4, "token=6");
    bed->log.mode = LEASE_LOG_MODE_ALL;
    end(bed, "k", END_REASON_RELEASED, 7, 10000);
    expect_log(bed, 5, "token=7");
}

UNIT_WITH(test_why__a_record_of_a_pool_may_expire, set_up, tear_down)
{
    struct bed *bed = *state;
    call(bed, "tenure.sandbox", 1, OUTCOME_KIND_GRANTED, 1);
    call(bed, "tenure.sandbox", 2, OUTCOME_KIND_RELEASED, 0);
    end_of(bed, "tenure.sandbox", "k", (struct ended_lease){END_REASON_EXPIRED, 1, 20000, {0}});
    pass(bed, 60);
    expect_log(bed, 0, "");
    assert_int_equal(describe(bed, 1)->process.pid, 1);
    end_of(bed, "tenure.sandbox", "k", (struct ended_lease){END_REASON_PURGED, 2, 1, {0}});
    expect_log(bed, 1, "cause=purged");
}

UNIT_WITH(test_why__renew_all_is_noted_for_leases_of_its_time, set_up, tear_down)
{
    struct bed *bed = *state;
    end(bed, "k", END_REASON_EXPIRED, 1, 5000);
    pass(bed, 1);
    const struct proto_request request = {
        .method = PROTO_METHOD_RENEW_ALL,
        .op = {.kind = OP_KIND_RENEW_ALL, .ns = slice_text("ns"), .owner = slice_text("a")}};
    const struct caller_process process = {.port = "socket", .pid = 7};
    callers_end(bed->callers, &(struct seen_call){&process, &request, bed->now_ns},
                &(struct proto_reply){.count = 1});
    pass(bed, 1);
    assert_int_equal(describe(bed, 1)->process.pid, 0);
    end(bed, "k", END_REASON_EXPIRED, 2, 1500);
    const struct why_row *rows = describe(bed, 3);
    assert_int_equal(rows[0].process.pid, 0);
    assert_int_equal(rows[1].process.pid, 0);
    assert_true(slice_equal(rows[4].cause, slice_text("renewed")));
    assert_int_equal(rows[4].process.pid, 7);
}

/* Returns the pid that is named for the live lease with this owner and token. */
static uint64_t holder_pid(struct bed *bed, const char *owner, uint64_t token)
{
    answer_init(&bed->answer, &bed->asked, slice_text("n1"), bed->now_ns);
    answer_add(&bed->answer, &(struct why_row){WHY_LIST_CALLERS, bed->item.key, slice_text(owner),
                                               .token = token});
    callers_report(bed->callers, &no_leases, &bed->answer);
    answer_finish(&bed->answer, false);
    return bed->answer.rows[0].process.pid;
}

UNIT_WITH(test_why__a_shared_owner_names_the_holder_or_nobody, set_up, tear_down)
{
    struct bed *bed = *state;
    enum { LAST = 100000, RENEWED = 4 };
    for (uint32_t token = 1; token <= LAST; token++) {
        if (token % 3 != 0) { /* every third goes through another node */
            call(bed, "a", token % 3, OUTCOME_KIND_GRANTED, token);
        }
        if (token == RENEWED) {
            call(bed, "a", token % 3, OUTCOME_KIND_RENEWED, token);
        }
    }
    for (uint64_t token = RENEWED; token <= LAST; token += 101) {
        uint64_t pid = holder_pid(bed, "a", token);
        assert_true(pid == token % 3 || (pid == 0 && token != RENEWED && token < LAST - 32000));
    }
}

UNIT_WITH(test_why__a_forgotten_holder_is_noted, set_up, tear_down)
{
    struct bed *bed = *state;
    for (uint32_t pid = 1; pid <= 20000; pid++) {
        call(bed, "a", pid, OUTCOME_KIND_GRANTED, pid);
    }
    assert_int_equal(holder_pid(bed, "a", 1), 0);
    assert_int_equal(bed->answer.count, 2);
    assert_true(slice_equal(bed->answer.rows[1].cause, slice_text("forgotten")));
    assert_int_equal(holder_pid(bed, "a", 20000), 20000);
    assert_int_equal(bed->answer.count, 1);
    pass(bed, 21);
    assert_int_equal(holder_pid(bed, "a", 1), 0);
    assert_int_equal(bed->answer.count, 1);
}

UNIT_WITH(test_why__a_name_that_is_used_again_keeps_each_process, set_up, tear_down)
{
    struct bed *bed = *state;
    for (uint32_t run = 1; run <= 2; run++) {
        call(bed, "a", 100 + run, OUTCOME_KIND_GRANTED, run);
        end(bed, "k", END_REASON_EXPIRED, run, 1);
    }
    const struct why_row *rows = describe(bed, 2);
    assert_int_equal(rows[0].process.pid, 102);
    assert_int_equal(rows[1].process.pid, 101);
}

UNIT_WITH(test_why__brief_locks_displace_no_loss_and_no_waiter, set_up, tear_down)
{
    struct bed *bed = *state;
    end(bed, "k", END_REASON_RELEASED, 1, 1);
    call(bed, "a", 1, OUTCOME_KIND_GRANTED, 2);
    end(bed, "k", END_REASON_EXPIRED, 2, 1);
    call(bed, "w", 2, OUTCOME_KIND_HELD, 0);
    call(bed, "w", 2, OUTCOME_KIND_HELD, 0);
    pass(bed, 1);
    for (uint32_t i = 3; i < 40000; i++) {
        call(bed, "brief", i, OUTCOME_KIND_GRANTED, i);
        call(bed, "brief", i, OUTCOME_KIND_RELEASED, 0);
        end(bed, "other", END_REASON_RELEASED, i, 1);
    }
    pass(bed, 1);
    const struct why_row *rows = describe(bed, 2);
    assert_int_equal(rows[0].process.pid, 2);
    assert_int_equal(rows[1].process.pid, 1);
    assert_int_equal(rows[2].ago_ms, 2000); /* losses_known */
    assert_int_equal(rows[3].ago_ms, 1000); /* releases_known */
    ends_add(bed->ends, nullptr, nullptr, bed->now_ns);
    assert_int_equal(describe(bed, 2)[2].ago_ms, 0);
}

UNIT_WITH(test_why__too_many_waiters_are_noted, set_up, tear_down)
{
    struct bed *bed = *state;
    for (uint32_t i = 1; i < 20000; i++) {
        char owner[16];
        (void)snprintf(owner, sizeof owner, "%u", i);
        call(bed, owner, i, OUTCOME_KIND_HELD, 0);
        call(bed, owner, i, OUTCOME_KIND_HELD, 0);
    }
    const struct why_row *rows = describe(bed, LIST_PAGE_MAX + 1);
    assert_true(rows[0].process.pid > 10000); /* the older ones were forgotten */
    assert_true(slice_equal(rows[LIST_PAGE_MAX + 2].cause, slice_text("too_many")));
}

UNIT_WITH(test_why__a_flood_of_one_cause_is_counted_and_hides_no_other, set_up, tear_down)
{
    struct bed *bed = *state;
    for (uint64_t token = 1; token <= 1000; token++) {
        end(bed, "k", END_REASON_TAKEN, token, 1);
    }
    expect_log(bed, 100, "lease_ended cause=taken namespace=ns key=k owner=b taker=a token=100");
    end(bed, "k", END_REASON_EXPIRED, 1001, 1);
    expect_log(bed, 101, "cause=expired");
    pass(bed, 10);
    expect_log(bed, 102, "lease_ended cause=taken suppressed=900");
}

UNIT_WITH(test_why__the_mode_decides_which_ends_are_logged, set_up, tear_down)
{
    struct bed *bed = *state;
    end(bed, "k", END_REASON_RELEASED, 1, 9999);
    end(bed, "k", END_REASON_RELEASED, 2, 10000);
    expect_log(bed, 1, "token=2");
    bed->log.mode = LEASE_LOG_MODE_ALL;
    end(bed, "k", END_REASON_RELEASED, 3, 1);
    bed->log.mode = LEASE_LOG_MODE_OFF;
    end(bed, "k", END_REASON_EXPIRED, 4, 1);
    expect_log(bed, 2, "token=3");
}
