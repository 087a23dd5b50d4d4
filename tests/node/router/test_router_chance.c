/* Everything at once, from seeds: leaders change, answers are lost and come late, callers leave. No
 * caller was told a lie in the end. */
#include "node/router/router.h"

#include <stdio.h>
#include <stdlib.h>

#include "fsm/base/rng.h"
#include "tests/node/router/router_bed.h"
#include "tests/unit.h"

static void soak_leaders(struct bed *bed, struct rng *rng)
{
    uint64_t dice = rng_below(rng, 1000);
    if (dice < 200) {
        bed_follow(bed, 2 + rng_below(rng, 3), bed->route.term + 1);
    } else if (dice < 300) {
        bed_lead(bed, bed->route.term + 1);
    } else if (dice < 350) {
        router_peer_down(bed->router, 2 + rng_below(rng, 3), bed->now_ns);
    }
}

/* A late copy of anything that was ever sent, or its late answer. */
static void soak_late(struct bed *bed, struct rng *rng)
{
    if (bed->sending_count == 0 || !rng_chance(rng, 300)) {
        return;
    }
    uint32_t late = (uint32_t)rng_below(rng, bed->sending_count);
    if (!bed->sendings[late].applied || bed->sendings[late].result.len == 0) {
        return;
    }
    if (rng_chance(rng, 500)) {
        router_answered(bed->router, bed->sendings[late].ticket, STATUS_OK,
                        buf_slice(&bed->sendings[late].result), bed->now_ns);
    } else {
        bed_apply(bed, late);
    }
}

static void soak_abandon(struct bed *bed, struct rng *rng)
{
    if (bed->call_count == 0 || !rng_chance(rng, 30)) {
        return;
    }
    uint32_t call = (uint32_t)rng_below(rng, bed->call_count);
    if (bed->calls[call].request != nullptr && bed->calls[call].replies == 0) {
        bed_abandon(bed, call);
    }
}

static void soak_sending(struct bed *bed, struct rng *rng, uint32_t it)
{
    uint64_t fate = rng_below(rng, 10);
    if (fate < 6) {
        bed_serve(bed, it);
    } else if (fate < 7) {
        bed_apply(bed, it); /* and its answer is lost */
    } else if (fate < 8) {
        bed_refuse(bed, it, STATUS_NOT_LEADER);
        bed->sendings[it].applied = true; /* it never will be: certainly not done */
        bed->sendings[it].result_status = STATUS_NOT_LEADER;
    } else if (fate < 9) {
        bed_refuse(bed, it, STATUS_LEADERSHIP_LOST); /* may yet be applied, late */
    }
}

static void soak(struct bed *bed, uint64_t seed)
{
    struct rng rng;
    rng_init(&rng, seed);
    uint32_t handled = 0;
    char key[16];
    char owner[16];
    for (unsigned step = 0; step < 6000; step++) {
        uint64_t dice = rng_below(&rng, 12);
        if (dice < 3) {
            (void)snprintf(key, sizeof key, "k%u", bed->call_count);
            (void)snprintf(owner, sizeof owner, "o%u", (unsigned)rng_below(&rng, 20));
            bed_take(bed, key, owner, 10 + rng_below(&rng, 2000));
        } else if (dice < 4) {
            soak_leaders(bed, &rng);
        } else if (dice < 5) {
            bed_run(bed, rng_below(&rng, 30));
        } else if (dice < 6) {
            soak_late(bed, &rng);
        } else if (dice < 7) {
            soak_abandon(bed, &rng);
        } else if (handled < bed->sending_count) {
            soak_sending(bed, &rng, handled++);
        }
    }
}

static void finish_soak(struct bed *bed)
{
    bed_lead(bed, bed->route.term + 1);
    for (unsigned i = 0; i < 400 && !router_idle(bed->router); i++) {
        for (uint32_t k = 0; k < bed->sending_count; k++) {
            if (!bed->sendings[k].applied) {
                bed_serve(bed, k);
            } else if (bed->sendings[k].result.len > 0) {
                router_answered(bed->router, bed->sendings[k].ticket, STATUS_OK,
                                buf_slice(&bed->sendings[k].result), bed->now_ns);
            } else {
                /* A leader that stepped down completes what it had. */
                router_answered(bed->router, bed->sendings[k].ticket, STATUS_LEADERSHIP_LOST,
                                (struct slice){0}, bed->now_ns);
            }
        }
        bed_run(bed, 10);
    }
    assert_true(router_idle(bed->router));
    assert_int_equal(bed_stats(bed).unconfirmed, 0);
    /* Every copy that was not refused arrives once more, long after. */
    for (uint32_t k = 0; k < bed->sending_count; k++) {
        if (bed->sendings[k].result.len > 0) {
            bed_apply(bed, k);
        }
    }
}

/* Each call has a key of its own, so that the state machine shows at the end what became of it:
 * granted, the lease is there; refused as not done, it never was; unknown and settled, it is
 * gone. */
