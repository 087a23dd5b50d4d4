/* Turns the bytes of a configuration file into text that libconfig may parse. `tenured` and `tenure
 * run` share this, so that both read a file alike. Pure. */
#ifndef CLIENT_CONFIG_CONFIG_FILE_H_
#define CLIENT_CONFIG_CONFIG_FILE_H_

#include "client/config/config_scan.h"
#include "fsm/base/buf.h"
#include "fsm/base/slice.h"

#define CONFIG_TEXT_LEN_MAX (1024u * 1024u) /* limit on a configuration file's size */

#define BOM_UTF8 "\xef\xbb\xbf"

/* Converts the contents of a text file to UTF-8 with LF line ends, and appends the result, at most
 * 2 * file.len bytes, to `out`. The file is UTF-8 or UTF-16, with or without a byte order mark, and
 * its lines end in LF, CR LF or CR. A broken UTF-16 sequence becomes a NUL, so that the caller
 * rejects the result. */
void config_file_decode(struct slice file, struct buf *out);

/* Decodes and scans a file. Returns the string for config_read_string(), or NULL if *out_scan says
 * why the file is rejected. Both point into *out_text, which the caller frees in either case. */
const char *config_file_prepare(struct slice file, struct buf *out_text,
                                struct config_scan *out_scan);

#endif
