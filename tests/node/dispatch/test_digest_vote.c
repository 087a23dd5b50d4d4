/* Who is right when replicas differ: both sides of every majority, voters that are late, silent or
 * removed, and what a wrong node may do (P10, hazard K3). */
#include "node/dispatch/digest_vote.h"
#include "tests/unit.h"

#include <string.h>

#define SELF 1u
#define STEP DIGEST_VOTE_STEP

#define EQUAL   DIGEST_VOTE_VERDICT_EQUAL
#define DIFFERS DIGEST_VOTE_VERDICT_DIFFERS
#define SPLIT   DIGEST_VOTE_VERDICT_SPLIT

struct bed {
    struct digest_vote agreement;
    uint64_t now_ns;
};

/* Voters 1..count, this node among them, or 2..count + 1. */
static void bed_init(struct bed *bed, unsigned count, bool self_votes)
{
    *bed = (struct bed){.now_ns = 1000 * NS_PER_MS};
    digest_vote_init(&bed->agreement, 0);
    uint64_t ids[DIGEST_VOTE_VOTERS_MAX];
    for (unsigned i = 0; i < count; i++) {
        ids[i] = SELF + i + (self_votes ? 0 : 1);
    }
    digest_vote_set_voters(&bed->agreement, SELF, ids, count);
}

/* This node has applied that much, and tells its peers if they are to be told. */
static unsigned say(struct bed *bed, uint64_t index, uint64_t digest)
{
    assert_true(digest_vote_applied(&bed->agreement, index));
    digest_vote_record(&bed->agreement, digest);
    struct digest_vote_report word;
    unsigned told = 0;
    while (digest_vote_next_to_send(&bed->agreement, &word)) {
        assert_true(word.index == index && word.digest == digest);
        told++;
    }
    return told;
}

static void hear(struct bed *bed, uint64_t peer_id, uint64_t index, uint64_t digest)
{
    struct digest_vote_report word = {.index = index, .digest = digest};
    digest_vote_receive(&bed->agreement, peer_id, &word);
}

static enum digest_vote_verdict judge(struct bed *bed)
{
    enum digest_vote_verdict before = bed->agreement.finding.verdict;
    bool changed = digest_vote_decide(&bed->agreement, bed->now_ns);
    assert_int_equal(changed, bed->agreement.finding.verdict != before);
    assert_false(digest_vote_decide(&bed->agreement, bed->now_ns)); /* nothing new */
    return bed->agreement.finding.verdict;
}

/* A letter is a digest, '-' silence; the first one is this node's. */
static void speak(struct bed *bed, uint64_t index, const char *said)
{
    (void)say(bed, index, (uint64_t)said[0]);
    for (unsigned i = 1; said[i] != '\0'; i++) {
        if (said[i] != '-') {
            hear(bed, SELF + i, index, (uint64_t)said[i]);
        }
    }
}

UNIT(test_digest_vote__both_sides_of_every_majority)
{
    static const struct {
        const char *said;
        enum digest_vote_verdict at_once;
        enum digest_vote_verdict in_time; /* when nobody else has spoken meanwhile */
    } cases[] = {
        {"a", EQUAL, EQUAL},         {"aa", EQUAL, EQUAL},      {"ab", SPLIT, SPLIT},
        {"a-", EQUAL, EQUAL},        {"aaa", EQUAL, EQUAL},     {"aab", EQUAL, EQUAL},
        {"abb", DIFFERS, DIFFERS},   {"abc", SPLIT, SPLIT},     {"aa-", EQUAL, EQUAL},
        {"ab-", EQUAL, SPLIT},       {"a--", EQUAL, EQUAL},     {"aaabb", EQUAL, EQUAL},
        {"aabbb", DIFFERS, DIFFERS}, {"aabbc", SPLIT, SPLIT},   {"abbbb", DIFFERS, DIFFERS},
        {"abbb-", DIFFERS, DIFFERS}, {"abb--", EQUAL, DIFFERS}, {"aab--", EQUAL, EQUAL},
        {"aabb-", EQUAL, SPLIT},     {"ab---", EQUAL, SPLIT},   {"abcd-", EQUAL, SPLIT},
        {"abcde", SPLIT, SPLIT},
    };
    for (unsigned i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct bed bed;
        bed_init(&bed, (unsigned)strlen(cases[i].said), true);
        speak(&bed, STEP, cases[i].said);
        assert_int_equal(judge(&bed), cases[i].at_once);
        bed.now_ns += DIGEST_VOTE_TIMEOUT_NS - 1;
        assert_int_equal(judge(&bed), cases[i].at_once);
        bed.now_ns += 1;
        assert_int_equal(judge(&bed), cases[i].in_time);
        assert_true(digest_vote_next_timer_ns(&bed.agreement) > bed.now_ns);
    }
}

