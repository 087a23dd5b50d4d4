/* Invitations count nodes, not questions, and come through a snapshot as they were. */
#include "fsm/tables/invites.h"

#include <string.h>

#include "fsm/base/rng.h"
#include "tests/unit.h"

static void hash_of(unsigned number, uint8_t out_hash[INVITE_HASH_LEN])
{
    memset(out_hash, 0, INVITE_HASH_LEN);
    out_hash[0] = (uint8_t)(number * 37);
    out_hash[1] = (uint8_t)number;
}

/* What a snapshot makes of them; false: it refuses them. */
static bool round_trip(const struct invites *invites, struct invites *out_again)
{
    struct buf bytes;
    buf_init(&bytes, 1u << 20);
    for (unsigned i = 0; i < invites->count; i++) {
        invite_write(&invites->items[i], &bytes);
    }
    struct mp_reader reader = mp_reader_of(buf_slice(&bytes));
    invites_init(out_again);
    bool good = true;
    for (unsigned i = 0; i < invites->count && good; i++) {
        good = invites_read_next(out_again, &reader);
    }
    good = good && mp_done(&reader);
    buf_deinit(&bytes);
    return good;
}

UNIT(test_invites__counts_each_node_once)
{
    struct invites invites;
    uint8_t hash[INVITE_HASH_LEN];
    hash_of(1, hash);
    invites_init(&invites);
    assert_int_equal(invites_admit(&invites, hash, 5), STATUS_DENIED);
    assert_int_equal(invites_add(&invites, hash, 1000, 2), STATUS_OK);
    for (unsigned i = 0; i < 3; i++) {
        assert_int_equal(invites_admit(&invites, hash, 7), STATUS_OK);
        assert_int_equal(invites_admit(&invites, hash, 5), STATUS_OK);
        assert_int_equal(invites_admit(&invites, hash, 6), STATUS_DENIED);
        assert_true(invite_admits(invites_find(&invites, hash), 5));
        assert_false(invite_admits(invites_find(&invites, hash), 6));
    }
    assert_int_equal(invites_add(&invites, hash, 9999, 9), STATUS_OK); /* the same again */
    assert_int_equal(invites_find(&invites, hash)->until_s, 1000);
    assert_int_equal(invites_find(&invites, hash)->node_count, 2);
    assert_true(invites_revoke(&invites, hash));
    assert_false(invites_revoke(&invites, hash));
    assert_int_equal(invites_admit(&invites, hash, 7), STATUS_DENIED);
    assert_int_equal(invites.digest, 0);
    invites_deinit(&invites);
}

UNIT(test_invites__end_with_their_last_second)
{
    struct invites invites;
    uint8_t hash[INVITE_HASH_LEN];
    invites_init(&invites);
    for (unsigned i = 0; i < INVITES_MAX; i++) {
        hash_of(i, hash);
        assert_int_equal(invites_add(&invites, hash, 1000 + i, 1), STATUS_OK);
    }
    hash_of(INVITES_MAX, hash);
    assert_int_equal(invites_add(&invites, hash, 5000, 1), STATUS_LIMIT);
    invites_forget(&invites, 1000);
    assert_int_equal(invites.count, INVITES_MAX);
    invites_forget(&invites, 1010);
    assert_int_equal(invites.count, INVITES_MAX - 10);
    assert_int_equal(invites_add(&invites, hash, 5000, 1), STATUS_OK);
    invites_forget(&invites, UINT64_MAX);
    assert_int_equal(invites.count, 0);
    assert_int_equal(invites.digest, 0);
    invites_deinit(&invites);
}

UNIT(test_invites__for_ephemeral_nodes_admit_only_those_and_never_end)
{
    struct invites invites;
    struct invites again;
    uint8_t hash[INVITE_HASH_LEN];
    hash_of(1, hash);
    invites_init(&invites);
    assert_int_equal(invites_add(&invites, hash, 0, 0), STATUS_OK);
    uint64_t digest = invites.digest;
    invites_forget(&invites, UINT64_MAX);
    for (uint64_t i = 0; i < 2 * (uint64_t)INVITE_USES_MAX; i++) {
        assert_int_equal(invites_admit(&invites, hash, node_id_ephemeral(i)), STATUS_OK);
    }
    assert_int_equal(invites_admit(&invites, hash, 5), STATUS_DENIED);
    assert_true(invites_consistent(&invites) && round_trip(&invites, &again));
    assert_true(invites_have_ephemeral(&again) && again.digest == digest);
    assert_true(invites_revoke(&invites, hash));
    assert_int_equal(invites_admit(&invites, hash, node_id_ephemeral(1)), STATUS_DENIED);
    invites_deinit(&again);
    invites_deinit(&invites);
}

UNIT(test_invites__survive_a_snapshot)
{
    struct invites invites;
    struct invites again;
    struct rng rng;
    uint8_t hash[INVITE_HASH_LEN];
    rng_init(&rng, 1);
    invites_init(&invites);
    for (unsigned i = 0; i < 5000; i++) {
        hash_of((unsigned)rng_below(&rng, 100), hash);
        uint64_t number = rng_below(&rng, 20);
        if (number == 0) {
            (void)invites_revoke(&invites, hash);
        } else if (number < 4) {
            enum status status = invites_add(&invites, hash, number, (uint32_t)number * 10);
            assert_true(status == STATUS_OK || status == STATUS_LIMIT);
        } else {
            enum status status = invites_admit(&invites, hash, 1 + rng_below(&rng, 50));
            assert_true(status == STATUS_OK || status == STATUS_DENIED);
        }
        if (i % 100 == 0) {
            assert_true(round_trip(&invites, &again));
            assert_int_equal(again.count, invites.count);
            assert_int_equal(again.digest, invites.digest);
            invites_deinit(&again);
        }
    }
    assert_true(invites.count > 10);
    struct invite first = invites.items[0]; /* not in order */
    invites.items[0] = invites.items[1];
    invites.items[1] = first;
    assert_false(round_trip(&invites, &again));
    invites_deinit(&again);
    invites_deinit(&invites);
}
