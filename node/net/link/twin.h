/* Twins: two live processes with one node id, as when a data directory was copied. Pure.
 *
 * Raft counts a node's vote and its acknowledgements once, so a node keeps one link for each id.
 * When another process of a linked id greets it, the linked one (the incumbent) may be dead behind
 * a half-open connection, or alive. The newcomer is kept out until that is known: either the link
 * breaks, and it was a restart or a move, or the incumbent answers a challenge that was sent after
 * the newcomer's start. That proves that both ran at one time. Bytes that merely arrive prove
 * nothing: a dead process's may still be on their way.
 *
 * Of two twins the one that started later stops. Each greeting says for how long its sender has
 * run, so no wall clock takes part. Only a newcomer is ever told to stop: an older newcomer takes
 * the link, and the other process is the newcomer when it dials again.
 *
 * A process of an earlier release tells no uptime, answers no challenge and does not stop. It keeps
 * the link that it has, and takes nobody's. */
#ifndef NODE_NET_LINK_TWIN_H_
#define NODE_NET_LINK_TWIN_H_

#include <stdbool.h>
#include <stdint.h>

#include "fsm/base/units.h"

/* Twice as long as a silent link lasts: an incumbent that is still linked then is taken to live. */
#define TWIN_SUSPECT_NS (4000 * NS_PER_MS)

/* What a greeting says of its sender. */
struct twin_process {
    uint64_t instance; /* random, drawn at each start */
    bool has_uptime;   /* false: an earlier release */
    uint64_t uptime_ns;
};

/* The process at the other end of a link. The link embeds it; the fields are twin.c's. */
struct twin_incumbent {
    struct twin_process process;
    uint64_t hello_ns;
    uint64_t challenged_ns;  /* when the open challenge was sent; 0: none is open */
    uint64_t alive_ns;       /* when the last challenge that it answered was sent; 0: never */
    uint64_t rival_instance; /* of the last newcomer that was kept out */
    uint64_t rival_since_ns; /* its first greeting; 0: there was none */
};

enum twin_verdict {
    TWIN_VERDICT_ADMIT,   /* the same process, or an older one: it may take the link */
    TWIN_VERDICT_WAIT,    /* keep it out; it dials again */
    TWIN_VERDICT_SUSPECT, /* keep it out and warn: a twin, but the incumbent can't prove it */
    TWIN_VERDICT_STOP,    /* keep it out and tell it to stop: it is the later of two twins */
};

/* A link came up with this greeting. Times are above 0, of one monotonic clock. */
void twin_incumbent_init(struct twin_incumbent *incumbent, const struct twin_process *process,
                         uint64_t now_ns);

/* A greeting with the incumbent's node id came over another connection. */
enum twin_verdict twin_decide(struct twin_incumbent *incumbent,
                              const struct twin_process *new_process, uint64_t now_ns);

/* After WAIT. True: send the incumbent a challenge now. One is open at a time. */
bool twin_challenge(struct twin_incumbent *incumbent, uint64_t now_ns);

/* The incumbent has answered; nothing happens if no challenge is open. */
void twin_answered(struct twin_incumbent *incumbent);

#endif