/* A standby has a state and no say. */
UNIT(test_digest_vote__who_does_not_vote_compares_too)
{
    static const struct {
        const char *said;
        enum digest_vote_verdict in_time;
    } cases[] = {
        {"aaaa", EQUAL},   {"aaab", EQUAL}, {"aabb", DIFFERS}, {"abbb", DIFFERS},
        {"ab--", DIFFERS}, {"aab-", SPLIT}, {"abcd", SPLIT},   {"a---", EQUAL},
    };
    for (unsigned i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct bed bed;
        bed_init(&bed, 3, false);
        assert_int_equal(say(&bed, STEP, (uint64_t)cases[i].said[0]), 0); /* tells nobody */
        for (unsigned peer = 1; peer < 4; peer++) {
            if (cases[i].said[peer] != '-') {
                hear(&bed, SELF + peer, STEP, (uint64_t)cases[i].said[peer]);
            }
        }
        (void)judge(&bed);
        bed.now_ns += DIGEST_VOTE_TIMEOUT_NS;
        assert_int_equal(judge(&bed), cases[i].in_time);
    }
}

UNIT(test_digest_vote__late_digests_count)
{
    struct bed bed;
    bed_init(&bed, 3, true);
    /* The others are ahead. */
    for (uint64_t index = STEP; index <= 3 * STEP; index += STEP) {
        hear(&bed, 2, index, index);
        hear(&bed, 3, index, index);
    }
    assert_int_equal(judge(&bed), EQUAL);
    assert_int_equal(bed.agreement.finding.index, 0);
    (void)say(&bed, STEP, STEP);
    assert_int_equal(judge(&bed), EQUAL);
    assert_int_equal(bed.agreement.finding.index, STEP);
    (void)say(&bed, 2 * STEP, 7);
    assert_int_equal(judge(&bed), DIFFERS);

    /* Two of five were outvoted by those who spoke first. */
    bed_init(&bed, 5, true);
    speak(&bed, STEP, "abb--");
    (void)judge(&bed);
    bed.now_ns += DIGEST_VOTE_TIMEOUT_NS;
    assert_int_equal(judge(&bed), DIFFERS);
    hear(&bed, 4, STEP, 'a');
    assert_int_equal(judge(&bed), DIFFERS);
    hear(&bed, 5, STEP, 'a');
    assert_int_equal(judge(&bed), EQUAL);
}

/* Who is too far behind, or came by a snapshot, has nothing to compare, and it harms nobody. */
UNIT(test_digest_vote__missing_digests_do_not_count)
{
    struct bed bed;
    bed_init(&bed, 3, true);
    uint64_t last = (DIGEST_VOTE_WORDS_MAX + 4) * STEP;
    for (uint64_t index = STEP; index <= last; index += STEP) {
        hear(&bed, 2, index, 'b');
        hear(&bed, 3, index, 'b');
    }
    (void)say(&bed, 4 * STEP, 'a'); /* of that nobody knows any more */
    assert_int_equal(judge(&bed), EQUAL);
    assert_int_equal(bed.agreement.finding.index, 0);
    (void)say(&bed, 5 * STEP, 'a');
    assert_int_equal(judge(&bed), DIFFERS);

    /* Voter 3 never has one for the same index: the two others decide. */
    bed_init(&bed, 3, true);
    for (uint64_t index = STEP; index <= last; index += STEP) {
        (void)say(&bed, index, 'a');
        hear(&bed, 2, index, 'a');
        hear(&bed, 3, index + 1, 'b');
        assert_int_equal(judge(&bed), EQUAL);
        assert_int_equal(bed.agreement.finding.index, index);
    }
}

