/* The port sees the node through the dispatcher, except for one look at the local table. */
#include "node/server/base/redis_port.h"

static bool on_peek(void *ctx, struct slice ns, struct slice key, struct lease_view *out_lease);

enum status redis_port_open(struct context *context, const struct service_node *node,
                            uint32_t connections_max, char out_why[RESP_WHY_LEN],
                            struct resp **out_resp)
{
    const struct resp_config config = {
        .options = &context->config,
        .loop = context->loop,
        .log = context->log,
        .dispatch = context->dispatch,
        .version = TENURE_VERSION,
        .connections_max = connections_max,
        .peek = on_peek,
        .ctx = context,
        .node = *node,
    };
    return resp_open(&config, out_why, out_resp);
}

void redis_port_add_status(const struct resp *resp, struct fields *out)
{
    if (resp != nullptr) {
        fields_add_text(out, "redis_address", resp_address(resp));
    }
}

void redis_port_add_metrics(const struct resp *resp, struct fields *out)
{
    if (resp == nullptr) {
        return;
    }
    const struct resp_stats *stats = resp_stats(resp);
    const struct port_stats *port = resp_port_stats(resp);
    fields_add_u64(out, "tenure_redis_connections", port->connections);
    fields_add_u64(out, "tenure_redis_connections_accepted_total", port->accepted);
    fields_add_u64(out, "tenure_redis_connections_refused_total", port->refused);
    fields_add_u64(out, "tenure_redis_connections_dropped_total", stats->connections_dropped);
    fields_add_u64(out, "tenure_redis_commands_total", stats->commands);
    fields_add_u64(out, "tenure_redis_errors_total", stats->errors);
    fields_add_u64(out, "tenure_redis_refusals_total", stats->refusals.count);
    fields_add_u64(out, "tenure_redis_script_refusals_total", stats->refusals.script_count);
    fields_add_u64(out, "tenure_redis_lua_runs_total", stats->lua_runs);
    fields_add_u64(out, "tenure_redis_auth_failures_total", stats->auth_failures);
    fields_add_histogram(out, "tenure_redis_command_duration_seconds", &stats->durations);
}

static bool on_peek(void *ctx, struct slice ns, struct slice key, struct lease_view *out_lease)
{
    struct context *context = ctx;
    const struct fsm *fsm = replica_fsm(context->replica);
    return fsm != nullptr && fsm_query_owner(fsm, ns, key, fsm_clock_ms(fsm), out_lease);
}
