/* What a node says of itself: to a client in greeting, status, metrics and the list of members, and
 * to its log when something has changed. It reads the other modules and decides nothing. */
#ifndef NODE_SERVER_STATUS_H_
#define NODE_SERVER_STATUS_H_

#include "node/api/service.h"
#include "node/cluster/cluster.h"

struct resp;
struct web;

/* What a report is made from; borrowed for the call. */
struct status_sources {
    struct context *context;
    const struct cluster *cluster;
    struct api *api;
    struct service *service;
    const struct web *web;   /* NULL: there is no HTTP port */
    const struct resp *resp; /* NULL: there is no Redis port */
};

/* As hello, status, metrics and members of struct service_node. */
void status_report_hello(const struct status_sources *sources, struct fields *out_fields);
void status_report(const struct status_sources *sources, struct fields *out_fields);
void status_report_metrics(const struct status_sources *sources, struct fields *out_fields);
void status_report_members(const struct status_sources *sources, struct fields *out_fields,
                           uint32_t *out_row_len);

/* The sections of status and metrics that status_members.c and status_warnings.c write. */
void status_add_members(const struct status_sources *sources, struct fields *out);
void status_add_member_metrics(const struct status_sources *sources, struct fields *out);
void status_add_warnings(const struct status_sources *sources, struct fields *out);
void status_add_warning_metrics(const struct status_sources *sources, struct fields *out);

/* "voter", "standby", "spare" or "none". */
const char *status_role_name(enum role role);

/* Remembers what was logged last, so that each change is logged once. */
struct status_log;

struct status_log *status_log_create(struct context *context);
void status_log_destroy(struct status_log *status_log);

/* Logs a new term, leader or role; before cluster_on_view() records the view. */
void status_log_view(struct status_log *status_log);

/* At the end of a turn: logs what the consistency check has found. */
void status_log_consistency(struct status_log *status_log);

#endif
