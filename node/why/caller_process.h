/* What a node knows about the process at the other end of a client's connection. A client may say
 * anything about itself, so these are for people to read and decide nothing. */
#ifndef NODE_WHY_CALLER_PROCESS_H_
#define NODE_WHY_CALLER_PROCESS_H_

#include <stdint.h>

struct caller_process {
    uint64_t id; /* the same for all connections with one IP address, host, pid and its namespace */
    const char *port;       /* "socket", "network", "http" or "redis" */
    uint32_t pid;           /* 0 if unknown, as each string is empty then */
    uint64_t pid_namespace; /* the inode number of the namespace of `pid`; 0 for the host's */
    char host[65], program[33], principal[65];
    char address[57]; /* with the TCP port, or "uid N" */
};

#endif
