/* Sealed packets: who may speak, and once. */
#include "node/net/gossip/seal.h"
#include "tests/unit.h"

static const struct cluster_identity cluster = {
    .id = {1, 2, 3},
    .generation = 1,
    .generation_random = 99,
};

static struct seal *seal_of(const struct cluster_identity *identity, uint64_t id, uint64_t life,
                            const struct seal_key *key)
{
    struct seal *seal = seal_create(identity, id, life);
    assert_non_null(seal);
    seal_set_keys(seal, key, 1);
    return seal;
}

/* A datagram for node 6, to be freed by buf_deinit. */
static struct buf say(struct seal *seal, const char *text)
{
    struct buf out;
    buf_init(&out, 1400);
    seal_write(seal, 6, slice_text(text), &out);
    assert_int_equal(out.len, strlen(text) + SEAL_OVERHEAD);
    return out;
}

static enum seal_verdict hear(struct seal *seal, const struct buf *datagram)
{
    uint64_t sender_id = 0;
    struct slice packet;
    uint32_t mark = 0;
    return seal_read(seal, buf_slice(datagram), &sender_id, &packet, &mark);
}

UNIT(test_seal__a_packet_arrives_once)
{
    struct seal_key key;
    seal_draw_key(&key);
    struct seal *from = seal_of(&cluster, 5, 1, &key);
    struct seal *to = seal_of(&cluster, 6, 1, &key);
    struct buf datagram = say(from, "hello");
    uint64_t sender_id = 0;
    struct slice packet;
    uint32_t mark = 0;
    assert_int_equal(seal_read(to, buf_slice(&datagram), &sender_id, &packet, &mark),
                     SEAL_VERDICT_OK);
    assert_int_equal(sender_id, 5);
    assert_int_equal(mark, seal_key_mark(&key));
    assert_true(slice_equal(packet, slice_text("hello")));
    assert_int_equal(hear(to, &datagram), SEAL_VERDICT_REPLAYED);
    assert_int_equal(hear(from, &datagram), SEAL_VERDICT_FORGED); /* said to somebody else */
    buf_deinit(&datagram);
    seal_destroy(from);
    seal_destroy(to);
}

/* X7: every byte counts, and nothing shorter is understood. */
UNIT(test_seal__what_was_changed_is_not_heard)
{
    struct seal_key key;
    seal_draw_key(&key);
    struct seal *from = seal_of(&cluster, 5, 1, &key);
    struct seal *to = seal_of(&cluster, 6, 1, &key);
    struct buf datagram = say(from, "hello");
    for (size_t i = 0; i < datagram.len; i++) {
        datagram.base[i] ^= 1;
        enum seal_verdict verdict = hear(to, &datagram);
        assert_int_equal(verdict, i < 5 ? SEAL_VERDICT_FOREIGN : SEAL_VERDICT_FORGED);
        datagram.base[i] ^= 1;
    }
    size_t len = datagram.len;
    for (datagram.len = 0; datagram.len < len; datagram.len++) {
        assert_int_not_equal(hear(to, &datagram), SEAL_VERDICT_OK);
    }
    assert_int_equal(hear(to, &datagram), SEAL_VERDICT_OK);
    buf_deinit(&datagram);
    seal_destroy(from);
    seal_destroy(to);
}

/* G6: also where both were given the same key. */
UNIT(test_seal__another_cluster_is_not_understood)
{
    struct seal_key key;
    seal_draw_key(&key);
    struct cluster_identity recovered = cluster;
    recovered.generation = 2;
    struct seal *from = seal_of(&recovered, 5, 1, &key);
    struct seal *to = seal_of(&cluster, 6, 1, &key);
    struct buf datagram = say(from, "hello");
    assert_int_equal(hear(to, &datagram), SEAL_VERDICT_FORGED);
    buf_deinit(&datagram);
    seal_destroy(from);
    seal_destroy(to);
}

UNIT(test_seal__follows_its_cluster_to_another_generation)
{
    struct cluster_identity next = cluster;
    next.generation++;
    struct seal_key key;
    seal_draw_key(&key);
    struct seal *from = seal_create(&next, 1, 1);
    struct seal *to = seal_create(&cluster, 2, 1);
    seal_set_keys(from, &key, 1);
    seal_set_keys(to, &key, 1);
    struct buf datagram;
    buf_init(&datagram, 4096);
    seal_write(from, 2, slice_text("hello"), &datagram);
    uint64_t from_id = 0;
    uint32_t mark = 0;
    struct slice packet;
    assert_int_equal(seal_read(to, buf_slice(&datagram), &from_id, &packet, &mark),
                     SEAL_VERDICT_FORGED);
    seal_set_identity(to, &next);
    assert_int_equal(seal_read(to, buf_slice(&datagram), &from_id, &packet, &mark),
                     SEAL_VERDICT_OK);
    buf_deinit(&datagram);
    seal_destroy(from);
    seal_destroy(to);
}

