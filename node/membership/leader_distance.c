/* The ticket of a round's probes is the time at which it began. */
#include "node/membership/leader_distance.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "raft/timing/timeouts.h"

/* Round trips. The gap between them keeps leadership from moving for a small gain. */
#define NEAR_NS (100 * NS_PER_MS)
#define FAR_NS  (300 * NS_PER_MS)

/* A verdict lasts this long, so that one slow answer of a near voter does not undo it. */
#define VERDICT_NS (4 * FAR_NS)

struct leader_distance {
    struct replica *replica;
    struct outbox *outbox;
    uint64_t leader_id;
    uint64_t round_ns;        /* when the round began; 0: none is under way */
    unsigned answers_missing; /* quick ones, for a majority without the leader */
    bool is_leader_near;
    uint64_t distant_until_ns;
};

struct leader_distance *leader_distance_create(struct replica *replica, struct outbox *outbox)
{
    struct leader_distance *distance = xmalloc(sizeof *distance);
    *distance = (struct leader_distance){.replica = replica, .outbox = outbox};
    return distance;
}

void leader_distance_destroy(struct leader_distance *distance)
{
    free(distance);
}

static void probe_voters(struct leader_distance *distance, const struct replica_view *view,
                         uint64_t now_ns)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = replica_members(distance->replica, members);
    unsigned voters = 1;
    for (unsigned i = 0; i < count; i++) {
        if (members[i].role == ROLE_VOTER && members[i].id != view->node_id) {
            voters++;
            outbox_send_probe(distance->outbox, members[i].id, now_ns, view->term);
        }
    }
    distance->round_ns = now_ns;
    distance->answers_missing = voters / 2;
    distance->is_leader_near = false;
}

bool leader_distance_tick(struct leader_distance *distance, const struct replica_view *view,
                          uint64_t now_ns)
{
    if (view->leader_id != 0 && view->leader_id != distance->leader_id) {
        distance->leader_id = view->leader_id;
        distance->round_ns = distance->distant_until_ns = 0;
    }
    if (distance->round_ns != 0 && now_ns - distance->round_ns >= FAR_NS) {
        distance->round_ns = 0;
        if (distance->is_leader_near) {
            distance->distant_until_ns = 0;
        } else if (distance->answers_missing == 0) {
            distance->distant_until_ns = now_ns + VERDICT_NS;
        }
    }
    bool follows = view->role == ROLE_VOTER && !view->leader && view->leader_id != 0;
    if (distance->round_ns == 0 && follows &&
        timeouts_delay_ns(replica_timeouts(distance->replica), DELAY_COMMIT) >= NEAR_NS) {
        probe_voters(distance, view, now_ns);
    }
    return now_ns < distance->distant_until_ns;
}

void leader_distance_receive(struct leader_distance *distance, uint64_t peer_id, uint64_t ticket,
                             uint64_t now_ns)
{
    if (distance->round_ns == 0 || ticket != distance->round_ns) {
        return;
    }
    if (peer_id == distance->leader_id) {
        distance->is_leader_near = now_ns - distance->round_ns < FAR_NS;
    } else if (now_ns - distance->round_ns < NEAR_NS && distance->answers_missing > 0) {
        distance->answers_missing--;
    }
}