/* Entries come faster than patience ends, and no majority is there to decide. */
UNIT(test_digest_vote__a_doubt_does_not_begin_anew_with_each_index)
{
    struct bed bed;
    bed_init(&bed, 5, true);
    unsigned steps = 0;
    for (uint64_t index = STEP; judge(&bed) == EQUAL; index += STEP) {
        (void)say(&bed, index, 'a');
        hear(&bed, 2, index, 'b');
        assert_int_equal(judge(&bed), EQUAL);
        hear(&bed, 3, index, 'b');
        bed.now_ns += 10 * NS_PER_MS;
        steps++;
    }
    assert_int_equal(bed.agreement.finding.verdict, DIFFERS);
    assert_in_range(steps, 99, 102);
}

UNIT(test_digest_vote__a_voter_that_was_removed_has_no_say)
{
    struct bed bed;
    bed_init(&bed, 2, true);
    speak(&bed, STEP, "ab");
    assert_int_equal(judge(&bed), SPLIT);
    digest_vote_set_voters(&bed.agreement, SELF, (const uint64_t[]){SELF}, 1);
    (void)judge(&bed);
    assert_int_equal(bed.agreement.finding.verdict, EQUAL);
    hear(&bed, 2, 2 * STEP, 'b');
    (void)say(&bed, 2 * STEP, 'a');
    assert_int_equal(judge(&bed), EQUAL);

    /* Of three against two the third is removed: nobody is outvoted any more. */
    bed_init(&bed, 5, true);
    speak(&bed, STEP, "aabb-");
    digest_vote_set_voters(&bed.agreement, SELF, (const uint64_t[]){SELF, 2, 3}, 3);
    hear(&bed, 4, STEP, 'b');
    hear(&bed, 5, STEP, 'b');
    assert_int_equal(judge(&bed), EQUAL);
    assert_int_equal(bed.agreement.finding.reporters, 3);

    /* What the others said stays when one is added, whose early digest counts too. */
    bed_init(&bed, 2, true);
    speak(&bed, STEP, "aa");
    hear(&bed, 3, STEP, 'b');
    digest_vote_set_voters(&bed.agreement, SELF, (const uint64_t[]){3, 2, SELF}, 3);
    assert_int_equal(judge(&bed), EQUAL);
    assert_int_equal(bed.agreement.finding.reporters, 3);
}

