/* A node's record (struct voter_record) goes through these states:
 *
 *                promoted              stops gracefully
 *     no vote  ───────────►  voter  ─────────────────────►  lender
 *        ▲                    │  ▲                            │
 *        ├────── demoted ─────┘  └──────── votes again ───────┤
 *        └────────────── only earlier voters vote ────────────┘
 *
 * The last step ends the claim of a borrower that has lent the vote on, once the first lender has
 * taken it back. */
#include "node/cluster/seniority.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "node/net/link/link_frame.h"

#define FILE_LEN_MAX 256u
#define NUMBER_LEN   16u /* hexadecimal digits */

/* The seniority of a voter that has no record, as after an upgrade or a recovery. */
#define SINCE_FIRST 1u

/* The leader reports each change within 100 ms, but needs this node's gossip first. */
#define OPINION_NS NS_PER_S

enum record_state {
    RECORD_STATE_NO_VOTE,
    RECORD_STATE_VOTER,
    RECORD_STATE_LENDER,
    RECORD_STATE_INVALID,
};

struct seniority {
    struct context *context;
    struct discovery *discovery;
    struct succession *succession;
    struct atomic_file *file;
    struct voter_record record;
    bool is_saved;
    uint64_t ready_ns;   /* when this node first was ready; 0: not yet */
    uint64_t rewrite_ns; /* when to repeat a failed write of the file; 0: none has failed */
};

struct seniority *seniority_create(struct context *context, struct discovery *discovery,
                                   struct succession *succession)
{
    struct seniority *seniority = xmalloc(sizeof *seniority);
    *seniority =
        (struct seniority){.context = context, .discovery = discovery, .succession = succession};
    return seniority;
}

void seniority_destroy(struct seniority *seniority)
{
    free(seniority);
}

/* A node can lend only a vote that it has, and only after it has got it. */
static enum record_state state_of(struct voter_record record)
{
    if (record.since == 0 || (record.lent_at != 0 && record.lent_at < record.since)) {
        return RECORD_STATE_INVALID;
    }
    if (record.since == VOTER_SINCE_NEVER) {
        return record.lent_at == 0 ? RECORD_STATE_NO_VOTE : RECORD_STATE_INVALID;
    }
    return record.lent_at == 0 ? RECORD_STATE_VOTER : RECORD_STATE_LENDER;
}

/* Checks that a record stays as it is, or follows an arrow of the diagram above. A node keeps its
 * seniority for as long as it has its vote or has lent it. */
static void check_step(struct voter_record before, struct voter_record after)
{
    enum record_state from = state_of(before);
    enum record_state to = state_of(after);
    CHECK(from != RECORD_STATE_INVALID && to != RECORD_STATE_INVALID);
    CHECK(from != to || voter_record_equal(before, after));
    CHECK(from != RECORD_STATE_NO_VOTE || to != RECORD_STATE_LENDER);
    CHECK(from == RECORD_STATE_NO_VOTE || to == RECORD_STATE_NO_VOTE ||
          before.since == after.since);
}

static bool may_vote(const struct context *context)
{
    return !context->config.no_vote && !context->config.ephemeral;
}

/* Writes the file's text. It names the node and the cluster's generation, since a log index means
 * nothing in another one. */
static void format_record(const struct context *context, struct voter_record record,
                          char out_text[FILE_LEN_MAX])
{
    struct replica_view view;
    replica_view(context->replica, &view);
    char identity[LINK_IDENTITY_TEXT_LEN];
    link_identity_text(&view.identity, identity);
    (void)snprintf(out_text, FILE_LEN_MAX,
                   "%016" PRIx64 " %016" PRIx64 " for %016" PRIx64 " of %s\n", record.since,
                   record.lent_at, view.node_id, identity);
}

/* Returns false, and leaves *out_record alone, unless this node has written the file. */
static bool read_record(struct context *context, const char *path, struct voter_record *out_record)
{
    char found[FILE_LEN_MAX] = "";
    struct buf bytes;
    buf_init(&bytes, FILE_LEN_MAX - 1);
    if (context_read(context, path, CONTEXT_ADVICE_DELETE, &bytes, &(bool){false}) == STATUS_OK &&
        bytes.len > 0) {
        memcpy(found, bytes.base, bytes.len);
    }
    buf_deinit(&bytes);
    struct voter_record record = {.since = strtoull(found, nullptr, 16),
                                  .lent_at = strtoull(&found[NUMBER_LEN], nullptr, 16)};
    char expected[FILE_LEN_MAX];
    format_record(context, record, expected);
    if (state_of(record) == RECORD_STATE_INVALID || strcmp(found, expected) != 0) {
        return false;
    }
    *out_record = record;
    return true;
}

