/* Twins: two live processes with one node id, as when a data directory was copied. Does no I/O.
 *
 * Raft counts a node's vote and its acknowledgements once, so a node keeps one link for each id.
 * When a new process sends a hello with an id that is already linked, the linked process (the
 * incumbent) may be alive, or dead behind a half-open connection. The new process is refused until
 * that is known. Either the link breaks, and this was a restart or a move; or the incumbent answers
 * a challenge that was sent after the new process started, which proves that both ran at the same
 * time. Other bytes from the incumbent prove nothing: they may have been in flight when it died.
 *
 * Of two twins, the one that started later stops. Each hello carries its sender's uptime, so no
 * wall clock is involved. Only the process without the link is ever told to stop. If that is the
 * older one, it takes over the link, and the other is told to stop when it dials again.
 *
 * A process of an earlier release sends no uptime, answers no challenge and does not stop. It keeps
 * the link that it has, and never takes over another process's link. */
#ifndef NODE_NET_LINK_TWIN_H_
#define NODE_NET_LINK_TWIN_H_

#include <stdbool.h>
#include <stdint.h>

#include "fsm/base/units.h"

/* If an incumbent that cannot answer challenges is still linked this long after a second process
 * appeared, it is presumed alive. The value is twice the silence that breaks a link. */
#define TWIN_SUSPECT_NS (4000 * NS_PER_MS)

/* What a hello says about the process that sent it. */
struct twin_process {
    uint64_t instance; /* a random id of the process, new at each start */
    bool has_uptime;   /* false if the sender is an earlier release, which sends no uptime */
    uint64_t uptime_ns;
};

/* The process that currently holds a link (the incumbent). Embedded in the link; only twin.c
 * accesses the fields. */
struct twin_incumbent {
    struct twin_process process;
    uint64_t hello_ns;
    uint64_t challenged_ns; /* when the open challenge was sent; 0: none is open */
    /* When the last answered challenge was sent, so the process was alive then; 0: none was
     * answered. */
    uint64_t alive_ns;
    uint64_t rival_instance; /* the instance id of the last process that was refused the link */
    uint64_t rival_since_ns; /* when that refused process first sent a hello; 0: there is none */
};

enum twin_verdict {
    /* The new connection may take the link: it comes from the same process, or from an older
     * one. */
    TWIN_VERDICT_ADMIT,
    TWIN_VERDICT_WAIT,    /* refuse the new process for now; it will dial again */
    TWIN_VERDICT_SUSPECT, /* refuse and warn: probably a twin, but the incumbent cannot prove it */
    TWIN_VERDICT_STOP,    /* refuse the new process and tell it to stop: it is the later twin */
};

/* Records the process whose link has just come up. All times passed to this module are above 0 and
 * come from one monotonic clock. */
void twin_incumbent_init(struct twin_incumbent *incumbent, const struct twin_process *process,
                         uint64_t now_ns);

/* Decides what to do with `new_process`, which has sent a hello with the linked process's node id
 * on another connection. */
enum twin_verdict twin_decide(struct twin_incumbent *incumbent,
                              const struct twin_process *new_process, uint64_t now_ns);

/* Call after TWIN_VERDICT_WAIT. Returns true if the caller should now send the incumbent a
 * challenge, to find out whether it is alive. Only one challenge is outstanding at a time. */
bool twin_challenge(struct twin_incumbent *incumbent, uint64_t now_ns);

/* Records that the incumbent has answered the outstanding challenge, if there is one. */
void twin_answered(struct twin_incumbent *incumbent);

#endif
