/* Divides the file descriptors that the process may still open among the parts of a node.
 *
 * A node that cannot open a log segment or a snapshot has to stop, so the share for files is
 * reserved first. Peer links and clients of the local API each get their own limit, so that neither
 * can starve the other. Descriptors that a host process opens after its node has started are not
 * counted. */
#ifndef NODE_OS_DESCRIPTORS_H_
#define NODE_OS_DESCRIPTORS_H_

#include <stdint.h>

/* Descriptors reserved for log segments, snapshots, small files, name lookups, listening sockets
 * and libuv. An idle node has 20 of them open. */
#define DESCRIPTORS_RESERVED 40u

#define DESCRIPTORS_LINKS_MIN 12u
/* The most descriptors set aside for connections to peers. Enough for a link and a probe to each of
 * 64 members, plus unauthenticated peers and seeds. */
#define DESCRIPTORS_LINKS_MAX   256u
#define DESCRIPTORS_CALLERS_MIN 4u

#define DESCRIPTORS_MIN (DESCRIPTORS_RESERVED + DESCRIPTORS_LINKS_MIN + DESCRIPTORS_CALLERS_MIN)

#define DESCRIPTORS_WHY_LEN 256u

struct descriptors {
    uint32_t links;   /* most connections to peers, outgoing and incoming */
    uint32_t callers; /* most client connections to the local API */
};

/* Divides the `limit - open` free descriptors among the node's files, its links to peers and its
 * API clients. Returns false, with an error message in `out_why`, if fewer than DESCRIPTORS_MIN are
 * free. */
[[nodiscard]] bool descriptors_share(uint64_t limit, uint64_t open, struct descriptors *out_shares,
                                     char out_why[DESCRIPTORS_WHY_LEN]);

/* Calls descriptors_share with this process's soft limit and its current number of open
 * descriptors. */
[[nodiscard]] bool descriptors_share_process(struct descriptors *out_shares,
                                             char out_why[DESCRIPTORS_WHY_LEN]);

/* Takes descriptors for another listening port out of the share of the API's clients, and returns
 * how many connections that port may have: at most `wanted`, and at most a quarter of that share.
 * Returns at least 2, which the reserved descriptors can cover. */
uint32_t descriptors_take(struct descriptors *shares, uint32_t wanted);

/* Like descriptors_take(), but takes up to half of the share. It is for the network port, which has
 * the same clients as the local API. */
uint32_t descriptors_take_half(struct descriptors *shares, uint32_t wanted);

/* Raises the soft limit of open files towards the hard limit. Only for a standalone node: a process
 * that embeds a node may use select(), or pass its limit on to children that do. */
void descriptors_raise_limit(void);

#endif