UNIT(test_router__chance_finds_no_lie)
{
    unsigned granted = 0;
    unsigned unknown = 0;
    unsigned unavailable = 0;
    for (uint64_t seed = 1; seed <= 40; seed++) {
        struct bed *bed = calloc(1, sizeof *bed);
        assert_non_null(bed);
        bed_init(bed, seed);
        soak(bed, seed * 7919);
        finish_soak(bed);
        for (uint32_t i = 0; i < bed->call_count; i++) {
            struct bed_call *call = &bed->calls[i];
            char key[16];
            (void)snprintf(key, sizeof key, "k%u", i);
            bool there = bed_holder(bed, key).base != nullptr;
            if (call->replies == 0) { /* abandoned */
                assert_false(there);
                continue;
            }
            assert_int_equal(call->replies, 1);
            assert_true(call->replied_ns <= call->deadline_ns);
            if (call->status == STATUS_OK) {
                assert_int_equal(call->outcome, OUTCOME_KIND_GRANTED);
                assert_true(there);
                granted++;
            } else {
                assert_false(there);
                bool maybe = status_api_error(call->status) == API_ERROR_UNKNOWN;
                unknown += maybe ? 1 : 0;
                unavailable += maybe ? 0 : 1;
            }
        }
        bed_deinit(bed);
        free(bed);
    }
    /* Each kind of end was seen, or the test proves nothing. */
    assert_true(granted > 5000 && unknown > 2000 && unavailable > 5000);
}

/* Whoever has one of a few keys lets it go. */
static void soak_release(struct bed *bed, struct rng *rng)
{
    char key[16];
    char owner[24];
    (void)snprintf(key, sizeof key, "w%u", (unsigned)rng_below(rng, 5));
    struct slice holder = bed_holder(bed, key);
    if (holder.base == nullptr) {
        return;
    }
    (void)snprintf(owner, sizeof owner, "%.*s", (int)holder.len, (const char *)holder.base);
    bed_begin_release(bed, key, owner);
}

static void soak_waiting(struct bed *bed, uint64_t seed)
{
    struct rng rng;
    rng_init(&rng, seed);
    uint32_t handled = 0;
    char key[16];
    char owner[16];
    for (unsigned step = 0; step < 6000; step++) {
        uint64_t dice = rng_below(&rng, 24);
        if (dice < 4) {
            (void)snprintf(key, sizeof key, "w%u", (unsigned)rng_below(&rng, 5));
            (void)snprintf(owner, sizeof owner, "o%u", bed->call_count);
            uint64_t wait_ms = rng_below(&rng, 1500);
            bed_claim_waiting(bed, key, owner, wait_ms, wait_ms + 10 + rng_below(&rng, 500));
        } else if (dice < 5) {
            soak_leaders(bed, &rng);
        } else if (dice < 8) {
            bed_run(bed, rng_below(&rng, 30));
        } else if (dice < 9) {
            soak_late(bed, &rng);
        } else if (dice < 10) {
            soak_abandon(bed, &rng);
        } else if (dice < 13) {
            soak_release(bed, &rng);
        } else if (dice < 14 && rng_chance(&rng, 50)) {
            waiters_changed_all(router_waiters(bed->router), bed->index);
        }
        while (handled < bed->sending_count && rng_chance(&rng, 800)) {
            soak_sending(bed, &rng, handled++);
        }
    }
}

/* Few keys and many who wait for them, each under an owner's name of its own. Whoever was not
 * granted the key does not have it in the end, and nobody waits beyond his deadline. */
UNIT(test_router__chance_keeps_nobody_waiting_for_ever)
{
    unsigned granted = 0;
    unsigned waited = 0;
    unsigned refused = 0;
    unsigned unknown = 0;
    for (uint64_t seed = 1; seed <= 40; seed++) {
        struct bed *bed = calloc(1, sizeof *bed);
        assert_non_null(bed);
        bed_init(bed, seed);
        soak_waiting(bed, seed * 7919);
        finish_soak(bed);
        for (uint32_t i = 0; i < bed->call_count; i++) {
            const struct bed_call *call = &bed->calls[i];
            char owner[16];
            (void)snprintf(owner, sizeof owner, "o%u", i);
            if (strcmp(call->owner_text, owner) != 0) {
                continue; /* a release */
            }
            bool has_it = slice_equal(bed_holder(bed, call->key_text), slice_text(owner));
            bool got_it = call->status == STATUS_OK && call->outcome == OUTCOME_KIND_GRANTED;
            assert_true(call->replies <= 1);
            assert_true(!has_it || (call->replies == 1 && got_it));
            assert_true(call->replied_ns <= call->deadline_ns);
            granted += got_it ? 1 : 0;
            waited += got_it && call->waited_ms > 0 ? 1 : 0;
            refused += call->replies == 1 && call->status == STATUS_OK && !got_it ? 1 : 0;
            unknown += call->status == STATUS_UNKNOWN ? 1 : 0;
        }
        bed_deinit(bed);
        free(bed);
    }
    assert_true(granted > 5000 && waited > 2000 && refused > 5000 && unknown > 1000);
}
