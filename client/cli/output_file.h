/* A file that the user named for output, and that gets all of the content or none of it.
 *
 * A regular file is replaced atomically, with mode 0600. Symbolic links are followed and stay.
 * What cannot be replaced is written in place, once the content is complete: `-` (standard output),
 * a FIFO, a device, an open descriptor such as /dev/fd/3, a file that is a mount point.
 *
 * A function that fails leaves the reason in errno. */
#ifndef CLIENT_CLI_OUTPUT_FILE_H_
#define CLIENT_CLI_OUTPUT_FILE_H_

#include <stddef.h>

struct output_file;

/* Returns true if `path` is `-`, or names the file that standard output goes to. */
bool names_standard_output(const char *path);

/* Opens `path` for output. For a FIFO it blocks until there is a reader. Returns NULL on
 * failure. */
struct output_file *output_file_open(const char *path);

bool output_file_write(struct output_file *file, const void *bytes, size_t len);

/* Puts everything written so far into the destination, and syncs it if that is on a disk. Returns
 * false on failure. */
bool output_file_commit(struct output_file *file);

/* Closes and frees the file, discarding any content that was not committed. */
void output_file_close(struct output_file *file);

#endif
