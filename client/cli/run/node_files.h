/* The files in the node's options that only `tenure run` itself can open, or only once.
 *
 * The node is started several times: for the check, to run, and after a crash. It inherits none of
 * the command's descriptors. So this module reads a secret from a pipe once, and keeps a copy of
 * each descriptor that a path such as /dev/stdin or /dev/fd/N names. Each start of the node gets
 * them as descriptors 3 and up, and options that name those. */
#ifndef CLIENT_CLI_RUN_NODE_FILES_H_
#define CLIENT_CLI_RUN_NODE_FILES_H_

#include <stddef.h>

/* The most options that node_files_options() adds, for paths in the configuration file. */
#define NODE_FILES_MAX 16u

struct node_files;

/* Borrows the strings of `options`. Waits for the writers of the pipes. Leaves a file that it
 * cannot open to tenured, which reports it. Returns NULL if out of memory. */
struct node_files *node_files_create(const char *const *options, size_t count);
void node_files_destroy(struct node_files *files);

/* Returns the options to start the node with, NULL-terminated. */
const char *const *node_files_options(const struct node_files *files);

/* Runs in the node's process: sets up its files, and closes all others above standard error.
 * Returns false and sets errno on failure. */
bool node_files_inherit(const struct node_files *files);

#endif