UNIT(test_digest_vote__a_wrong_node_says_nothing_until_it_is_right)
{
    struct bed bed;
    bed_init(&bed, 3, true);
    speak(&bed, STEP, "abb");
    assert_int_equal(judge(&bed), DIFFERS);
    struct digest_vote_report words[DIGEST_VOTE_WORDS_MAX];
    assert_int_equal(digest_vote_words(&bed.agreement, words), 0);
    /* One voice does not absolve it, nor does it condemn anybody. */
    assert_int_equal(say(&bed, 2 * STEP, 'c'), 0);
    hear(&bed, 2, 2 * STEP, 'c');
    (void)judge(&bed);
    bed.now_ns += DIGEST_VOTE_TIMEOUT_NS;
    assert_int_equal(judge(&bed), DIFFERS);
    assert_int_equal(say(&bed, 3 * STEP, 'x'), 0);
    hear(&bed, 2, 3 * STEP, 'c');
    (void)judge(&bed);
    bed.now_ns += DIGEST_VOTE_TIMEOUT_NS;
    assert_int_equal(judge(&bed), DIFFERS);
    /* The whole state is that of the majority again. */
    assert_int_equal(say(&bed, 4 * STEP, 'd'), 0);
    hear(&bed, 2, 4 * STEP, 'd');
    hear(&bed, 3, 4 * STEP, 'd');
    assert_int_equal(judge(&bed), EQUAL);
    assert_int_equal(digest_vote_words(&bed.agreement, words), 1);
    assert_int_equal(words[0].index, 4 * STEP);
    assert_true(digest_vote_next_to_send(&bed.agreement, words));
    assert_int_equal(words[0].index, 4 * STEP);

    /* Or was replaced. */
    speak(&bed, 5 * STEP, "abb");
    assert_int_equal(judge(&bed), DIFFERS);
    digest_vote_restored(&bed.agreement, 5 * STEP + 7);
    assert_int_equal(bed.agreement.finding.verdict, EQUAL);
    assert_false(digest_vote_applied(&bed.agreement, 6 * STEP - 1));
    assert_int_equal(say(&bed, 6 * STEP, 'a'), 1);
}

UNIT(test_digest_vote__a_split_ends_when_a_majority_is_found)
{
    struct bed bed;
    bed_init(&bed, 3, true);
    speak(&bed, STEP, "ab-");
    (void)judge(&bed);
    assert_int_equal(digest_vote_next_timer_ns(&bed.agreement),
                     bed.now_ns + DIGEST_VOTE_TIMEOUT_NS);
    bed.now_ns += DIGEST_VOTE_TIMEOUT_NS;
    assert_int_equal(judge(&bed), SPLIT);
    /* It goes on to speak; the third voter comes back. */
    assert_int_equal(say(&bed, 2 * STEP, 'c'), 1);
    assert_int_equal(judge(&bed), SPLIT);
    hear(&bed, 3, 2 * STEP, 'c');
    assert_int_equal(judge(&bed), EQUAL);
}

UNIT(test_digest_vote__digests_are_wanted_at_the_same_indexes)
{
    struct digest_vote agreement;
    digest_vote_init(&agreement, 0);
    assert_false(digest_vote_applied(&agreement, 1));
    assert_false(digest_vote_applied(&agreement, STEP - 1));
    assert_true(digest_vote_applied(&agreement, STEP));
    assert_false(digest_vote_applied(&agreement, STEP + 1));
    assert_false(digest_vote_applied(&agreement, 2 * STEP - 1));
    /* The entry at 2 * STEP was libraft's own. */
    assert_true(digest_vote_applied(&agreement, 2 * STEP + 1));
    assert_false(digest_vote_applied(&agreement, 2 * STEP + 2));
    /* Not the first entry after a start, wherever that was. */
    digest_vote_init(&agreement, 5 * STEP);
    assert_false(digest_vote_applied(&agreement, 5 * STEP + 1));
}

