/* What a log entry holds, and when it leaves. */
#include "raft/replica/batch.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/codec/command_codec.h"
#include "tests/unit.h"

static uint8_t zeros[ENTRY_LEN_MAX];
static struct replica_proposal waiters[512];
static unsigned waiter_next;

static enum status add(struct batch *batch, size_t len)
{
    struct replica_proposal *waiter = &waiters[waiter_next++ % 512];
    list_init(&waiter->link);
    waiter->deadline_ns = UINT64_MAX;
    return batch_add(batch, slice_from(zeros, len), waiter);
}

static void done(struct batch *batch, struct batch_entry *entry)
{
    struct list links;
    list_init(&links);
    batch_take(entry, &links);
    batch_done(batch, entry);
}

UNIT(test_batch__nothing_in_flight_leaves_at_once)
{
    struct batch batch;
    batch_init(&batch);
    assert_false(batch_ready(&batch, 0));
    assert_int_equal(add(&batch, 100), STATUS_OK);
    assert_int_equal(add(&batch, 50), STATUS_OK);
    assert_true(batch_ready(&batch, 0));
    struct batch_entry *entry = batch_close(&batch);
    assert_int_equal(entry->command_count, 2);
    assert_int_equal(entry->commands.len, 150);
    assert_false(batch_ready(&batch, 0));
    done(&batch, entry);
    assert_int_equal(batch.outstanding_len, 0);
    batch_deinit(&batch);
}

UNIT(test_batch__collects_while_an_entry_is_under_way)
{
    struct batch batch;
    batch_init(&batch);
    assert_int_equal(add(&batch, 100), STATUS_OK);
    struct batch_entry *first = batch_close(&batch);
    assert_int_equal(add(&batch, 100), STATUS_OK);
    assert_false(batch_ready(&batch, 0));
    assert_true(batch_waiting(&batch));
    done(&batch, first);
    assert_true(batch_ready(&batch, 0));
    done(&batch, batch_close(&batch));
    batch_deinit(&batch);
}

static void add_many(struct batch *batch, unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        assert_int_equal(add(batch, 100), STATUS_OK);
    }
}

/* Whether one command leaves at once after so many callers were answered. */
static bool one_leaves_after(struct batch *batch, uint32_t answered_count)
{
    batch_answered(batch, answered_count, false, 0);
    add_many(batch, 1);
    bool ready = batch_ready(batch, 0);
    assert_true(batch_ready(batch, BATCH_LINGER_NS));
    done(batch, batch_close(batch));
    return ready;
}

UNIT(test_batch__lingers_until_most_callers_are_back)
{
    struct batch batch;
    batch_init(&batch);
    for (unsigned round = 0; round < 3; round++) {
        add_many(&batch, 30);
        batch_answered(&batch, 32, false, 0);
        add_many(&batch, 27);
        assert_false(batch_ready(&batch, BATCH_LINGER_NS - 1));
        add_many(&batch, 1);
        assert_true(batch_ready(&batch, 0));
        done(&batch, batch_close(&batch));
    }
    batch_answered(&batch, 32, false, 0);
    assert_int_equal(add(&batch, ENTRY_LEN_TARGET), STATUS_OK);
    assert_true(batch_ready(&batch, 0));
    done(&batch, batch_close(&batch));
    batch_deinit(&batch);
}

UNIT(test_batch__seldom_lingers_for_callers_that_do_not_come_back)
{
    struct batch batch;
    batch_init(&batch);
    assert_true(one_leaves_after(&batch, 3));
    assert_false(one_leaves_after(&batch, 4));
    for (unsigned i = 0; i < BATCH_LINGER_SKIPS; i++) {
        assert_true(one_leaves_after(&batch, 100));
    }
    assert_false(one_leaves_after(&batch, 100));
    batch_deinit(&batch);
}

