/* Reports a node's state: to clients in the replies to hello, status, metrics and members, and to
 * the log when the state changes. This module only reads the other modules. */
#ifndef NODE_SERVER_STATUS_STATUS_H_
#define NODE_SERVER_STATUS_STATUS_H_

#include "node/api/native/service.h"
#include "node/cluster/cluster.h"

struct resp;
struct api_port;
struct event_notes;
struct secret_files;
struct web;
struct history_sample;

/* The modules from which a status report is built. They are borrowed for the call. */
struct status_sources {
    struct context *context;
    const struct cluster *cluster;
    struct api *api;
    const struct api_port *api_port; /* NULL: there is no network port */
    const struct event_notes *event_notes;
    struct memory_check *memory_check;
    const struct secret_files *secret_files; /* NULL while the node starts or stops */
    struct service *service;
    const struct call_meter *meter;
    const struct web *web;   /* NULL: there is no HTTP port */
    const struct resp *resp; /* NULL: there is no Redis port */
};

/* Appends the fields of the reply to a client's hello. The next functions do so for the status,
 * metrics and members requests (see struct service_node). The members reply is a table with
 * *out_row_len fields for each member. */
void status_report_hello(const struct status_sources *sources, struct fields *out_fields);
void status_report(const struct status_sources *sources, struct fields *out_fields);
void status_report_metrics(const struct status_sources *sources, struct fields *out_fields);
void status_report_members(const struct status_sources *sources, struct fields *out_fields,
                           uint32_t *out_row_len);

/* Sets the node's own figures in a sample of the dashboard's history. */
void status_report_sample(const struct status_sources *sources, struct history_sample *out_sample);

/* Returns the lease table if its counts may be shown. Returns NULL on a spare, and on a node that
 * has not yet replayed its log: their counts would claim that there are fewer leases, or none. */
const struct fsm *status_counted_table(const struct status_sources *sources);

/* Appends the fields about the cluster's members to a status reply. The next three functions append
 * the members' metrics, the warnings and notes, and the warnings' metrics. */
void status_add_members(const struct status_sources *sources, struct fields *out);
void status_add_member_metrics(const struct status_sources *sources, struct fields *out);
void status_add_warnings(const struct status_sources *sources, struct fields *out);
void status_add_warning_metrics(const struct status_sources *sources, struct fields *out);

/* Remembers what was logged last, so that each change is logged once. */
struct status_log;

struct status_log *status_log_create(struct context *context);
void status_log_destroy(struct status_log *status_log);

/* Logs a change of term, leader or role. Call it before cluster_on_view(), which overwrites the
 * previous view. */
void status_log_view(struct status_log *status_log);

/* Logs a new result of the comparison of state digests among replicas. Called at the end of each
 * iteration of the event loop. */
void status_log_consistency(struct status_log *status_log);

#endif
