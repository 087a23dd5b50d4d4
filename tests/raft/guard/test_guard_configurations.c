/* A node's voters are those of the last configuration in its log: after a truncation, in its
 * snapshots, and after a start from a snapshot that an earlier release has stored.
 *
 * Each configuration has another number of members, by which the tests tell them apart. */
#include "raft/guard/guard_internal.h"

#include "tests/raft/one_node.h"
#include "tests/unit.h"

#define FIRST  3u /* members at index 1 */
#define SECOND 2u /* at index 2 */
#define THIRD  4u /* at index 5 */

#define WITHOUT(workarounds) (GUARD_WORKAROUNDS_ALL & ~(unsigned)(workarounds))
#define AS_RELEASED          WITHOUT(GUARD_WORKAROUND_ROLLBACK | GUARD_WORKAROUND_BETWEEN)

/* The leader's log from index 2 on. */
static const struct one_node_entry LOG[] = {
    {.term = 1, .voters = SECOND},
    {.term = 1, .value = 3},
    {.term = 1, .value = 4},
    {.term = 1, .voters = THIRD},
};

/* Delivers the leader's entries from `first` to `last`; none if `last` is lower. */
static void replicate(struct one_node *node, raft_index first, raft_index last, raft_index commit)
{
    const struct one_node_append append = {.from = 1,
                                           .term = 1,
                                           .prev_index = first - 1,
                                           .prev_term = 1,
                                           .commit = commit,
                                           .entries = &LOG[first - 2],
                                           .count = (unsigned)(last + 1 - first)};
    CHECK(one_node_append(node, &append));
    one_node_run_ms(node, 50);
}

/* A new leader replaces the entry at index 5 with a command. */
static void replace_third(struct one_node *node)
{
    const struct one_node_entry entry = {.term = 2, .value = 5};
    const struct one_node_append append = {.from = 3,
                                           .term = 2,
                                           .prev_index = 4,
                                           .prev_term = 1,
                                           .commit = 1,
                                           .entries = &entry,
                                           .count = 1};
    CHECK(one_node_append(node, &append));
    one_node_run_ms(node, 50);
}

/* A follower that gets both changes, and with the second one the commit index `commit`. */
static struct one_node *follower_of_two_changes(unsigned cures, raft_index commit)
{
    struct one_node *node = one_node_create(2, cures);
    one_node_boot(node, FIRST, 0);
    replicate(node, 2, 4, 1);
    replicate(node, 5, 5, commit);
    CHECK(node->raft.configuration.n == THIRD);
    return node;
}

/* Commits up to `index`, between the two changes, and takes a snapshot there. */
static void take_snapshot(struct one_node *node, raft_index index, unsigned trailing)
{
    raft_index since = index - fake_disk_snapshot_index(node->disk);
    raft_set_snapshot_threshold(&node->raft, (unsigned)since);
    raft_set_snapshot_trailing(&node->raft, trailing);
    replicate(node, 6, 5, index);
    one_node_run_ms(node, 100);
    CHECK(fake_disk_snapshot_index(node->disk) == index);
}

static void restart(struct one_node *node, unsigned cures)
{
    one_node_close(node);
    node->cures = cures;
    one_node_boot(node, 0, 0);
}

/* --- truncation */

static unsigned members_after_rollback(unsigned cures, raft_index commit)
{
    struct one_node *node = follower_of_two_changes(cures, commit);
    replace_third(node);
    unsigned members = node->raft.configuration.n;
    one_node_destroy(node);
    return members;
}

UNIT(test_guard__rollback_returns_to_the_previous_change)
{
    assert_int_equal(members_after_rollback(GUARD_WORKAROUNDS_ALL, 4), SECOND);
    assert_int_equal(members_after_rollback(WITHOUT(GUARD_WORKAROUND_ROLLBACK), 4), FIRST);
}

/* A leader that has just restarted does not know that the first change is committed. */
UNIT(test_guard__rollback_needs_no_notice_of_the_commit)
{
    assert_int_equal(members_after_rollback(GUARD_WORKAROUNDS_ALL, 1), SECOND);
    assert_int_equal(members_after_rollback(WITHOUT(GUARD_WORKAROUND_ROLLBACK), 1), FIRST);
}

