/* What the dashboard shows of the time before it was opened: the node's counters over the last five
 * minutes, and the newest lease changes of each kind.
 *
 * The history has a fixed size, and no timer: it takes its samples in turns of the loop that happen
 * anyway, so it never wakes an idle node. It does not use a watch, which would keep up to 32 MiB of
 * changes, and make the leader send all of them to a sidecar. So only a node that applies the log
 * has changes here. The caller passes in the time. */
#ifndef NODE_API_DASHBOARD_HISTORY_H_
#define NODE_API_DASHBOARD_HISTORY_H_

#include "fsm/base/histogram.h"
#include "fsm/codec/changes.h"

#define HISTORY_SPAN_MS     300000u
#define HISTORY_PERIOD_MS   2000u /* the least time between two samples */
#define HISTORY_SAMPLES_MAX (HISTORY_SPAN_MS / HISTORY_PERIOD_MS + 1)
#define HISTORY_CHANGES_MAX 32u /* of each kind, so that a flood of grants evicts no takeover */

/* The figures that the dashboard plots. All but `leases` count from the start of the node. */
struct history_sample {
    /* Set by the history. A takeover counts as a grant, and an expiry as no release. */
    uint64_t at_ms; /* since the history was created */
    uint64_t grants;
    uint64_t releases;

    /* Set by the source. */
    uint64_t leases;
    bool leases_unknown; /* the node had no table to count */
    uint64_t commands;
    uint64_t calls;
    uint64_t redis_commands;
    struct histogram call_durations;
    struct histogram redis_durations;
};

struct history_source {
    void (*read)(void *ctx, struct history_sample *out_sample); /* gets a zeroed sample */
    void *ctx;
};

struct history;

struct history *history_create(const struct history_source *source, uint64_t now_ns);
void history_destroy(struct history *history);

/* Stores a sample, if the last one is HISTORY_PERIOD_MS old. Call it in every turn of the loop. */
void history_turn(struct history *history, uint64_t now_ns);

/* Counts and copies the changes of a log entry, except those of internal namespaces. */
void history_add_changes(struct history *history, const struct changes *changes, uint64_t now_ns);

/* Takes a sample of the present, without storing it. */
void history_read(const struct history *history, uint64_t now_ns,
                  struct history_sample *out_sample);

/* The callbacks' arguments are valid only during the call. */
struct history_visitor {
    void (*on_sample)(void *ctx, const struct history_sample *sample);
    void (*on_change)(void *ctx, const struct change *change, uint64_t ago_ms);
    void *ctx;
};

/* Visits the samples and then the changes of the last HISTORY_SPAN_MS, each oldest first. */
void history_visit(const struct history *history, uint64_t now_ns,
                   const struct history_visitor *visitor);

#endif