UNIT(test_digest_vote__the_last_index_is_compared_after_a_quiet_minute)
{
    struct bed bed;
    bed_init(&bed, 3, true);
    assert_false(digest_vote_quiet(&bed.agreement, bed.now_ns)); /* nothing to compare */
    assert_int_equal(digest_vote_next_timer_ns(&bed.agreement), UINT64_MAX);
    assert_false(digest_vote_applied(&bed.agreement, 7));
    assert_false(digest_vote_quiet(&bed.agreement, bed.now_ns));
    uint64_t due_ns = bed.now_ns + DIGEST_VOTE_QUIET_NS;
    assert_int_equal(digest_vote_next_timer_ns(&bed.agreement), due_ns);
    assert_false(digest_vote_quiet(&bed.agreement, due_ns - 1));
    assert_true(digest_vote_quiet(&bed.agreement, due_ns));
    digest_vote_record(&bed.agreement, 'a');
    assert_false(digest_vote_quiet(&bed.agreement, due_ns)); /* once */
    assert_int_equal(digest_vote_next_timer_ns(&bed.agreement), UINT64_MAX);
    hear(&bed, 2, 7, 'b');
    hear(&bed, 3, 7, 'b');
    bed.now_ns = due_ns;
    assert_int_equal(judge(&bed), DIFFERS);

    /* Who is asked answers at once, when it is there. */
    bed_init(&bed, 3, true);
    assert_false(digest_vote_applied(&bed.agreement, 7));
    hear(&bed, 2, 8, 'a');
    assert_false(digest_vote_quiet(&bed.agreement, bed.now_ns));
    assert_false(digest_vote_applied(&bed.agreement, 8));
    assert_true(digest_vote_quiet(&bed.agreement, bed.now_ns));
    digest_vote_record(&bed.agreement, 'a');
    assert_false(digest_vote_quiet(&bed.agreement, bed.now_ns));

    /* An entry in the last moment, and a cluster of one. */
    bed_init(&bed, 3, true);
    assert_false(digest_vote_applied(&bed.agreement, 7));
    assert_false(digest_vote_quiet(&bed.agreement, bed.now_ns));
    assert_false(digest_vote_applied(&bed.agreement, 8));
    assert_false(digest_vote_quiet(&bed.agreement, bed.now_ns + DIGEST_VOTE_QUIET_NS));
    assert_true(digest_vote_quiet(&bed.agreement, bed.now_ns + 2 * DIGEST_VOTE_QUIET_NS));
    bed_init(&bed, 1, true);
    assert_false(digest_vote_applied(&bed.agreement, 7));
    assert_false(digest_vote_quiet(&bed.agreement, bed.now_ns));
    assert_false(digest_vote_quiet(&bed.agreement, bed.now_ns + DIGEST_VOTE_QUIET_NS));
    assert_int_equal(digest_vote_next_timer_ns(&bed.agreement), UINT64_MAX);
}

UNIT(test_digest_vote__a_peer_is_told_what_it_missed)
{
    struct bed bed;
    bed_init(&bed, 3, true);
    struct digest_vote_report words[DIGEST_VOTE_WORDS_MAX];
    assert_int_equal(digest_vote_words(&bed.agreement, words), 0);
    for (uint64_t i = 1; i <= DIGEST_VOTE_WORDS_MAX + 3; i++) {
        (void)say(&bed, i * STEP, i);
    }
    assert_int_equal(digest_vote_words(&bed.agreement, words), DIGEST_VOTE_WORDS_MAX);
    for (unsigned i = 0; i < DIGEST_VOTE_WORDS_MAX; i++) {
        assert_true(words[i].digest == i + 4 && words[i].index == (i + 4) * STEP);
    }
}

UNIT(test_digest_vote__leadership_goes_to_who_is_right)
{
    struct bed bed;
    bed_init(&bed, 5, true);
    speak(&bed, STEP, "aabbb");
    assert_int_equal(judge(&bed), DIFFERS);
    for (uint32_t turn = 0; turn < 6; turn++) {
        assert_int_equal(digest_vote_consistent_voter(&bed.agreement, turn), 3 + turn % 3);
    }
    assert_int_equal(bed.agreement.differing_index, STEP);
    assert_int_equal(digest_vote_consistent_voter(&(struct digest_vote){0}, 3), 0);
}

UNIT(test_digest_vote__a_recalled_verdict_needs_a_match_after_the_replay)
{
    for (enum digest_vote_verdict recalled = DIFFERS; recalled <= SPLIT; recalled++) {
        struct bed bed;
        bed_init(&bed, 3, true);
        digest_vote_recall(&bed.agreement, recalled);
        assert_int_equal(digest_vote_reports(&bed.agreement), recalled == SPLIT);
        speak(&bed, STEP, "aaa");
        assert_int_equal(judge(&bed), recalled);
        assert_false(digest_vote_applied(&bed.agreement, STEP + 1));
        digest_vote_replayed(&bed.agreement);
        digest_vote_set_voters(&bed.agreement, SELF, (const uint64_t[]){SELF, 2, 4}, 3);
        assert_int_equal(judge(&bed), recalled);
        digest_vote_record(&bed.agreement, 'a');
        hear(&bed, 2, STEP + 1, 'a');
        hear(&bed, 4, STEP + 1, 'a');
        assert_int_equal(judge(&bed), EQUAL);
    }
}

