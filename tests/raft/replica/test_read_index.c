/* Which answers confirm a round, and which reads a round may serve. */
#include "raft/replica/read_index.h"
#include "tests/unit.h"

#define T0 1000000000ull

static const uint64_t OTHERS[4] = {11, 12, 13, 14};

static unsigned length(const struct list *head)
{
    unsigned count = 0;
    for (const struct list *link = head->next; link != head; link = link->next) {
        count++;
    }
    return count;
}

/* A round in term 5 among `others` + 1 voters, with one read. */
static void begin(struct read_index *reads, struct list *read, unsigned others)
{
    read_index_init(reads);
    list_init(read);
    read_index_add(reads, read);
    assert_true(read_index_wants_round(reads));
    const struct read_round round = {.term = 5, .index = 70, .clock_ms = 9, .began_ns = T0};
    read_index_begin(reads, &round, OTHERS, others);
    assert_false(read_index_wants_round(reads));
}

UNIT(test_read_index__needs_a_majority_of_voters)
{
    static const unsigned needed[5] = {0, 1, 1, 2, 2}; /* by the number of others */
    for (unsigned others = 0; others <= 4; others++) {
        struct read_index reads;
        struct list read;
        begin(&reads, &read, others);
        for (unsigned i = 0; i < needed[others]; i++) {
            assert_false(read_index_confirmed(&reads));
            read_index_answer(&reads, OTHERS[i], 5, reads.nonce);
        }
        assert_true(read_index_confirmed(&reads));
        struct list served;
        list_init(&served);
        read_index_end(&reads, &served);
        assert_int_equal(length(&served), 1);
        assert_false(read_index_confirmed(&reads));
    }
}

UNIT(test_read_index__counts_each_voter_once_and_no_stranger)
{
    struct read_index reads;
    struct list read;
    begin(&reads, &read, 4);
    read_index_answer(&reads, 11, 5, reads.nonce);
    read_index_answer(&reads, 11, 5, reads.nonce);
    read_index_answer(&reads, 99, 5, reads.nonce);
    assert_false(read_index_confirmed(&reads));
    read_index_answer(&reads, 13, 5, reads.nonce);
    assert_true(read_index_confirmed(&reads));
}

UNIT(test_read_index__ignores_answers_to_other_rounds_and_terms)
{
    struct read_index reads;
    struct list read;
    begin(&reads, &read, 2);
    read_index_answer(&reads, 11, 5, reads.nonce - 1);
    read_index_answer(&reads, 11, 5, reads.nonce + 1);
    read_index_answer(&reads, 11, 4, reads.nonce);
    read_index_answer(&reads, 11, 6, reads.nonce);
    assert_false(read_index_confirmed(&reads));
    read_index_answer(&reads, 11, 5, reads.nonce);
    assert_true(read_index_confirmed(&reads));
}

UNIT(test_read_index__a_later_read_waits_for_the_next_round)
{
    struct read_index reads;
    struct list first;
    struct list second;
    struct list third;
    begin(&reads, &first, 2);
    uint64_t nonce = reads.nonce;
    list_init(&second);
    list_init(&third);
    read_index_add(&reads, &second);
    read_index_add(&reads, &third);
    assert_false(read_index_wants_round(&reads)); /* one at a time */
    read_index_answer(&reads, 12, 5, nonce);
    struct list served;
    list_init(&served);
    read_index_end(&reads, &served);
    assert_int_equal(length(&served), 1);
    assert_ptr_equal(list_first(&served), &first);
    assert_true(read_index_wants_round(&reads));
    const struct read_round round = {.term = 5, .index = 71, .began_ns = T0 + 1};
    read_index_begin(&reads, &round, OTHERS, 2);
    /* The answer to the first round comes late. */
    read_index_answer(&reads, 11, 5, nonce);
    assert_false(read_index_confirmed(&reads));
    read_index_answer(&reads, 11, 5, reads.nonce);
    list_init(&served);
    read_index_end(&reads, &served);
    assert_int_equal(length(&served), 2);
}

UNIT(test_read_index__asks_at_once_and_again_only_the_silent)
{
    struct read_index reads;
    struct list read;
    begin(&reads, &read, 4);
    uint64_t ids[READ_INDEX_VOTERS_MAX];
    assert_true(read_index_should_ask(&reads, T0));
    assert_int_equal(read_index_ask(&reads, T0, ids), 4);
    assert_false(read_index_should_ask(&reads, T0 + READ_INDEX_RETRY_NS - 1));
    read_index_answer(&reads, 12, 5, reads.nonce);
    assert_true(read_index_should_ask(&reads, T0 + READ_INDEX_RETRY_NS));
    assert_int_equal(read_index_ask(&reads, T0 + READ_INDEX_RETRY_NS, ids), 3);
    assert_int_equal(ids[0], 11);
    assert_int_equal(ids[1], 13);
    read_index_answer(&reads, 13, 5, reads.nonce);
    assert_false(read_index_should_ask(&reads, T0 + 10 * READ_INDEX_RETRY_NS));
}

