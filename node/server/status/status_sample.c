/* Reads the few figures that the dashboard plots. A node does that every other second while nobody
 * looks, so this avoids status_report_metrics(), which examines every member. */
#include "node/server/status/status.h"

#include "fsm/fsm.h"
#include "node/api/dashboard/history.h"
#include "node/api/resp/resp.h"
#include "raft/replica/replica.h"

void status_report_sample(const struct status_sources *sources, struct history_sample *out_sample)
{
    out_sample->calls = sources->meter->calls;
    out_sample->call_durations = sources->meter->durations;

    struct replica_stats raft;
    replica_stats(sources->context->replica, &raft);
    out_sample->commands = raft.commands_applied;

    const struct fsm *fsm = status_counted_table(sources);
    out_sample->leases_unknown = fsm == nullptr;
    if (fsm != nullptr) {
        struct fsm_stats table;
        fsm_stats(fsm, &table);
        out_sample->leases = table.leases_own + table.leases_del;
    }
    if (sources->resp != nullptr) {
        const struct resp_stats *redis = resp_stats(sources->resp);
        out_sample->redis_commands = redis->commands;
        out_sample->redis_durations = redis->durations;
    }
}

const struct fsm *status_counted_table(const struct status_sources *sources)
{
    const struct replica *replica = sources->context->replica;
    const struct fsm *fsm = replica_fsm(replica);
    struct dispatch_view known;
    dispatch_view(sources->context->dispatch, &known);
    bool is_loaded = fsm != nullptr && fsm_bootstrapped(fsm) && replica_has_replayed(replica);
    return is_loaded && !known.spare ? fsm : nullptr;
}
