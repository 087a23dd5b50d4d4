/* The documentation of tenured, generated from the option table so that it cannot drift. Pure.
 * Each function appends a whole text; a test compares the last two with the files that ship. */
#ifndef NODE_CONFIG_HELP_H_
#define NODE_CONFIG_HELP_H_

#include "fsm/base/buf.h"

/* --help */
void help_usage(struct buf *out);

/* --help=man: client/man/tenured.8 */
void help_manual_page(struct buf *out);

/* --help=config: docs/tenured.conf */
void help_sample_config(struct buf *out);

#endif
