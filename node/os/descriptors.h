/* How a node shares out the file descriptors that its process may still open.
 *
 * A node that can't open a segment or a snapshot has to stop, so the disk's share is set aside
 * first. Peer links and callers of the local API each get a bound of their own, and neither can
 * take what is the other's. What a host process opens after its node has started is not counted. */
#ifndef NODE_OS_DESCRIPTORS_H_
#define NODE_OS_DESCRIPTORS_H_

#include <stdbool.h>
#include <stdint.h>

#include "fsm/base/check.h"

/* For segments, snapshots, small files, name look-ups, listening sockets and libuv. An idle node
 * has 20 of them open. */
#define DESCRIPTORS_RESERVED 40u

#define DESCRIPTORS_LINKS_MIN   12u
#define DESCRIPTORS_LINKS_MAX   256u /* a link and a probe for 64 members; strangers and seeds */
#define DESCRIPTORS_CALLERS_MIN 4u

#define DESCRIPTORS_MIN (DESCRIPTORS_RESERVED + DESCRIPTORS_LINKS_MIN + DESCRIPTORS_CALLERS_MIN)

#define DESCRIPTORS_WHY_LEN 256u

struct descriptors {
    uint32_t links;   /* connections of the peer port, made or accepted */
    uint32_t callers; /* connections of the local API */
};

/* Share out `limit` less those that are `open`. False, with a sentence, below DESCRIPTORS_MIN. */
NODISCARD bool descriptors_share(uint64_t limit, uint64_t open, struct descriptors *out_shares,
                                 char out_why[DESCRIPTORS_WHY_LEN]);

/* The same with this process's soft limit and what it has open now. */
NODISCARD bool descriptors_share_process(struct descriptors *out_shares,
                                         char out_why[DESCRIPTORS_WHY_LEN]);

/* The connections that another port may have: at most `wanted`, and at most a quarter of the
 * callers' share, out of which they are taken. Never fewer than two, for which the reserve has
 * room. */
uint32_t descriptors_take(struct descriptors *shares, uint32_t wanted);

/* Raise the soft limit towards the hard one, as far as is allowed. Only for a process that is
 * nothing but a node: a host may use select(), or hand its limit on to children that do. */
void descriptors_raise_limit(void);

#endif