UNIT(test_batch__a_handover_collects_both_callers)
{
    struct batch batch;
    batch_init(&batch);
    for (unsigned round = 0; round < 3; round++) {
        batch_answered(&batch, 1, true, 0);
        assert_false(batch_defers_commit_notice(&batch, 0));
        add_many(&batch, 1);
        assert_false(batch_ready(&batch, BATCH_LINGER_NS - 1));
        add_many(&batch, 1);
        assert_true(batch_ready(&batch, 0));
        done(&batch, batch_close(&batch));
    }
    batch_answered(&batch, 0, true, 0); /* after an expiry only the waiter comes */
    assert_false(batch_lingers(&batch, 0));
    batch_answered(&batch, 32, false, 0);
    assert_true(batch_defers_commit_notice(&batch, 0));
    batch_deinit(&batch);
}

UNIT(test_batch__seldom_lingers_for_a_holder_that_does_not_queue_again)
{
    struct batch batch;
    batch_init(&batch);
    for (unsigned i = 0; i < 2 * (BATCH_HANDOVER_SKIPS + 1); i++) {
        batch_answered(&batch, 1, true, 0);
        add_many(&batch, 1);
        assert_true(batch_ready(&batch, 0) == (i % (BATCH_HANDOVER_SKIPS + 1) != 0));
        assert_true(batch_ready(&batch, BATCH_LINGER_NS));
        done(&batch, batch_close(&batch));
    }
    batch_deinit(&batch);
}

UNIT(test_batch__a_full_entry_leaves_beside_others_up_to_a_limit)
{
    struct batch batch;
    batch_init(&batch);
    struct batch_entry *flying[BATCH_IN_FLIGHT_MAX];
    for (unsigned i = 0; i < BATCH_IN_FLIGHT_MAX; i++) {
        assert_int_equal(add(&batch, ENTRY_LEN_TARGET - 1), STATUS_OK);
        assert_true(batch_ready(&batch, 0) == (i == 0)); /* one byte short of full */
        assert_int_equal(add(&batch, 1), STATUS_OK);
        assert_true(batch_ready(&batch, 0));
        flying[i] = batch_close(&batch);
        assert_int_equal(flying[i]->commands.len, ENTRY_LEN_TARGET);
    }
    assert_int_equal(add(&batch, ENTRY_LEN_TARGET), STATUS_OK);
    assert_false(batch_ready(&batch, 0));
    done(&batch, flying[0]);
    assert_true(batch_ready(&batch, 0));
    flying[0] = batch_close(&batch);
    for (unsigned i = 0; i < BATCH_IN_FLIGHT_MAX; i++) {
        done(&batch, flying[i]);
    }
    batch_deinit(&batch);
}

UNIT(test_batch__what_does_not_fit_opens_the_next_entry)
{
    struct batch batch;
    batch_init(&batch);
    assert_int_equal(add(&batch, ENTRY_LEN_TARGET - 10), STATUS_OK);
    assert_int_equal(add(&batch, 11), STATUS_OK);
    assert_int_equal(add(&batch, 5), STATUS_OK); /* behind it, not before */
    struct batch_entry *first = batch_close(&batch);
    struct batch_entry *second = batch_close(&batch);
    assert_int_equal(first->command_count, 1);
    assert_int_equal(second->command_count, 2);
    done(&batch, second);
    done(&batch, first);
    batch_deinit(&batch);
}

UNIT(test_batch__the_end_of_a_long_write_leaves_with_its_beginning)
{
    struct batch batch;
    batch_init(&batch);
    assert_int_equal(add(&batch, ENTRY_LEN_TARGET - 10), STATUS_OK);
    assert_int_equal(add(&batch, 100), STATUS_OK);
    struct batch_entry *first = batch_close(&batch);
    assert_true(batch_ready(&batch, 0));

    /* What comes after it has gone collects as usual. */
    assert_true(batch_cancel(&batch, &waiters[(waiter_next - 1) % 512]));
    assert_int_equal(add(&batch, 100), STATUS_OK);
    assert_false(batch_ready(&batch, 0));
    done(&batch, first);
    done(&batch, batch_close(&batch));
    batch_deinit(&batch);
}

