/* A notice is a QUERY_REPLY frame with the budget in eight bytes, and then perhaps the name. A
 * peer's budget outlasts its link, because a voter that is down will return with the same. */
#include "node/dispatch/memory/memory_notices.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/byte_cursor.h"
#include "node/dispatch/memory/budget.h"
#include "node/net/peer_frame.h"

#define PEERS_MAX (2 * REPLICA_MEMBERS_MAX) /* the members, and nodes that are joining */

struct peer_budget {
    uint64_t node_id;
    uint64_t len;
};

struct memory_notices {
    struct replica *replica;
    struct outbox *outbox;
    uint64_t budget_len;
    uint8_t largest[NAMESPACE_LEN_MAX];
    size_t largest_len;
    bool is_largest_own; /* This node has found that name, and has sent it. */
    bool was_dropped;
    struct peer_budget peers[PEERS_MAX];
    unsigned peer_count;
};

static void send_to_all(struct memory_notices *notices);
static unsigned place_for(struct memory_notices *notices, uint64_t node_id);
static void keep_largest(struct memory_notices *notices, struct slice name, bool is_own);

struct memory_notices *memory_notices_create(struct replica *replica, struct outbox *outbox)
{
    struct memory_notices *notices = xcalloc(1, sizeof *notices);
    notices->replica = replica;
    notices->outbox = outbox;
    notices->budget_len = MEMORY_UNLIMITED;
    return notices;
}

void memory_notices_destroy(struct memory_notices *notices)
{
    free(notices);
}

void memory_notices_set_budget(struct memory_notices *notices, uint64_t budget_len)
{
    if (budget_len != notices->budget_len) {
        notices->budget_len = budget_len;
        send_to_all(notices);
    }
}

void memory_notices_set_largest(struct memory_notices *notices, struct slice largest)
{
    if (!notices->is_largest_own || !slice_equal(largest, memory_notices_largest(notices))) {
        keep_largest(notices, largest, true);
        send_to_all(notices);
    }
}

void memory_notices_peer_up(struct memory_notices *notices, uint64_t peer_id)
{
    if (notices->budget_len == MEMORY_UNLIMITED && !notices->is_largest_own) {
        return; /* there is nothing to tell yet */
    }
    struct buf *message = outbox_message(notices->outbox);
    buf_append_u64(message, notices->budget_len);
    buf_append(message, notices->largest, notices->is_largest_own ? notices->largest_len : 0);
    struct frame_query_reply frame = {
        .ticket = FRAME_NOTICE_TICKET_MEMORY,
        .reply = buf_slice(message),
    };
    frame_query_reply_encode(&frame, outbox_frame(notices->outbox));
    if (!outbox_send(notices->outbox, peer_id, FRAME_TYPE_QUERY_REPLY, false)) {
        notices->was_dropped = true;
    }
}

void memory_notices_turn(struct memory_notices *notices)
{
    if (notices->was_dropped) {
        send_to_all(notices);
    }
}

void memory_notices_receive(struct memory_notices *notices, uint64_t peer_id, struct slice notice)
{
    struct byte_cursor cursor = {.rest = notice};
    uint64_t budget_len = cursor_number(&cursor, sizeof budget_len);
    struct slice largest = cursor.rest;
    struct violation violation;
    if (cursor.failed || budget_len > MEMORY_UNLIMITED ||
        (largest.len > 0 && namespace_validate(largest, &violation) != STATUS_OK)) {
        return;
    }
    notices->peers[place_for(notices, peer_id)] = (struct peer_budget){peer_id, budget_len};
    if (largest.len > 0) {
        keep_largest(notices, largest, false);
    }
}

uint64_t memory_notices_budget_of(const struct memory_notices *notices, uint64_t node_id)
{
    for (unsigned i = 0; i < notices->peer_count; i++) {
        if (notices->peers[i].node_id == node_id) {
            return notices->peers[i].len;
        }
    }
    return notices->budget_len;
}

uint64_t memory_notices_cluster_budget(const struct memory_notices *notices)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned member_count = replica_members(notices->replica, members);
    uint64_t budgets[REPLICA_MEMBERS_MAX];
    unsigned count = 0;
    for (unsigned i = 0; i < member_count; i++) {
        if (members[i].role == ROLE_VOTER) {
            budgets[count++] = memory_notices_budget_of(notices, members[i].id);
        }
    }
    return count == 0 ? notices->budget_len : memory_majority_budget(budgets, count);
}

struct slice memory_notices_largest(const struct memory_notices *notices)
{
    return slice_from(notices->largest, notices->largest_len);
}

static void send_to_all(struct memory_notices *notices)
{
    notices->was_dropped = false;
    for (uint32_t i = 0; i < outbox_peer_count(notices->outbox); i++) {
        memory_notices_peer_up(notices, outbox_peer(notices->outbox, i));
    }
}

/* Returns the peer's index in `peers`. In a full array, it takes the place of a non-member. */
static unsigned place_for(struct memory_notices *notices, uint64_t node_id)
{
    for (unsigned i = 0; i < notices->peer_count; i++) {
        if (notices->peers[i].node_id == node_id) {
            return i;
        }
    }
    if (notices->peer_count < PEERS_MAX) {
        return notices->peer_count++;
    }
    unsigned idx = 0;
    while (replica_has_member(notices->replica, notices->peers[idx].node_id)) {
        idx++;
        CHECK(idx < PEERS_MAX);
    }
    return idx;
}

static void keep_largest(struct memory_notices *notices, struct slice name, bool is_own)
{
    CHECK(name.len <= NAMESPACE_LEN_MAX);
    if (name.len > 0) {
        memcpy(notices->largest, name.base, name.len);
    }
    notices->largest_len = name.len;
    notices->is_largest_own = is_own;
}