UNIT(test_guard__a_truncated_change_is_no_previous_change)
{
    struct one_node *node = one_node_create(2, GUARD_WORKAROUNDS_ALL);
    one_node_boot(node, FIRST, 0);
    replicate(node, 2, 2, 1);
    for (raft_term term = 2; term <= 3; term++) {
        const struct one_node_entry entries[] = {{.term = term, .value = 2},
                                                 {.term = term, .voters = THIRD}};
        const struct one_node_append append = {.from = 3,
                                               .term = term,
                                               .prev_index = 1,
                                               .prev_term = 1,
                                               .commit = 1,
                                               .entries = entries,
                                               .count = term == 2 ? 2 : 1};
        assert_true(one_node_append(node, &append));
        one_node_run_ms(node, 50);
    }
    assert_int_equal(node->raft.configuration.n, FIRST);
    one_node_destroy(node);
}

UNIT(test_guard__an_installed_snapshot_replaces_the_logged_changes)
{
    struct one_node *node = one_node_create(2, GUARD_WORKAROUNDS_ALL);
    one_node_boot(node, FIRST, 0);
    replicate(node, 2, 4, 1);
    assert_true(one_node_install(node, 3, 2, 9)); /* with the first configuration */
    one_node_run_ms(node, 50);
    for (raft_term term = 2; term <= 3; term++) {
        const struct one_node_entry entry = {.term = term, .voters = term == 2 ? THIRD : 0};
        const struct one_node_append append = {.from = 3,
                                               .term = term,
                                               .prev_index = 9,
                                               .prev_term = 2,
                                               .commit = 9,
                                               .entries = &entry,
                                               .count = 1};
        assert_true(one_node_append(node, &append));
        one_node_run_ms(node, 50);
    }
    assert_int_equal(node->raft.configuration.n, FIRST);
    one_node_destroy(node);
}

/* --- snapshots */

static raft_index stored_between_changes(unsigned cures, bool restarts)
{
    struct one_node *node = follower_of_two_changes(cures, 1);
    if (restarts) {
        restart(node, cures);
    }
    take_snapshot(node, 4, 1);
    raft_index index = fake_disk_snapshot_configuration_index(node->disk);
    one_node_destroy(node);
    return index;
}

UNIT(test_guard__snapshot_between_two_changes_has_the_first)
{
    assert_int_equal(stored_between_changes(GUARD_WORKAROUNDS_ALL, false), 2);
    assert_int_equal(stored_between_changes(GUARD_WORKAROUNDS_ALL, true), 2);
    assert_int_equal(stored_between_changes(AS_RELEASED, false), 1);
}

/* The node knows that the change at index 5 is committed, but has applied only up to index 4. It
 * takes a snapshot at index 3 first. */
static struct one_node *snapshot_before_a_committed_change(unsigned cures)
{
    struct one_node *node = follower_of_two_changes(cures, 1);
    const struct one_node_entry fourth = {.term = 1, .voters = FIRST};
    const struct one_node_append append = {.from = 1,
                                           .term = 1,
                                           .prev_index = 5,
                                           .prev_term = 1,
                                           .commit = 1,
                                           .entries = &fourth,
                                           .count = 1};
    CHECK(one_node_append(node, &append));
    one_node_run_ms(node, 50);
    restart(node, cures);
    take_snapshot(node, 3, 3);
    take_snapshot(node, 4, 3);
    return node;
}

UNIT(test_guard__snapshot_has_no_later_change)
{
    struct one_node *node = snapshot_before_a_committed_change(GUARD_WORKAROUNDS_ALL);
    assert_int_equal(fake_disk_snapshot_configuration_index(node->disk), 2);
    one_node_destroy(node);
    node = snapshot_before_a_committed_change(WITHOUT(GUARD_WORKAROUND_BETWEEN));
    assert_int_equal(fake_disk_snapshot_configuration_index(node->disk), 5);
    one_node_destroy(node);
}

static unsigned recorded_configurations(const struct one_node *node)
{
    const struct list *head = &node->guard->configurations;
    unsigned count = 0;
    for (const struct list *link = head->next; link != head; link = link->next) {
        count++;
    }
    return count;
}