UNIT(test_batch__a_long_command_travels_alone)
{
    struct batch batch;
    batch_init(&batch);
    assert_int_equal(add(&batch, 10), STATUS_OK);
    assert_int_equal(add(&batch, ENTRY_LEN_TARGET + 1), STATUS_OK);
    assert_int_equal(add(&batch, 10), STATUS_OK);
    for (unsigned i = 0; i < 3; i++) {
        struct batch_entry *entry = batch_close(&batch);
        assert_int_equal(entry->command_count, 1);
        done(&batch, entry);
    }
    batch_deinit(&batch);
}

UNIT(test_batch__refuses_what_no_entry_can_hold)
{
    struct batch batch;
    batch_init(&batch);
    size_t len = ENTRY_LEN_MAX;
    while (entry_encoded_len(len) > ENTRY_LEN_MAX) {
        len--;
    }
    struct replica_proposal waiter;
    list_init(&waiter.link);
    static uint8_t longer[ENTRY_LEN_MAX];
    assert_int_equal(batch_add(&batch, slice_from(longer, len + 1), &waiter),
                     STATUS_TOO_LARGE);
    assert_false(list_linked(&waiter.link));
    assert_int_equal(add(&batch, len), STATUS_OK);
    done(&batch, batch_close(&batch));
    batch_deinit(&batch);
}

UNIT(test_batch__bytes_outstanding_are_bounded)
{
    struct batch batch;
    batch_init(&batch);
    struct batch_entry *flying = nullptr;
    for (size_t sum = 0; sum < BATCH_OUTSTANDING_LEN_MAX; sum += ENTRY_LEN_TARGET) {
        assert_int_equal(add(&batch, ENTRY_LEN_TARGET), STATUS_OK);
        if (flying == nullptr) {
            flying = batch_close(&batch); /* in flight counts too */
        }
    }
    assert_int_equal(batch.outstanding_len, BATCH_OUTSTANDING_LEN_MAX);
    assert_int_equal(add(&batch, 1), STATUS_OVERLOADED);
    done(&batch, flying);
    assert_int_equal(add(&batch, ENTRY_LEN_TARGET), STATUS_OK);
    assert_int_equal(add(&batch, 1), STATUS_OVERLOADED);
    struct list dropped;
    list_init(&dropped);
    batch_drop_waiting(&batch, &dropped);
    unsigned count = 0;
    while (list_pop(&dropped) != nullptr) {
        count++;
    }
    assert_int_equal(count, BATCH_OUTSTANDING_LEN_MAX / ENTRY_LEN_TARGET);
    assert_int_equal(batch.outstanding_len, 0);
    batch_deinit(&batch);
}

UNIT(test_batch__a_stamp_alone_is_an_empty_entry)
{
    struct batch batch;
    batch_init(&batch);
    struct batch_entry *entry = batch_close(&batch);
    assert_int_equal(entry->command_count, 0);
    assert_int_equal(entry->commands.len, 0);
    assert_int_equal(batch.in_flight, 1);
    done(&batch, entry);
    batch_deinit(&batch);
}

UNIT(test_batch__proposals_keep_their_order)
{
    struct batch batch;
    batch_init(&batch);
    struct replica_proposal three[3];
    for (unsigned i = 0; i < 3; i++) {
        list_init(&three[i].link);
        assert_int_equal(batch_add(&batch, slice_from(zeros, 8), &three[i]),
                         STATUS_OK);
    }
    struct batch_entry *entry = batch_close(&batch);
    struct list links;
    list_init(&links);
    batch_take(entry, &links);
    for (unsigned i = 0; i < 3; i++) {
        assert_ptr_equal(list_pop(&links), &three[i].link);
    }
    batch_done(&batch, entry);
    batch_deinit(&batch);
}

/* --- deadlines and cancelling */

