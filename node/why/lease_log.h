/* Writes the log's events about leases. Each cause has a rate limit of its own, so that a flood of
 * takeovers hides no expiry. */
#ifndef NODE_WHY_LEASE_LOG_H_
#define NODE_WHY_LEASE_LOG_H_

#include "client/protocol/protocol.h"
#include "node/log/log.h"

#define LEASE_LOG_LONG_MS 10000u /* from this length on, a wait or a released lease is notable */

enum lease_log_mode { LEASE_LOG_MODE_NOTABLE, LEASE_LOG_MODE_OFF, LEASE_LOG_MODE_ALL };

/* The causes of `lease_caller`. The smaller numbers, of enum end_reason, are of `lease_ended`. */
enum lease_log_cause {
    LEASE_LOG_CAUSE_HOLDS = END_REASON_TEARDOWN + 1,
    LEASE_LOG_CAUSE_WAITS,
    LEASE_LOG_CAUSE_SILENT,
    LEASE_LOG_CAUSE_RELEASED,
    LEASE_LOG_CAUSE_COUNT,
};

struct lease_log {
    struct log *log; /* NULL: nothing is logged */
    enum lease_log_mode mode;
    uint64_t period_end_ns;
    uint64_t counts[LEASE_LOG_CAUSE_COUNT]; /* events in this period, written or not */
};

/* Counts an event, and returns true if the caller is to write it. */
bool lease_log_admit(struct lease_log *log, unsigned cause);

/* `permits` has the keys of the lease's permits, each after a comma. */
void lease_log_write(struct lease_log *log, unsigned cause, struct slice ns, struct slice permits,
                     struct why_row row);

/* At the end of a period, logs how many events were left out. */
void lease_log_turn(struct lease_log *log, uint64_t now_ns);

#endif
