/* The invitations are few, so they are kept in a sorted array, each with a sorted array of node
 * ids. */
#include "fsm/tables/invites.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/codec/digest.h"

#define INVITE_FIELDS 4u

static uint64_t digest_of(const struct invite *invite)
{
    const uint64_t numbers[] = {
        invite->until_s,
        invite->uses,
        digest_numbers(invite->node_count, invite->nodes, invite->node_count),
    };
    uint64_t hash = digest_slice(DIGEST_SEED_INVITE, slice_from(invite->hash, INVITE_HASH_LEN));
    return digest_numbers(hash, numbers, sizeof numbers / sizeof numbers[0]);
}

bool invites_have_ephemeral(const struct invites *invites)
{
    bool found = false;
    for (unsigned i = 0; i < invites->count; i++) {
        found = found || invite_is_ephemeral(&invites->items[i]);
    }
    return found;
}

void invites_init(struct invites *invites)
{
    *invites = (struct invites){0};
}

void invites_deinit(struct invites *invites)
{
    for (unsigned i = 0; i < invites->count; i++) {
        free(invites->items[i].nodes);
    }
    free(invites->items);
}

/* Returns the index of the invitation whose hash starts with `start`, or else the index at which it
 * would be inserted. */
static unsigned place_from(const struct invites *invites, struct slice start, bool *out_found)
{
    unsigned place = 0;
    int order = 1;
    while (place < invites->count &&
           (order = memcmp(invites->items[place].hash, start.base, start.len)) < 0) {
        place++;
    }
    *out_found = place < invites->count && order == 0;
    return place;
}

static unsigned place_of(const struct invites *invites, const uint8_t hash[INVITE_HASH_LEN],
                         bool *out_found)
{
    return place_from(invites, slice_from(hash, INVITE_HASH_LEN), out_found);
}

const struct invite *invites_find(const struct invites *invites,
                                  const uint8_t hash[INVITE_HASH_LEN])
{
    bool found = false;
    unsigned place = place_of(invites, hash, &found);
    return found ? &invites->items[place] : nullptr;
}

static void drop(struct invites *invites, unsigned place)
{
    struct invite *invite = &invites->items[place];
    invites->digest -= digest_of(invite);
    free(invite->nodes);
    invites->count--;
    memmove(invite, invite + 1, (invites->count - place) * sizeof *invite);
}

void invites_forget(struct invites *invites, uint64_t now_s)
{
    for (unsigned place = invites->count; place > 0; place--) {
        if (invite_has_expired(&invites->items[place - 1], now_s)) {
            drop(invites, place - 1);
        }
    }
}

enum status invites_add(struct invites *invites, const uint8_t hash[INVITE_HASH_LEN],
                        uint64_t until_s, uint32_t uses)
{
    CHECK(uses > 0 ? uses <= INVITE_USES_MAX : until_s == 0);
    bool found = false;
    unsigned place = place_of(invites, hash, &found);
    if (found) {
        return STATUS_OK;
    }
    if (invites->count == INVITES_MAX) {
        return STATUS_LIMIT;
    }
    if (invites->items == nullptr) {
        invites->items = xcalloc(INVITES_MAX, sizeof *invites->items);
    }
    struct invite *invite = &invites->items[place];
    memmove(invite + 1, invite, (invites->count - place) * sizeof *invite);
    *invite = (struct invite){.until_s = until_s, .uses = uses};
    memcpy(invite->hash, hash, INVITE_HASH_LEN);
    invites->count++;
    invites->digest += digest_of(invite);
    return STATUS_OK;
}

/* Returns the index of the node among the admitted ones, or else the index at which it would be
 * inserted. */
static uint32_t place_of_node(const struct invite *invite, uint64_t node_id, bool *out_found)
{
    uint32_t at = 0;
    while (at < invite->node_count && invite->nodes[at] < node_id) {
        at++;
    }
    *out_found = at < invite->node_count && invite->nodes[at] == node_id;
    return at;
}

bool invite_admits(const struct invite *invite, uint64_t node_id)
{
    bool found = false;
    (void)place_of_node(invite, node_id, &found);
    return invite_is_ephemeral(invite) ? node_id_is_ephemeral(node_id)
                                       : found || invite->node_count < invite->uses;
}

