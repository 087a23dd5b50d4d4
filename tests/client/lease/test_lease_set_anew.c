/* Leases that are kept while the log begins anew, at a lower index: after a restore, a recovery and
 * a new founding. Times are seconds of a clock of the test's own. */
#include "client/lease/lease_set.h"
#include "fsm/base/units.h"
#include "tests/client/lease/lease_set_bed.h"
#include "tests/unit.h"

#define TTL_MS    12000u /* a third of it is four seconds */
#define S(second) ((uint64_t)(second)*1000 * NS_PER_MS)

static const struct outcome renewed_5 = {.kind = OUTCOME_KIND_RENEWED, .token = 5};

static struct held_lease_answer answer_of(uint64_t number, uint64_t sent_ns,
                                          const struct outcome *outcome, uint64_t index)
{
    return (struct held_lease_answer){.number = number,
                                      .sent_ns = sent_ns,
                                      .ttl_ms = TTL_MS,
                                      .outcome = outcome,
                                      .position = {.index = index},
                                      .owner = slice_text("me")};
}

/* Granted at that index. */
static struct lease_set_entry *acquire(struct lease_set *keeping, uint64_t token, uint64_t now_ns,
                            uint64_t index, const char *meta)
{
    uint64_t number = 0;
    const struct lease_set_request wish = {
        .ns = slice_text("default"), .key = slice_text("a"), .sent_ns = now_ns, .ttl_ms = TTL_MS};
    const struct outcome granted = {.kind = OUTCOME_KIND_GRANTED, .token = token};
    struct lease_set_entry *kept = lease_set_acquire(keeping, &wish, &number);
    const struct held_lease_answer answer = answer_of(number, now_ns, &granted, index);
    const struct lease_set_attached attached = {.meta = slice_text(meta)};
    lease_set_acquired(keeping, kept, &answer, &attached, now_ns);
    return kept;
}

static struct lease_set_entry *begin_renewal(struct lease_set *keeping, uint64_t now_ns)
{
    struct lease_set_entry *due = nullptr;
    bool reestablish = false;
    assert_int_equal(gather_due(keeping, now_ns, &due, 1, &reestablish), 1);
    return due;
}

static void renew(struct lease_set *keeping, uint64_t now_ns, const struct outcome *outcome,
                  uint64_t index)
{
    struct lease_set_entry *due = begin_renewal(keeping, now_ns);
    const struct held_lease_answer answer = answer_of(due->renewal, now_ns, outcome, index);
    lease_set_renewed(keeping, due, &answer, now_ns);
}

/* D13: of a new cluster everything begins again but the tokens. */
UNIT(test_lease_set__a_cluster_made_anew_is_believed)
{
    static const struct outcome lapsed = {.kind = OUTCOME_KIND_LAPSED};
    static const struct outcome again = {.kind = OUTCOME_KIND_REESTABLISHED, .token = 900};
    struct lease_set keeping;
    lease_set_init(&keeping);
    const struct lease_set_entry *kept = acquire(&keeping, 5, S(1), 5000, "url");
    renew(&keeping, S(5), &lapsed, 1);
    renew(&keeping, S(5), &again, 2);
    assert_true(lease_set_believes(kept, S(16)));
    struct lease_set_event event; /* it was back before anybody looked */
    assert_true(lease_set_news(&keeping, S(5), &event) && event.state == HELD_LEASE_STATE_SAFE);
    assert_false(lease_set_news(&keeping, S(5), &event));
    lease_set_deinit(&keeping);
}

/* A recovery keeps the leases. */
UNIT(test_lease_set__a_grant_after_a_recovery_counts_whole)
{
    struct lease_set keeping;
    lease_set_init(&keeping);
    const struct lease_set_entry *kept = acquire(&keeping, 5, S(1), 5000, "url");
    renew(&keeping, S(5), &renewed_5, 1);
    assert_true(lease_set_believes(kept, S(16)));
    (void)acquire(&keeping, 900, S(6), 2, "new");
    assert_true(slice_equal(buf_slice(&kept->meta), slice_text("new")));
    lease_set_deinit(&keeping);
}

/* Somebody takes it behind the renewal, and that is heard of first. */
UNIT(test_lease_set__a_doubt_outlasts_a_renewal)
{
    struct lease_set keeping;
    lease_set_init(&keeping);
    (void)acquire(&keeping, 5, S(1), 5000, "url");
    struct lease_set_entry *due = begin_renewal(&keeping, S(5));
    lease_set_suspect(&keeping, due->ns, due->key, (struct position){.index = 2}, S(6));
    const struct held_lease_answer answer = answer_of(due->renewal, S(5), &renewed_5, 1);
    lease_set_renewed(&keeping, due, &answer, S(6));
    assert_int_equal(lease_set_due_ns(&keeping), S(6));
    lease_set_deinit(&keeping);
}

/* An acquire was granted it, or refused it, before a restore, which begins at a lower index; that
 * is heard of behind an answer from after it. */
UNIT(test_lease_set__what_the_old_log_says_is_overtaken)
{
    static const struct outcome granted = {.kind = OUTCOME_KIND_GRANTED, .token = 8};
    static const struct outcome held = {.kind = OUTCOME_KIND_HELD, .holder = {.token = 9}};
    static const struct outcome taken = {.kind = OUTCOME_KIND_LOST, .holder = {.token = 900}};
    struct lease_set keeping;
    lease_set_init(&keeping);
    struct lease_set_entry *kept = acquire(&keeping, 5, S(1), 5000, "url");
    uint64_t numbers[2];
    for (int i = 0; i < 2; i++) {
        const struct lease_set_request wish = {
            .ns = kept->ns, .key = kept->key, .sent_ns = S(5), .ttl_ms = TTL_MS};
        (void)lease_set_acquire(&keeping, &wish, &numbers[i]);
    }
    renew(&keeping, S(5), &taken, 40);
    const struct held_lease_answer first = answer_of(numbers[0], S(5), &granted, 5001);
    lease_set_acquired(&keeping, kept, &first, nullptr, S(5));
    assert_false(lease_set_believes(kept, S(5)));
    (void)acquire(&keeping, 901, S(6), 41, "url");
    const struct held_lease_answer second = answer_of(numbers[1], S(5), &held, 5002);
    lease_set_acquired(&keeping, kept, &second, nullptr, S(6));
    assert_true(lease_set_believes(kept, S(6)));
    lease_set_deinit(&keeping);
}
