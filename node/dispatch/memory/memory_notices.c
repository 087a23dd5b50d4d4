/* A notice is a QUERY_REPLY frame with the budget in eight bytes, and then perhaps the list of
 * names. A peer's budget outlasts its link, because a voter that is down will return with the same.
 */
#include "node/dispatch/memory/memory_notices.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/byte_cursor.h"
#include "node/dispatch/memory/budget.h"
#include "node/net/peer_frame.h"

#define PEERS_MAX (2 * REPLICA_MEMBERS_MAX) /* the members, and nodes that are joining */

/* The list has room for two of the longest names, and fits into the detail of an error. */
#define SEPARATOR       ","
#define LARGEST_LEN_MAX (2 * NAMESPACE_LEN_MAX + 1)

struct peer_budget {
    uint64_t node_id;
    uint64_t len;
};

struct memory_notices {
    struct replica *replica;
    struct outbox *outbox;
    uint64_t budget_len;
    uint8_t largest[LARGEST_LEN_MAX];
    size_t largest_len;
    bool is_largest_own; /* This node has found those names, and has sent them. */
    bool was_dropped;
    struct peer_budget peers[PEERS_MAX];
    unsigned peer_count;
};

static void send_to_all(struct memory_notices *notices);
static void send_notice(struct memory_notices *notices, uint64_t peer_id, size_t largest_len);
static bool is_list_of_names(struct slice list);
static unsigned place_for(struct memory_notices *notices, uint64_t node_id);
static void keep_largest(struct memory_notices *notices, struct slice list, bool is_own);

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

void memory_notices_set_largest(struct memory_notices *notices, const struct fsm_ranking *largest)
{
    char text[LARGEST_LEN_MAX + 1];
    size_t len = 0;
    for (unsigned i = 0; i < largest->count; i++) {
        const char *name = largest->ranks[i].name;
        if (len + strlen(SEPARATOR) + strlen(name) > LARGEST_LEN_MAX) {
            break;
        }
        len +=
            (size_t)snprintf(text + len, sizeof text - len, "%s%s", i > 0 ? SEPARATOR : "", name);
    }
    struct slice list = slice_from(text, len);
    if (!notices->is_largest_own || !slice_equal(list, memory_notices_largest(notices))) {
        keep_largest(notices, list, true);
        send_to_all(notices);
    }
}

void memory_notices_peer_up(struct memory_notices *notices, uint64_t peer_id)
{
    if (notices->budget_len == MEMORY_UNLIMITED && !notices->is_largest_own) {
        return; /* there is nothing to tell yet */
    }
    /* The budget also goes alone, since a node of 0.15.0 drops a notice with several names. */
    send_notice(notices, peer_id, 0);
    if (notices->is_largest_own) {
        send_notice(notices, peer_id, notices->largest_len);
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
    if (cursor.failed || budget_len > MEMORY_UNLIMITED ||
        (largest.len > 0 && !is_list_of_names(largest))) {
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

static void send_notice(struct memory_notices *notices, uint64_t peer_id, size_t largest_len)
{
    struct buf *message = outbox_message(notices->outbox);
    buf_append_u64(message, notices->budget_len);
    buf_append(message, notices->largest, largest_len);
    struct frame_query_reply frame = {
        .ticket = FRAME_NOTICE_TICKET_MEMORY,
        .reply = buf_slice(message),
    };
    frame_query_reply_encode(&frame, outbox_frame(notices->outbox));
    if (!outbox_send(notices->outbox, peer_id, FRAME_TYPE_QUERY_REPLY, false)) {
        notices->was_dropped = true;
    }
}

static bool is_list_of_names(struct slice list)
{
    size_t start = 0;
    for (size_t end = 0; end <= list.len; end++) {
        if (end < list.len && list.base[end] != SEPARATOR[0]) {
            continue;
        }
        struct violation violation;
        if (namespace_validate(slice_from(list.base + start, end - start), &violation) !=
            STATUS_OK) {
            return false;
        }
        start = end + 1;
    }
    return list.len <= LARGEST_LEN_MAX;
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

static void keep_largest(struct memory_notices *notices, struct slice list, bool is_own)
{
    CHECK(list.len <= LARGEST_LEN_MAX);
    if (list.len > 0) {
        memcpy(notices->largest, list.base, list.len);
    }
    notices->largest_len = list.len;
    notices->is_largest_own = is_own;
}