enum status invites_admit(struct invites *invites, const uint8_t hash[INVITE_HASH_LEN],
                          uint64_t node_id)
{
    bool found = false;
    unsigned place = place_of(invites, hash, &found);
    if (!found) {
        return STATUS_DENIED;
    }
    struct invite *invite = &invites->items[place];
    uint32_t at = place_of_node(invite, node_id, &found);
    if (!invite_admits(invite, node_id)) {
        return STATUS_DENIED;
    }
    if (found || invite_is_ephemeral(invite)) {
        return STATUS_OK;
    }
    invites->digest -= digest_of(invite);
    invite->nodes = xrealloc(invite->nodes, (invite->node_count + 1) * sizeof *invite->nodes);
    memmove(&invite->nodes[at + 1], &invite->nodes[at],
            (invite->node_count - at) * sizeof *invite->nodes);
    invite->nodes[at] = node_id;
    invite->node_count++;
    invites->digest += digest_of(invite);
    return STATUS_OK;
}

bool invites_revoke(struct invites *invites, const uint8_t id[INVITE_ID_LEN])
{
    bool found = false;
    unsigned place = place_from(invites, slice_from(id, INVITE_ID_LEN), &found);
    if (found) {
        drop(invites, place);
    }
    return found;
}

bool invites_consistent(const struct invites *invites)
{
    uint64_t digest = 0;
    bool consistent = invites->count <= INVITES_MAX;
    for (unsigned i = 0; i < invites->count && consistent; i++) {
        const struct invite *invite = &invites->items[i];
        consistent = (invite->uses >= 1 || invite->until_s == 0) &&
                     invite->uses <= INVITE_USES_MAX && invite->node_count <= invite->uses &&
                     (i == 0 || memcmp(invite[-1].hash, invite->hash, INVITE_HASH_LEN) < 0);
        for (uint32_t k = 1; k < invite->node_count && consistent; k++) {
            consistent = invite->nodes[k - 1] < invite->nodes[k];
        }
        digest += digest_of(invite);
    }
    return consistent && digest == invites->digest;
}

size_t invites_len_max(const struct invites *invites)
{
    size_t len = 0;
    for (unsigned i = 0; i < invites->count; i++) {
        len += INVITE_HASH_LEN + (6u + invites->items[i].node_count) * MP_NUMBER_LEN_MAX;
    }
    return len;
}

void invite_write(const struct invite *invite, struct buf *out)
{
    mp_write_array(out, INVITE_FIELDS);
    mp_write_bin(out, slice_from(invite->hash, INVITE_HASH_LEN));
    mp_write_u64(out, invite->until_s);
    mp_write_u64(out, invite->uses);
    mp_write_array(out, invite->node_count);
    for (uint32_t i = 0; i < invite->node_count; i++) {
        mp_write_u64(out, invite->nodes[i]);
    }
}

bool invites_read_next(struct invites *invites, struct mp_reader *reader)
{
    mp_read_array_of(reader, INVITE_FIELDS);
    struct slice hash = mp_read_bin(reader);
    uint64_t until_s = mp_read_u64(reader);
    uint32_t uses = (uint32_t)mp_read_u64_within(reader, until_s == 0 ? 0 : 1, INVITE_USES_MAX);
    uint32_t node_count = mp_read_array(reader);
    const struct invite *last = invites->count > 0 ? &invites->items[invites->count - 1] : nullptr;
    if (reader->failed || hash.len != INVITE_HASH_LEN || node_count > uses ||
        (last != nullptr && memcmp(last->hash, hash.base, INVITE_HASH_LEN) >= 0) ||
        invites_add(invites, hash.base, until_s, uses) != STATUS_OK) {
        return false;
    }
    uint64_t before = 0;
    for (uint32_t i = 0; i < node_count; i++) {
        uint64_t node_id = mp_read_u64(reader);
        if (reader->failed || node_id <= before ||
            invites_admit(invites, hash.base, node_id) != STATUS_OK) {
            return false;
        }
        before = node_id;
    }
    return true;
}
