/* Scans a configuration file before libconfig parses it. Pure.
 *
 * It rejects what libconfig would silently misread, or would open other files for: integers of more
 * than 9 digits (some versions wrap at 32 bits, all at 64), @include, brackets nested more than two
 * deep, control characters, and \x escapes in strings. It also rejects a size or a duration without
 * quotes, for which libconfig would report a syntax error in the next line. */
#ifndef CLIENT_CONFIG_CONFIG_SCAN_H_
#define CLIENT_CONFIG_CONFIG_SCAN_H_

#include "fsm/base/slice.h"

struct config_scan {
    const char *why; /* a static message if the file is rejected; NULL if it passed */
    unsigned line;   /* the line of the error, from 1; 0 if it concerns the whole file */
    bool ends_in_comment;

    /* If the file was rejected for a number with too many digits: the option name that precedes the
     * number. This and `number`, the digits, point into the scanned text. */
    struct slice name;
    struct slice number;
};

void config_scan(struct slice text, struct config_scan *out_scan);

#endif
