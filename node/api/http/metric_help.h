/* What each metric means, for the HELP lines of /metrics. */
#ifndef NODE_API_HTTP_METRIC_HELP_H_
#define NODE_API_HTTP_METRIC_HELP_H_

/* Returns the static help string for a metric, named as /metrics shows it, or NULL if there is
 * none. */
const char *metric_help(const char *name);

#endif