static void add_byte(struct batch *batch, uint8_t byte, size_t len, uint64_t deadline_ns,
                     struct replica_proposal *item)
{
    uint8_t bytes[64];
    memset(bytes, byte, sizeof bytes);
    list_init(&item->link);
    item->deadline_ns = deadline_ns;
    assert_int_equal(batch_add(batch, slice_from(bytes, len), item), STATUS_OK);
}

UNIT(test_batch__what_is_past_its_deadline_is_left_out)
{
    struct batch batch;
    batch_init(&batch);
    struct replica_proposal items[5];
    add_byte(&batch, 'a', 3, 1000, &items[0]);
    add_byte(&batch, 'b', 5, UINT64_MAX, &items[1]);
    add_byte(&batch, 'c', 7, 1000, &items[2]);
    add_byte(&batch, 'd', 2, 1001, &items[3]);
    add_byte(&batch, 'e', 4, 1, &items[4]);
    struct list expired;
    list_init(&expired);
    assert_true(batch_expire(&batch, 1000, &expired)); /* at its deadline one is past it */
    assert_ptr_equal(list_pop(&expired), &items[0].link);
    assert_ptr_equal(list_pop(&expired), &items[2].link);
    assert_ptr_equal(list_pop(&expired), &items[4].link);
    assert_true(list_empty(&expired));
    assert_int_equal(batch.outstanding_len, 7);
    struct batch_entry *entry = batch_close(&batch);
    assert_int_equal(entry->command_count, 2);
    assert_int_equal(entry->commands.len, 7);
    assert_memory_equal(entry->commands.base, "bbbbbdd", 7);
    done(&batch, entry);
    batch_deinit(&batch);
}

UNIT(test_batch__an_entry_without_a_living_command_is_gone)
{
    struct batch batch;
    batch_init(&batch);
    struct replica_proposal items[2];
    add_byte(&batch, 'a', 3, 999, &items[0]);
    struct list expired;
    list_init(&expired);
    assert_true(batch_expire(&batch, 998, &expired));
    assert_false(batch_expire(&batch, 999, &expired));
    assert_ptr_equal(list_pop(&expired), &items[0].link);
    assert_false(batch_ready(&batch, 0));
    assert_false(batch_waiting(&batch));
    assert_int_equal(batch.outstanding_len, 0);
    add_byte(&batch, 'b', 3, UINT64_MAX, &items[1]);
    done(&batch, batch_close(&batch));
    batch_deinit(&batch);
}

UNIT(test_batch__what_waits_can_be_cancelled)
{
    struct batch batch;
    batch_init(&batch);
    struct replica_proposal items[3];
    add_byte(&batch, 'a', 3, UINT64_MAX, &items[0]);
    add_byte(&batch, 'b', 5, UINT64_MAX, &items[1]);
    add_byte(&batch, 'c', 7, UINT64_MAX, &items[2]);
    assert_true(batch_cancel(&batch, &items[1]));
    assert_false(list_linked(&items[1].link));
    assert_false(batch_cancel(&batch, &items[1]));
    assert_int_equal(batch.outstanding_len, 10);
    assert_true(batch_cancel(&batch, &items[0]));
    struct batch_entry *entry = batch_close(&batch);
    assert_int_equal(entry->command_count, 1);
    assert_memory_equal(entry->commands.base, "ccccccc", 7);
    assert_false(batch_cancel(&batch, &items[2])); /* under way */
    assert_true(list_linked(&items[2].link));
    struct list links;
    list_init(&links);
    batch_take(entry, &links);
    batch_done(&batch, entry);
    /* Its completion is being told, and its entry collects for others already. */
    add_byte(&batch, 'd', 3, UINT64_MAX, &items[0]);
    assert_false(batch_cancel(&batch, &items[2]));
    assert_true(batch_cancel(&batch, &items[0]));
    assert_false(batch_waiting(&batch));
    batch_deinit(&batch);
}
