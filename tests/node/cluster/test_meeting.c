/* Plays the rows of the table in meeting.h, which it reads from there. */
#include <stdio.h>

#include "fsm/codec/lineage.h"
#include "node/cluster/meeting.h"
#include "tests/unit.h"

#define CELL_LEN 24u
#define ROWS_MAX 16u

enum { MEMBER = 0x11, OTHER_MEMBER = 0x22, REMOVED = 0x33 };

struct row {
    char peer[CELL_LEN];
    char self[CELL_LEN];
    char leader[CELL_LEN];
    char action[CELL_LEN];
    unsigned plays;
};

/* A meeting of two real identities, and the table's word for the peer. */
struct scene {
    const char *peer;
    struct cluster_identity ours;
    struct cluster_identity theirs;
    bool disowns;
};

static const uint64_t member_ids[] = {OTHER_MEMBER, MEMBER};
static const char *const leaders[] = {[MEETING_LEADER_KNOWN] = "known",
                                      [MEETING_LEADER_AWAITED] = "awaited",
                                      [MEETING_LEADER_GONE] = "gone"};
static const char *const actions[] = {[MEETING_ACTION_GO_ON] = "goes on",
                                      [MEETING_ACTION_RECORD_LOSS] = "records loss",
                                      [MEETING_ACTION_DISOWN] = "disowns",
                                      [MEETING_ACTION_FOLLOW] = "follows",
                                      [MEETING_ACTION_STOP] = "stops"};

static unsigned read_table(struct row rows[ROWS_MAX])
{
    FILE *file = fopen(TENURE_MEETING_H, "re");
    assert_non_null(file);
    unsigned count = 0;
    char line[128];
    while (fgets(line, sizeof line, file) != nullptr) {
        struct row row = {0};
        int cells = sscanf(line, " * | %23[a-z ]| %23[a-z ]| %23[a-z ]| %23[a-z ]|", row.peer,
                           row.self, row.leader, row.action);
        if (cells == 4 && strncmp(row.peer, "the peer", 8) != 0) {
            assert_true(count < ROWS_MAX);
            rows[count++] = row;
        }
    }
    assert_int_equal(fclose(file), 0);
    return count;
}

static bool says(const char *cell, const char *words)
{
    size_t len = strlen(words);
    return strncmp(cell, words, len) == 0 && strspn(cell + len, " ") == strlen(cell + len);
}

static bool applies(const struct row *row, const struct scene *scene,
                    const struct meeting_self *self, enum meeting_leader leader)
{
    return says(row->peer, scene->peer) &&
           (says(row->leader, "any") || says(row->leader, leaders[leader])) &&
           (says(row->self, "any") ||
            says(row->self, self->is_ephemeral ? "ephemeral" : "persistent") ||
            says(row->self, self->has_log ? "with a log" : "without one"));
}

/* Exactly one row must apply, and name what the node does. */
static void play(struct row *rows, unsigned count, const struct scene *scene,
                 const struct meeting_self *self, enum meeting_leader leader)
{
    enum meeting_peer peer = meeting_classify(self, &scene->theirs, scene->disowns);
    const char *action = actions[meeting_decide(self, peer, leader)];
    unsigned matches = 0;
    for (struct row *row = rows; row < rows + count; row++) {
        if (applies(row, scene, self, leader)) {
            matches++;
            row->plays++;
            if (!says(row->action, action)) {
                fail_msg("| %s| %s| %s|: the node %s", row->peer, row->self, row->leader, action);
            }
        }
    }
    assert_int_equal(matches, 1);
}

UNIT(test_meeting__each_meeting_has_one_row_and_goes_as_that_says)
{
    const struct cluster_identity first = {.generation = 1, .generation_random = 7};
    const struct cluster_identity real = lineage_recover(&first, MEMBER, false, 1);
    const struct cluster_identity drill = lineage_recover(&first, REMOVED, false, 2);
    const struct cluster_identity drill_again = lineage_recover(&drill, REMOVED, true, 3);
    const struct cluster_identity grandchild = lineage_recover(&real, REMOVED, false, 4);
    const struct cluster_identity of_0_7 = {.generation = 2,
                                            .generation_random = 0x123456789abcdef};
    const struct scene scenes[] = {
        {"older", real, first, false},
        {"older", drill, first, false},
        {"older", grandchild, first, true}, /* only its parent can disown a recovery */
        {"newer", first, real, false},
        {"newer", first, grandchild, false},
        {"newer", first, of_0_7, false},
        {"newer", real, drill_again, false}, /* the cluster was recovered since the removal */
        {"equal", real, drill, false},
        {"equal", drill, real, true},
        {"stray", first, drill, false},
        {"stray", first, drill_again, false},
        {"disowning", drill, first, true},
        {"disowning", drill_again, first, true},
    };
    struct meeting_self selves[] = {{.has_log = true}, {.has_log = false}, {.is_ephemeral = true}};
    struct row rows[ROWS_MAX];
    unsigned count = read_table(rows);
    for (size_t i = 0; i < sizeof scenes / sizeof scenes[0]; i++) {
        for (size_t j = 0; j < sizeof selves / sizeof selves[0]; j++) {
            selves[j].identity = scenes[i].ours;
            selves[j].member_ids = member_ids;
            selves[j].member_count = sizeof member_ids / sizeof member_ids[0];
            for (size_t leader = 0; leader < sizeof leaders / sizeof leaders[0]; leader++) {
                play(rows, count, &scenes[i], &selves[j], (enum meeting_leader)leader);
            }
        }
    }
    for (unsigned i = 0; i < count; i++) {
        assert_true(rows[i].plays > 0);
    }
}
