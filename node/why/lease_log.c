/* A line has the members of a row of `describe`, under the same names. */
#include "node/why/lease_log.h"

#include "fsm/codec/command.h"

#define LINES_MAX 100u /* for each cause, in LOG_PERIOD_NS */

static void write_line(struct lease_log *log, unsigned cause, struct log_field *fields,
                       unsigned count)
{
    static const char *const names[] = {"holds", "waits", "silent", "released"};
    bool is_end = cause < LEASE_LOG_CAUSE_HOLDS;
    fields[0] = log_text("cause", is_end ? end_reason_name((enum end_reason)cause)
                                         : names[cause - LEASE_LOG_CAUSE_HOLDS]);
    log_write_unlimited(log->log, is_end ? "lease_ended" : "lease_caller", fields, count);
}

bool lease_log_admit(struct lease_log *log, unsigned cause)
{
    return log->log != nullptr && log->mode != LEASE_LOG_MODE_OFF &&
           ++log->counts[cause] <= LINES_MAX;
}

void lease_log_write(struct lease_log *log, unsigned cause, struct slice ns, struct slice permits,
                     struct why_row row)
{
    if (redis_namespace(ns)) { /* the owner is the lock's value, with which anyone can release it */
        row.owner.len = min_u64((row.owner.len + 1) / 2, 8);
        row.taker.len = min_u64((row.taker.len + 1) / 2, 8);
    }
    row.cause.len = 0;
    struct proto_field members[WHY_ROW_FIELDS];
    why_row_fields(&row, members);
    struct log_field fields[WHY_ROW_FIELDS + 2] = {[1] = log_bytes("namespace", ns)};
    unsigned count = 2;
    if (permits.len > 0) {
        fields[count++] = log_bytes("permits", slice_from(permits.base + 1, permits.len - 1));
    }
    for (const struct proto_field *it = members + 1; it < members + WHY_ROW_FIELDS; it++) {
        const char *name = (const char *)it->name.base;
        if (it->number != 0 || it->text.len > 0) {
            fields[count++] =
                it->number != 0 ? log_u64(name, it->number) : log_bytes(name, it->text);
        }
    }
    write_line(log, cause, fields, count);
}

void lease_log_turn(struct lease_log *log, uint64_t now_ns)
{
    if (now_ns < log->period_end_ns) {
        return;
    }
    log->period_end_ns = now_ns + LOG_PERIOD_NS;
    for (unsigned cause = 0; cause < LEASE_LOG_CAUSE_COUNT; cause++) {
        if (log->counts[cause] > LINES_MAX) {
            struct log_field fields[2] = {
                [1] = log_u64("suppressed", log->counts[cause] - LINES_MAX)};
            write_line(log, cause, fields, 2);
        }
        log->counts[cause] = 0;
    }
}
