/* Parses the command line of tenured into a mode and a configuration.
 *
 * `--config FILE` is read first, and the other options override it wherever they appear. Options
 * cannot be abbreviated, each may be given only once, and positional arguments are refused. */
#ifndef NODE_CONFIG_OPTIONS_H_
#define NODE_CONFIG_OPTIONS_H_

#include "node/config/config.h"

enum options_mode {
    OPTIONS_MODE_RUN,
    OPTIONS_MODE_CHECK,   /* --check-config: validate and print the configuration, then exit */
    OPTIONS_MODE_HELP,    /* -h, --help: print the usage */
    OPTIONS_MODE_MANUAL,  /* --help=man: print the manual page */
    OPTIONS_MODE_SAMPLE,  /* --help=config: print a sample configuration file */
    OPTIONS_MODE_VERSION, /* --version: print the version */
};

/* Parses the command line, and the configuration file if it names one, and validates the result.
 * Reads no other file and creates nothing. Returns STATUS_INVALID with a message in *out_error on
 * any error. */
[[nodiscard]] enum status options_read(int argc, char **argv, struct config *out_config,
                                       enum options_mode *out_mode, struct config_error *out_error);

/* Resolves the option `socket_group` to a group id, or to -1 if it is unset. Returns STATUS_INVALID
 * if there is no such group. */
[[nodiscard]] enum status options_group(const struct config *config, int64_t *out_gid,
                                        struct config_error *out_error);

#endif
