/* The documentation of tenured, generated from the option table so that it cannot drift. Pure. Each
 * function appends a whole document. A test compares the manual page and the sample configuration
 * with the shipped files. */
#ifndef NODE_CONFIG_HELP_H_
#define NODE_CONFIG_HELP_H_

#include "fsm/base/buf.h"

/* Appends the output of `tenured --help`. */
void help_usage(struct buf *out);

/* Appends the manual page, which `--help=man` prints and client/man/tenured.8 contains. */
void help_manual_page(struct buf *out);

/* Appends the sample configuration, which `--help=config` prints and docs/tenured.conf contains. */
void help_sample_config(struct buf *out);

#endif
