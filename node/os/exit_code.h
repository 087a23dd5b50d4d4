/* How a node ends; the values are the exit codes of `tenured`. */
#ifndef NODE_OS_EXIT_CODE_H_
#define NODE_OS_EXIT_CODE_H_

enum node_exit {
    NODE_EXIT_STOPPED = 0,
    NODE_EXIT_CONFIG = 2, /* bad configuration; no file was changed */
    /* The node refuses to run: its data directory is in use, damaged, or of an incompatible
     * version. */
    NODE_EXIT_REFUSED = 3,
    NODE_EXIT_FAILED = 4, /* fail-stop: the disk or the state can't be trusted any more */
};

#endif