/* G6: two clusters without a secret have two keys; one has the same at all its nodes. */
UNIT(test_seal__without_a_secret_clusters_differ)
{
    struct cluster_identity other = cluster;
    other.id[CLUSTER_ID_LEN - 1] ^= 1;
    struct seal_key key;
    struct seal_key same;
    struct seal_key others;
    seal_open_key(&cluster, &key);
    seal_open_key(&cluster, &same);
    seal_open_key(&other, &others);
    assert_int_equal(seal_key_mark(&key), seal_key_mark(&same));
    assert_int_not_equal(seal_key_mark(&key), seal_key_mark(&others));
}

UNIT(test_seal__packets_may_overtake_each_other)
{
    struct seal_key key;
    seal_draw_key(&key);
    struct seal *from = seal_of(&cluster, 5, 1, &key);
    struct seal *to = seal_of(&cluster, 6, 1, &key);
    struct buf sent[100];
    for (unsigned i = 0; i < 100; i++) {
        sent[i] = say(from, "x");
    }
    assert_int_equal(hear(to, &sent[70]), SEAL_VERDICT_OK);
    assert_int_equal(hear(to, &sent[7]), SEAL_VERDICT_OK);       /* 63 before it */
    assert_int_equal(hear(to, &sent[6]), SEAL_VERDICT_REPLAYED); /* nobody remembers */
    assert_int_equal(hear(to, &sent[69]), SEAL_VERDICT_OK);
    assert_int_equal(hear(to, &sent[69]), SEAL_VERDICT_REPLAYED);
    assert_int_equal(hear(to, &sent[99]), SEAL_VERDICT_OK);
    assert_int_equal(hear(to, &sent[70]), SEAL_VERDICT_REPLAYED);
    assert_int_equal(hear(to, &sent[71]), SEAL_VERDICT_OK);
    for (unsigned i = 0; i < 100; i++) {
        buf_deinit(&sent[i]);
    }
    seal_destroy(from);
    seal_destroy(to);
}

UNIT(test_seal__an_earlier_life_is_over)
{
    struct seal_key key;
    seal_draw_key(&key);
    struct seal *before = seal_of(&cluster, 5, 1, &key);
    struct seal *after = seal_of(&cluster, 5, 2, &key);
    struct seal *to = seal_of(&cluster, 6, 1, &key);
    struct buf first = say(before, "first");
    struct buf old = say(before, "old"); /* its counter is ahead of the new life's */
    struct buf new = say(after, "new");
    assert_int_equal(hear(to, &new), SEAL_VERDICT_OK);
    assert_int_equal(hear(to, &old), SEAL_VERDICT_REPLAYED);
    buf_deinit(&first);
    buf_deinit(&old);
    buf_deinit(&new);
    seal_destroy(before);
    seal_destroy(after);
    seal_destroy(to);
}

/* G7: add, use, remove; whoever has neither is told which key it lacks. */
UNIT(test_seal__keys_change_without_a_stop)
{
    struct seal_key keys[2];
    seal_draw_key(&keys[0]);
    seal_draw_key(&keys[1]);
    struct seal *from = seal_of(&cluster, 5, 1, &keys[0]);
    struct seal *to = seal_of(&cluster, 6, 1, &keys[0]);
    seal_set_keys(to, keys, 2);
    struct buf old = say(from, "old");
    assert_int_equal(hear(to, &old), SEAL_VERDICT_OK);
    const struct seal_key turned[2] = {keys[1], keys[0]};
    seal_set_keys(from, turned, 2);
    struct buf new = say(from, "new");
    assert_int_equal(hear(to, &new), SEAL_VERDICT_OK);
    seal_set_keys(to, &keys[0], 1);
    struct buf last = say(from, "last");
    uint64_t sender_id = 0;
    struct slice packet;
    uint32_t mark = 0;
    assert_int_equal(seal_read(to, buf_slice(&last), &sender_id, &packet, &mark),
                     SEAL_VERDICT_FOREIGN);
    assert_int_equal(mark, seal_key_mark(&keys[1]));
    assert_int_not_equal(mark, seal_key_mark(&keys[0]));
    buf_deinit(&old);
    buf_deinit(&new);
    buf_deinit(&last);
    seal_destroy(from);
    seal_destroy(to);
}
