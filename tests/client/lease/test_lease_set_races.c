/* D12: a release in the middle of renewals, in virtual time. The keeper's table of leases beside a
 * model of the node's: requests take effect at any moment between their sending and their answer,
 * and answers come late or never. */
#include "client/lease/lease_set.h"
#include "fsm/base/rng.h"
#include "fsm/base/units.h"
#include "tests/client/lease/lease_set_bed.h"
#include "tests/unit.h"

#define ROUNDS    100000u
#define STEPS_MAX 24u
#define TTL_MS    12000u
#define STEP_MS   2000u
#define SEED      12u

struct race {
    struct rng rng;
    struct lease_set keeping;
    uint64_t now_ns;
    uint64_t index;
    uint64_t token; /* of the lease that the node has; 0: none */
    uint64_t last_token;
    struct lease_set_entry *renewed; /* whose renewal is under way; NULL: none */
    uint64_t sent_ns;
    bool reestablish;
    bool done; /* it has taken effect */
    struct outcome outcome;
    uint64_t renewals;
    uint64_t restored;
};

static struct held_lease_answer answer_of(struct race *race, uint64_t number, uint64_t sent_ns,
                                          const struct outcome *outcome)
{
    return (struct held_lease_answer){.number = number,
                                      .sent_ns = sent_ns,
                                      .ttl_ms = TTL_MS,
                                      .outcome = outcome,
                                      .position = {.index = ++race->index},
                                      .owner = slice_text("me")};
}

static void acquire(struct race *race)
{
    uint64_t number = 0;
    const struct lease_set_request wish = {.ns = slice_text("default"),
                                        .key = slice_text("a"),
                                        .sent_ns = race->now_ns,
                                        .ttl_ms = TTL_MS};
    struct lease_set_entry *kept = lease_set_acquire(&race->keeping, &wish, &number);
    race->token = ++race->last_token;
    const struct outcome granted = {.kind = OUTCOME_KIND_GRANTED, .token = race->token};
    const struct held_lease_answer answer = answer_of(race, number, race->now_ns, &granted);
    lease_set_acquired(&race->keeping, kept, &answer, nullptr, race->now_ns);
}

static void send_renewal(struct race *race)
{
    if (race->renewed == nullptr &&
        gather_due(&race->keeping, race->now_ns, &race->renewed, 1, &race->reestablish) == 1) {
        race->sent_ns = race->now_ns;
        race->done = false;
        race->renewals++;
    }
}

/* At the node. */
static void do_renewal(struct race *race)
{
    if (race->renewed == nullptr || race->done) {
        return;
    }
    race->done = true;
    if (race->token == 0 && race->reestablish) {
        race->token = ++race->last_token;
        race->restored++;
        race->outcome = (struct outcome){.kind = OUTCOME_KIND_REESTABLISHED, .token = race->token};
    } else if (race->token != 0 && race->token == race->renewed->token) {
        race->outcome = (struct outcome){.kind = OUTCOME_KIND_RENEWED, .token = race->token};
    } else {
        race->outcome = (struct outcome){.kind = OUTCOME_KIND_LAPSED};
        if (race->token != 0) {
            race->outcome.kind = OUTCOME_KIND_STALE;
            race->outcome.holder = (struct holder){
                .owner = slice_text("me"), .state = LEASE_STATE_OWN, .token = race->token};
        }
    }
}

/* With what was done, or UNKNOWN, whether it was done or never will be. */
static void answer_renewal(struct race *race)
{
    struct lease_set_entry *kept = race->renewed;
    if (kept == nullptr) {
        return;
    }
    if (race->done && !rng_chance(&race->rng, 200)) {
        const struct held_lease_answer answer =
            answer_of(race, kept->renewal, race->sent_ns, &race->outcome);
        lease_set_renewed(&race->keeping, kept, &answer, race->now_ns);
    } else {
        lease_set_not_renewed(&race->keeping, kept, true, race->now_ns);
    }
    race->renewed = nullptr;
}

static void step(struct race *race)
{
    race->now_ns += ms_to_ns(rng_below(&race->rng, STEP_MS));
    switch (rng_below(&race->rng, 4)) {
    case 0:
        send_renewal(race);
        break;
    case 1:
        do_renewal(race);
        break;
    case 2:
        answer_renewal(race);
        break;
    default:
        race->token = rng_chance(&race->rng, 300) ? 0 : race->token; /* the node has lost it */
        break;
    }
}

static void release(struct race *race)
{
    struct slice ns = slice_text("default");
    struct slice key = slice_text("a");
    while (lease_set_busy(&race->keeping, ns, key)) {
        step(race);
    }
    struct lease_set_entry *kept = lease_set_release(&race->keeping, ns, key);
    for (uint64_t left = rng_below(&race->rng, STEPS_MAX); left > 0; left--) {
        step(race);
    }
    race->token = 0;
    for (uint64_t left = rng_below(&race->rng, STEPS_MAX); left > 0; left--) {
        step(race);
    }
    lease_set_released(&race->keeping, kept, false);
}

UNIT(test_lease_set__what_was_released_is_renewed_by_nobody_D12)
{
    struct race race = {.now_ns = NS_PER_S};
    rng_init(&race.rng, SEED);
    lease_set_init(&race.keeping);
    for (unsigned round = 0; round < ROUNDS; round++) {
        acquire(&race);
        for (uint64_t left = rng_below(&race.rng, STEPS_MAX); left > 0; left--) {
            step(&race);
        }
        release(&race);
        uint64_t renewals = race.renewals;
        while (race.renewed != nullptr) { /* one may have been under way */
            step(&race);
        }
        assert_int_equal(race.renewals, renewals);
        assert_int_equal(race.token, 0);
        assert_int_equal(race.keeping.all.count, 0);
        assert_int_equal(lease_set_due_ns(&race.keeping), UINT64_MAX);
    }
    assert_true(race.renewals > ROUNDS / 10 && race.restored > ROUNDS / 1000);
    lease_set_deinit(&race.keeping);
}