UNIT(test_guard__changes_before_the_previous_snapshot_are_forgotten)
{
    struct one_node *node = follower_of_two_changes(GUARD_WORKAROUNDS_ALL, 1);
    take_snapshot(node, 3, 1);
    assert_int_equal(recorded_configurations(node), 3);
    take_snapshot(node, 4, 1);
    assert_int_equal(recorded_configurations(node), 2);
    one_node_destroy(node);
}

/* --- what an earlier release has stored */

/* Its snapshot at index 4 has the first configuration, and the third has been truncated. */
static struct one_node *upgraded_with_outdated_snapshot(unsigned trailing, unsigned cures)
{
    struct one_node *node = follower_of_two_changes(AS_RELEASED, 1);
    take_snapshot(node, 4, trailing);
    replace_third(node);
    CHECK(fake_disk_snapshot_configuration_index(node->disk) == 1);
    restart(node, cures);
    return node;
}

UNIT(test_guard__an_outdated_snapshot_is_corrected_from_the_log)
{
    struct one_node *node = upgraded_with_outdated_snapshot(3, GUARD_WORKAROUNDS_ALL);
    assert_int_equal(node->raft.configuration.n, SECOND);
    assert_int_equal(node->raft.configuration_committed.n, SECOND);
    assert_int_equal(node->raft.configuration_uncommitted_index, 0);
    one_node_destroy(node);

    /* Libraft alone waits to apply an entry that the snapshot covers. */
    node = upgraded_with_outdated_snapshot(3, AS_RELEASED);
    assert_int_equal(node->raft.configuration_uncommitted_index, 2);
    one_node_destroy(node);
}

UNIT(test_guard__an_outdated_snapshot_is_corrected_for_a_peer)
{
    struct one_node *node = upgraded_with_outdated_snapshot(3, GUARD_WORKAROUNDS_ALL);
    one_node_elect(node, 1);
    unsigned since = node->sent_count;
    for (unsigned step = 0; step < 20; step++) {
        struct raft_message sent;
        if (one_node_count_sent(node, since, RAFT_INSTALL_SNAPSHOT, &sent) > 0) {
            assert_int_equal(sent.install_snapshot.conf_index, 2);
            one_node_destroy(node);
            return;
        }
        for (raft_index rejected = 6; rejected > 0; rejected--) {
            (void)one_node_ack(node, 1, rejected, 0);
        }
        one_node_run_ms(node, 20);
    }
    fail_msg("the leader sent no snapshot");
}

UNIT(test_guard__a_snapshot_with_a_later_change_is_corrected_from_the_log)
{
    struct one_node *node = snapshot_before_a_committed_change(AS_RELEASED);
    restart(node, GUARD_WORKAROUNDS_ALL);
    assert_int_equal(node->raft.configuration_last_snapshot_index, 2);
    assert_int_equal(node->raft.configuration_committed.n, THIRD);
    assert_int_equal(node->raft.configuration.n, FIRST);
    one_node_destroy(node);
}

/* Another limit of upgrading.md. A snapshot that undoes a committed change looks the same as
 * one from the other side of a rolled-back cluster, so the node takes it as it is. */
UNIT(test_guard__a_received_snapshot_keeps_its_configuration)
{
    struct one_node *node = follower_of_two_changes(GUARD_WORKAROUNDS_ALL, 4);
    assert_true(one_node_install(node, 3, 2, 9)); /* with the first configuration */
    one_node_run_ms(node, 50);
    assert_int_equal(node->raft.configuration.n, FIRST);
    one_node_destroy(node);
}

/* The limit that upgrading.md states: nothing on this node still has the skipped change. */
UNIT(test_guard__outdated_voters_without_a_trace_last_until_the_next_change)
{
    struct one_node *node = upgraded_with_outdated_snapshot(1, GUARD_WORKAROUNDS_ALL);
    assert_int_equal(node->raft.configuration.n, FIRST);
    const struct one_node_entry next = {.term = 2, .voters = THIRD};
    const struct one_node_append append = {.from = 3,
                                           .term = 2,
                                           .prev_index = 5,
                                           .prev_term = 2,
                                           .commit = 6,
                                           .entries = &next,
                                           .count = 1};
    assert_true(one_node_append(node, &append));
    one_node_run_ms(node, 50);
    restart(node, GUARD_WORKAROUNDS_ALL);
    assert_int_equal(node->raft.configuration.n, THIRD);
    one_node_destroy(node);
}