/* Ends the round, begins one among `count` voters from `voters`, and returns how many it asks. */
static unsigned ask_next_round(struct read_index *reads, const uint64_t *voters, unsigned count,
                               uint64_t *out_ids)
{
    struct list served;
    list_init(&served);
    read_index_end(reads, &served);
    read_index_add(reads, list_pop(&served));
    const struct read_round round = {.term = 5, .index = 70, .began_ns = T0};
    read_index_begin(reads, &round, voters, count);
    return read_index_ask(reads, T0, out_ids);
}

UNIT(test_read_index__asks_the_last_quorum_and_the_others_if_it_is_slow)
{
    struct read_index reads;
    struct list read;
    uint64_t ids[READ_INDEX_VOTERS_MAX];
    begin(&reads, &read, 4);
    assert_int_equal(read_index_ask(&reads, T0, ids), 4);
    read_index_answer(&reads, 14, 5, reads.nonce);
    read_index_answer(&reads, 12, 5, reads.nonce);
    read_index_answer(&reads, 11, 5, reads.nonce); /* not needed any more */

    assert_int_equal(ask_next_round(&reads, OTHERS, 4, ids), 2);
    assert_true(ids[0] == 12 && ids[1] == 14);
    read_index_answer(&reads, 14, 5, reads.nonce);
    assert_false(read_index_confirmed(&reads));
    assert_false(read_index_should_ask(&reads, T0 + READ_INDEX_WIDEN_NS - 1));
    assert_true(read_index_should_ask(&reads, T0 + READ_INDEX_WIDEN_NS));
    assert_int_equal(read_index_ask(&reads, T0 + READ_INDEX_WIDEN_NS, ids), 3);
    read_index_answer(&reads, 13, 5, reads.nonce);
    assert_true(read_index_confirmed(&reads));

    /* The silent voter delays no second round. */
    assert_int_equal(ask_next_round(&reads, OTHERS, 4, ids), 2);
    assert_true(ids[0] == 13 && ids[1] == 14);
}

UNIT(test_read_index__asks_all_if_the_last_quorum_is_none_now)
{
    struct read_index reads;
    struct list read;
    uint64_t ids[READ_INDEX_VOTERS_MAX];
    begin(&reads, &read, 2);
    read_index_answer(&reads, 11, 5, reads.nonce);
    assert_int_equal(ask_next_round(&reads, OTHERS + 1, 2, ids), 2); /* 11 was replaced */
    read_index_answer(&reads, 12, 5, reads.nonce);
    assert_int_equal(ask_next_round(&reads, OTHERS, 3, ids), 3); /* one is too few of four */
    read_index_answer(&reads, 12, 5, reads.nonce);
    assert_int_equal(ask_next_round(&reads, OTHERS, 3, ids), 3); /* that round failed */

    /* A later term's first round does not wait for a voter that may have led and died since. */
    read_index_answer(&reads, 12, 5, reads.nonce);
    struct list dropped;
    list_init(&dropped);
    read_index_drop(&reads, &dropped);
    read_index_add(&reads, list_pop(&dropped));
    read_index_begin(&reads, &(struct read_round){.term = 7}, OTHERS, 2);
    assert_int_equal(read_index_ask(&reads, T0, ids), 2);
}

UNIT(test_read_index__finds_a_faster_voter_again)
{
    struct read_index reads;
    struct list read;
    uint64_t ids[READ_INDEX_VOTERS_MAX];
    begin(&reads, &read, 2);
    read_index_answer(&reads, 12, 5, reads.nonce);
    unsigned questions = 0;
    for (unsigned i = 0; i < READ_INDEX_SURVEY_ROUNDS; i++) {
        questions += ask_next_round(&reads, OTHERS, 2, ids);
        read_index_answer(&reads, ids[0], 5, reads.nonce); /* 11 is first whenever it is asked */
    }
    assert_int_equal(questions, READ_INDEX_SURVEY_ROUNDS + 1);
    assert_int_equal(ids[0], 11);
}

UNIT(test_read_index__a_request_confirms_only_among_two_or_three_voters)
{
    static const bool confirms[5] = {false, true, true, false, false}; /* by the number of others */
    for (unsigned others = 0; others <= 4; others++) {
        assert_int_equal(read_index_request_confirms(11, 5, 5, OTHERS, others), confirms[others]);
    }
}

UNIT(test_read_index__a_request_of_a_non_voter_confirms_nothing)
{
    assert_true(read_index_request_confirms(12, 5, 5, OTHERS, 2));
    assert_false(read_index_request_confirms(13, 5, 5, OTHERS, 2));
    assert_false(read_index_request_confirms(0, 5, 5, OTHERS, 2));
}

UNIT(test_read_index__a_request_of_another_term_confirms_nothing)
{
    assert_false(read_index_request_confirms(11, 6, 5, OTHERS, 2));
    assert_false(read_index_request_confirms(11, 4, 5, OTHERS, 2));
    assert_false(read_index_request_confirms(11, 0, 5, OTHERS, 2));
}

UNIT(test_read_index__lost_leadership_drops_everything)
{
    struct read_index reads;
    struct list first;
    struct list second;
    begin(&reads, &first, 2);
    list_init(&second);
    read_index_add(&reads, &second);
    struct list dropped;
    list_init(&dropped);
    read_index_drop(&reads, &dropped);
    assert_int_equal(length(&dropped), 2);
    assert_false(read_index_wants_round(&reads));
    read_index_answer(&reads, 11, 5, reads.nonce);
    assert_false(read_index_confirmed(&reads));
}
