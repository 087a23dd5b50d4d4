/* See the header. */
#include "tests/disk/reference.h"

#include <string.h>

#include "fsm/base/units.h"
#include "tests/disk/world.h"

struct promises {
    raft_term term;
    raft_id vote; /* 0 if the node has promised none in that term. */
    raft_index snapshot_index;
    /* The node must keep the entries of this term's leader up to `last`. */
    raft_term log_term;
    raft_index last;
};

static struct reference {
    raft_term term; /* The latest one. */
    raft_index commit;
    struct promises promised;
    struct log logs[TERM_MAX + 1];
} * reference;

void reference_init(void)
{
    reference = world_share(sizeof *reference);
}

void reference_reset(void)
{
    reference->term = 1;
    reference->commit = 1;
    reference->promised = (struct promises){.log_term = 1};
    struct log *first = reference_latest();
    *first = (struct log){.term = 1, .leader_id = STEADY_ID_FIRST, .commit = 1};
    log_append(first, RAFT_CHANGE, members_initial());
    (void)reference_begin_term(STEADY_ID_FIRST, first, 1);
}

/* --- the cluster's history -------------------------------------------------------------------- */

struct log *reference_log(raft_term term)
{
    expect(term >= 1 && term <= reference->term, "the node has the unknown term %llu", term);
    return &reference->logs[term];
}

struct log *reference_latest(void)
{
    return &reference->logs[reference->term];
}

struct log *reference_begin_term(raft_id leader_id, const struct log *source, raft_index last)
{
    CHECK(reference->term < TERM_MAX && reference_may_lead(source, last));
    struct log *log = &reference->logs[++reference->term];
    log->term = reference->term;
    log->leader_id = leader_id;
    log->last = last;
    log->commit = 1;
    memcpy(log->entries, source->entries, (last + 1) * sizeof(struct entry));
    return log;
}

/* Returns 0 if no entry is committed at `index`. */
static raft_term committed_term(raft_index index)
{
    return index <= reference->commit ? reference_latest()->entries[index].term : 0;
}

bool reference_may_lead(const struct log *log, raft_index last)
{
    raft_index commit = reference->commit;
    return commit <= last && last <= log->last &&
           log->entries[commit].term == committed_term(commit);
}

void reference_commit(raft_index index)
{
    struct log *log = reference_latest();
    CHECK(index <= log->last);
    if (index > reference->commit && log->entries[index].term == log->term) {
        reference->commit = index;
        log->commit = index;
    }
}

raft_index reference_committed(void)
{
    return reference->commit;
}

void log_append(struct log *log, enum raft_entry_type type, struct members members)
{
    CHECK(log->last + 1 < sizeof log->entries / sizeof log->entries[0]);
    log->entries[log->last + 1] = (struct entry){
        .term = (uint8_t)log->term,
        .type = (uint8_t)type,
        .members = type == RAFT_CHANGE ? members : log->entries[log->last].members,
    };
    log->last++;
}

raft_index log_change_index(const struct log *log, raft_index index)
{
    while (log->entries[index].type != RAFT_CHANGE) {
        index--;
    }
    return index;
}

/* --- the node's promises ---------------------------------------------------------------------- */

/* Returns the first index at which `log` differs from the promised entries, or either ends. */
static raft_index first_difference(const struct log *log)
{
    const struct log *promised = reference_log(reference->promised.log_term);
    raft_index index = 1;
    while (index <= min_u64(log->last, reference->promised.last) &&
           log->entries[index].term == promised->entries[index].term) {
        index++;
    }
    return index;
}

void reference_promise_entries(const struct log *log, raft_index last)
{
    expect(last <= log->last, "the node vouches for entry %llu, which its leader lacks", last);
    if (first_difference(log) <= last) {
        reference->promised.log_term = log->term;
        reference->promised.last = last;
    }
}

void reference_promise_vote(raft_term term, raft_id vote)
{
    struct promises *promised = &reference->promised;
    if (term > promised->term) {
        promised->term = term;
        promised->vote = 0;
    }
    if (term == promised->term && vote != 0) {
        expect(promised->vote == 0 || promised->vote == vote, "the node votes twice in a term");
        promised->vote = vote;
    }
}

void reference_promise_snapshot(raft_index index)
{
    reference->promised.snapshot_index = index;
}

raft_index reference_promised_snapshot(void)
{
    return reference->promised.snapshot_index;
}

void reference_allow_truncation(const struct log *log, raft_index first, raft_index last)
{
    raft_index index = first_difference(log);
    if (first <= index && index <= last) {
        reference->promised.last = index - 1;
    }
}

/* --- checks ----------------------------------------------------------------------------------- */

/* Checks that the entries are a part of one leader's log, and returns that log. */
static const struct log *check_entries(const struct loaded *loaded)
{
    for (size_t idx = 0; idx < loaded->count; idx++) {
        const struct raft_entry *entry = &loaded->entries[idx];
        if (entry->type == RAFT_COMMAND) {
            expect(command_index(&entry->buf) == loaded->first + idx,
                   "entry %llu is loaded as entry %llu", command_index(&entry->buf),
                   loaded->first + idx);
        }
    }
    const struct log *log = loaded->count > 0
                                ? reference_log(loaded->entries[loaded->count - 1].term)
                                : reference_latest();
    for (size_t idx = 0; idx < loaded->count; idx++) {
        raft_index index = loaded->first + idx;
        expect(index <= log->last && entry_is(&loaded->entries[idx], log->entries[index], index),
               "the loaded entry %llu is not that of leader %llu", index, log->term);
    }
    return log;
}

void reference_check_loaded(const struct loaded *loaded)
{
    const struct promises *promised = &reference->promised;
    expect(loaded->term >= promised->term, "term %llu is lost", promised->term);
    expect(loaded->term > promised->term || promised->vote == 0 || loaded->vote == promised->vote,
           "the vote of term %llu is lost", promised->term);

    raft_index covered = loaded->snapshot != nullptr ? loaded->snapshot->index : 0;
    expect(covered >= promised->snapshot_index, "the snapshot at %llu is lost",
           promised->snapshot_index);
    if (loaded->snapshot != nullptr) {
        reference_check_snapshot(loaded->snapshot);
    }

    raft_index last = loaded->first + loaded->count - 1;
    expect(loaded->first <= covered + 1 && last >= covered,
           "the entries from %llu to %llu do not join the snapshot at %llu", loaded->first, last,
           covered);
    const struct log *log = check_entries(loaded);
    expect(covered == 0 || log->entries[covered].term == committed_term(covered),
           "entries that the snapshot at %llu has replaced are loaded", covered);
    raft_index kept = max_u64(covered, min_u64(last, first_difference(log) - 1));
    expect(kept >= promised->last, "the acknowledged entry %llu is lost", kept + 1);
}

void reference_check_snapshot(const struct raft_snapshot *snapshot)
{
    raft_index index = snapshot->index;
    reference_check_committed(&snapshot->bufs[0], index);
    expect(snapshot->term == committed_term(index), "the snapshot at %llu has a wrong term", index);
    const struct log *log = reference_latest();
    expect(members_from(&snapshot->configuration).roles == log->entries[index].members.roles &&
               snapshot->configuration_index == log_change_index(log, index),
           "the snapshot at %llu has a wrong configuration", index);
}

void reference_check_committed(const struct raft_buffer *buf, raft_index index)
{
    expect(index <= reference->commit && command_is(buf, index, committed_term(index)),
           "the node's state at %llu is not the committed one", index);
}