/* Too few voters run for a conclusive comparison. That can condemn the node, but not clear it. */
UNIT(test_digest_vote__a_recalled_split_ends_if_the_node_is_outvoted)
{
    static const struct {
        const char *said;
        enum digest_vote_verdict verdict;
    } cases[] = {{"abb--", DIFFERS}, {"aab--", SPLIT}, {"aa---", SPLIT},
                 {"ab---", SPLIT},   {"abc--", SPLIT}, {"aaa--", EQUAL}};
    for (unsigned i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct bed bed;
        bed_init(&bed, 5, true);
        digest_vote_recall(&bed.agreement, SPLIT);
        digest_vote_replayed(&bed.agreement);
        speak(&bed, STEP, cases[i].said);
        (void)judge(&bed);
        bed.now_ns += DIGEST_VOTE_TIMEOUT_NS;
        assert_int_equal(judge(&bed), cases[i].verdict);
    }
}

UNIT(test_digest_vote__a_recalled_split_does_not_wait_for_the_quiet_minute)
{
    struct bed bed;
    bed_init(&bed, 3, true);
    digest_vote_recall(&bed.agreement, SPLIT);
    assert_false(digest_vote_applied(&bed.agreement, 7));
    assert_false(digest_vote_quiet(&bed.agreement, bed.now_ns));
    uint64_t due_ns = bed.now_ns + DIGEST_VOTE_TIMEOUT_NS;
    assert_int_equal(digest_vote_next_timer_ns(&bed.agreement), due_ns);
    assert_false(digest_vote_quiet(&bed.agreement, due_ns - 1));
    assert_true(digest_vote_quiet(&bed.agreement, due_ns));
}

UNIT(test_digest_vote__a_wrong_node_with_few_peers)
{
    static const struct {
        const char *said;
        enum digest_vote_verdict verdict;
    } cases[] = {{"a", DIFFERS},   {"a-", DIFFERS},  {"ab", DIFFERS}, {"aa", EQUAL},
                 {"aa-", DIFFERS}, {"abc", DIFFERS}, {"aaaa-", EQUAL}};
    for (unsigned i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct bed bed;
        bed_init(&bed, (unsigned)strlen(cases[i].said), true);
        digest_vote_recall(&bed.agreement, DIFFERS);
        digest_vote_replayed(&bed.agreement);
        speak(&bed, STEP, cases[i].said);
        assert_int_equal(judge(&bed), cases[i].verdict);
    }
}

UNIT(test_digest_vote__an_agreement_does_not_hide_a_later_difference)
{
    struct bed bed;
    bed_init(&bed, 3, true);
    speak(&bed, STEP, "aa-");
    speak(&bed, 2 * STEP, "ab-");
    assert_int_equal(judge(&bed), EQUAL);
    bed.now_ns += DIGEST_VOTE_TIMEOUT_NS;
    assert_int_equal(judge(&bed), SPLIT);
}

UNIT(test_digest_vote__former_peers_leave_room_for_voters)
{
    struct bed bed;
    bed_init(&bed, 3, true);
    for (uint64_t id = 100; id < 100 + 2 * DIGEST_VOTE_VOTERS_MAX; id++) {
        hear(&bed, id, STEP, 'a');
    }
    digest_vote_set_voters(&bed.agreement, SELF, (const uint64_t[]){SELF, 2, 4}, 3);
    speak(&bed, STEP, "ab-b");
    assert_int_equal(judge(&bed), DIFFERS);
}