static void on_written(void *ctx, int error)
{
    struct seniority *seniority = ctx;
    if (error != 0) {
        seniority->rewrite_ns = loop_now_ns(seniority->context->loop) + CONTEXT_REWRITE_NS;
        LOG_EVENT(seniority->context->log, LOG_LEVEL_WARN, "seniority_file_unwritten",
                  log_text("why", strerror(error)));
    }
}

void seniority_load(struct seniority *seniority)
{
    struct context *context = seniority->context;
    char path[CONTEXT_PATH_LEN];
    context_path(context, "seniority", path);
    seniority->file = atomic_file_create(context->loop, path, on_written, seniority);
    struct replica_view view;
    replica_view(context->replica, &view);
    seniority->record.since = view.role == ROLE_VOTER ? SINCE_FIRST : VOTER_SINCE_NEVER;
    seniority->is_saved = read_record(context, path, &seniority->record);
    if (may_vote(context)) {
        discovery_set_voter_record(seniority->discovery, seniority->record);
    }
}

struct atomic_file *seniority_file(const struct seniority *seniority)
{
    return seniority->file;
}

/* Returns true if no change of voters is half done, and each voter is known to have got its vote
 * before this node did. */
static bool are_all_voters_senior(const struct seniority *seniority)
{
    if (discovery_gossip(seniority->discovery) == nullptr) {
        return false;
    }
    struct configured_member configuration[CONFIGURED_MEMBERS_MAX];
    struct members_view view;
    discovery_members(seniority->discovery, configuration, &view);
    unsigned voters = 0;
    for (unsigned i = 0; i < view.configuration_count; i++) {
        if (configuration[i].role == ROLE_VOTER) {
            const struct swim_member *voter = swim_find(view.swim, configuration[i].id);
            uint64_t since = voter != nullptr ? voter->about.voter.since : 0;
            if (since == 0 || since >= seniority->record.since) {
                return false;
            }
            voters++;
        }
    }
    return voters % 2 == 1;
}

static struct voter_record next_record(const struct seniority *seniority,
                                       const struct dispatch_view *known)
{
    const struct context *context = seniority->context;
    const struct voter_record none = {.since = VOTER_SINCE_NEVER};
    struct voter_record record = seniority->record;
    struct replica_view view;
    replica_view(context->replica, &view);
    bool votes = view.role == ROLE_VOTER && !known->spare;
    if (!may_vote(context)) {
        return none;
    }
    if (context->phase != NODE_PHASE_RUNNING) {
        bool lends = record.since != VOTER_SINCE_NEVER && record.lent_at == 0;
        record.lent_at = lends ? max_u64(view.commit_index, record.since) : record.lent_at;
    } else if (record.lent_at != 0 && succession_is_complete(seniority->succession)) {
        record.lent_at = 0;
    } else if (record.lent_at != 0) {
        return !votes && known->ready && are_all_voters_senior(seniority) ? none : record;
    } else if (votes && record.since == VOTER_SINCE_NEVER) {
        record.since = max_u64(view.last_index, SINCE_FIRST);
    } else if (!votes && (known->spare || !view.changing)) {
        return none;
    }
    return record;
}

void seniority_turn(struct seniority *seniority)
{
    struct context *context = seniority->context;
    if (context->phase == NODE_PHASE_OPENING || context->phase == NODE_PHASE_CLOSING ||
        context->view.state != REPLICA_STATE_RUNNING) {
        return;
    }
    struct dispatch_view known;
    dispatch_view(context->dispatch, &known);
    if (seniority->ready_ns == 0 && known.ready) {
        seniority->ready_ns = loop_now_ns(context->loop);
    }
    struct voter_record record = next_record(seniority, &known);
    check_step(seniority->record, record);
    /* A node without a log needs no file. Once it has one, a missing file would make it senior. */
    bool needs_file = !seniority->is_saved && context->view.role >= ROLE_STANDBY;
    bool rewrites =
        seniority->rewrite_ns != 0 && loop_now_ns(context->loop) >= seniority->rewrite_ns;
    if (!needs_file && !rewrites && voter_record_equal(record, seniority->record)) {
        return;
    }
    seniority->rewrite_ns = 0;
    seniority->record = record;
    seniority->is_saved = true;
    char text[FILE_LEN_MAX];
    format_record(context, record, text);
    atomic_file_write(seniority->file, slice_text(text));
    if (may_vote(context)) {
        discovery_set_voter_record(seniority->discovery, record);
    }
}

bool seniority_awaits_leader(const struct seniority *seniority)
{
    const struct context *context = seniority->context;
    bool may_be_due = seniority->record.lent_at != 0 || context->config.bootstrap_expect > 0;
    return may_be_due && !succession_is_complete(seniority->succession) &&
           (seniority->ready_ns == 0 ||
            loop_now_ns(context->loop) - seniority->ready_ns < OPINION_NS);
}
