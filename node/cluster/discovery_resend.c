/* What a node tells a peer when their link comes up, and afterwards only when it has changed: its
 * table of members, with its clock and the version of its keys, and as the leader who has which
 * role.
 *
 * The transport drops a frame that finds its queue full, and the link stays. Nobody answers these
 * frames, so nothing else would show the loss: a leader would wait with other keys for a member
 * that has them. So whoever has missed one is told all of it again with an upkeep. So is a peer
 * whose keys seem to be other than ours, for its answer: what we heard last need not be what it
 * said last. Where all agree and nothing was dropped, nothing is sent. */
#include "fsm/base/units.h"
#include "node/server/node_internal.h"

/* Upkeeps follow each other closely while keys change, one for each member that says so. */
#define AGAIN_NS_MIN NS_PER_S

void node_tell(struct node *node, uint64_t peer_id, enum frame_type type, bool bulk,
               struct slice payload)
{
    struct transport transport = links_transport(node->links);
    if (!transport.send(transport.ctx, peer_id, type, bulk, payload)) {
        peer_table_note_missed(&node->peers, peer_id);
    }
}

void node_tell_again(struct node *node, uint64_t now_ns)
{
    if (!node->gossips || now_ns - node->told_again_ns < AGAIN_NS_MIN) {
        return;
    }
    node->told_again_ns = now_ns;
    for (uint32_t i = 0; i < node->peers.count; i++) {
        struct peer *peer = &node->peers.items[i];
        bool due = peer->missed || peer->trust_version != node->trust_settled;
        peer->missed = false; /* without a link it hears all when the next one comes up */
        if (due && links_peer_up(node->links, peer->id)) {
            node_gossip_exchange(node, peer->id);
            node_tell_peers_to(node, peer->id);
        }
    }
}
