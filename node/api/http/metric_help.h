/* What each metric means, for the HELP lines of /metrics. */
#ifndef NODE_API_HTTP_METRIC_HELP_H_
#define NODE_API_HTTP_METRIC_HELP_H_

/* A static sentence for the name that /metrics shows; NULL if it has none. */
const char *metric_help(const char *name);

#endif
