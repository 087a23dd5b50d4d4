/* A snapshot in pieces, over links that lose, double and delay. */
#include "raft/wire/snapshot_transfer.h"

#include <stdlib.h>

#include "fsm/base/check.h"
#include "fsm/base/rng.h"
#include "tests/unit.h"

#define T0 1000000000000ull
#define MS 1000000ull
#define LEN (5u * MESSAGE_CHUNK_LEN_MAX + 1000u)

struct pair {
    struct snapshot_sender sender;
    struct snapshot_receiver receiver;
    struct raft_install_snapshot args;
    uint64_t now_ns;
};

static void pair_start(struct pair *pair, uint64_t transfer)
{
    struct raft_install_snapshot args = pair->args;
    args.data.base = memcpy(raft_malloc(args.data.len), args.data.base, args.data.len);
    snapshot_sender_start(&pair->sender, transfer, &args, T0);
}

static void pair_init(struct pair *pair, size_t len, uint64_t transfer)
{
    *pair = (struct pair){.now_ns = T0};
    raft_configuration_init(&pair->args.conf);
    assert_int_equal(raft_configuration_add(&pair->args.conf, 5, "5", RAFT_VOTER), 0);
    pair->args.term = 3;
    pair->args.last_index = 100;
    pair->args.last_term = 2;
    pair->args.conf_index = 1;
    pair->args.data.len = len;
    pair->args.data.base = malloc(len);
    for (size_t i = 0; i < len; i++) {
        ((uint8_t *)pair->args.data.base)[i] = (uint8_t)(i * 7 + i / 251);
    }
    snapshot_sender_init(&pair->sender);
    snapshot_receiver_init(&pair->receiver);
    pair_start(pair, transfer);
}

static void pair_deinit(struct pair *pair)
{
    snapshot_sender_stop(&pair->sender);
    snapshot_receiver_stop(&pair->receiver);
    raft_configuration_close(&pair->args.conf);
    free(pair->args.data.base);
}

static void give_begin(struct pair *pair, struct message_ack *out_ack)
{
    struct message message;
    assert_int_equal(message_decode(buf_slice(&pair->sender.begin), &message), STATUS_OK);
    snapshot_receiver_begin(&pair->receiver, &message, out_ack);
}

/* True when it made the snapshot whole; then it is compared and freed. */
static bool give_chunk(struct pair *pair, const struct message_chunk *chunk,
                       struct message_ack *out_ack, bool *out_answer)
{
    struct message whole;
    if (!snapshot_receiver_chunk(&pair->receiver, chunk, &whole, out_ack, out_answer)) {
        return false;
    }
    const struct raft_install_snapshot *got = &whole.raft.install_snapshot;
    assert_int_equal(got->last_index, 100);
    assert_int_equal(got->conf.n, 1);
    assert_int_equal(got->data.len, pair->args.data.len);
    assert_memory_equal(got->data.base, pair->args.data.base, got->data.len);
    message_release(&whole);
    return true;
}

UNIT(test_snapshot_transfer__arrives_whole)
{
    static const size_t lens[] = {1,
                                  8,
                                  MESSAGE_CHUNK_LEN_MAX - 1,
                                  MESSAGE_CHUNK_LEN_MAX,
                                  MESSAGE_CHUNK_LEN_MAX + 1,
                                  SNAPSHOT_WINDOW_LEN,
                                  LEN};
    for (unsigned i = 0; i < sizeof lens / sizeof lens[0]; i++) {
        struct pair pair;
        pair_init(&pair, lens[i], 9);
        struct message_ack ack;
        give_begin(&pair, &ack);
        assert_int_equal(ack.received, 0);
        snapshot_sender_sent(&pair.sender);
        enum snapshot_progress progress = SNAPSHOT_PROGRESS_GOING;
        bool whole = false;
        struct message message;
        while (snapshot_sender_next(&pair.sender, &message)) {
            bool answer = false;
            whole = give_chunk(&pair, &message.chunk, &ack, &answer);
            assert_true(answer);
            snapshot_sender_sent(&pair.sender);
            progress = snapshot_sender_ack(&pair.sender, &ack, T0);
        }
        assert_true(whole);
        assert_int_equal(progress, SNAPSHOT_PROGRESS_DONE);
        pair_deinit(&pair);
    }
}

UNIT(test_snapshot_transfer__only_a_window_is_under_way)
{
    struct pair pair;
    pair_init(&pair, LEN * 4, 9);
    struct message message;
    assert_false(snapshot_sender_next(&pair.sender, &message)); /* BEGIN first */
    snapshot_sender_sent(&pair.sender);
    size_t sent = 0;
    while (snapshot_sender_next(&pair.sender, &message)) {
        assert_int_equal(message.chunk.offset, sent);
        sent += message.chunk.bytes.len;
        snapshot_sender_sent(&pair.sender);
    }
    assert_int_equal(sent, SNAPSHOT_WINDOW_LEN);
    const struct message_ack ack = {.transfer = 9, .received = MESSAGE_CHUNK_LEN_MAX};
    assert_int_equal(snapshot_sender_ack(&pair.sender, &ack, T0), SNAPSHOT_PROGRESS_GOING);
    assert_true(snapshot_sender_next(&pair.sender, &message));
    snapshot_sender_sent(&pair.sender);
    assert_false(snapshot_sender_next(&pair.sender, &message));
    pair_deinit(&pair);
}

UNIT(test_snapshot_transfer__goes_back_when_nothing_comes_and_gives_up)
{
    struct pair pair;
    pair_init(&pair, LEN, 9);
    snapshot_sender_sent(&pair.sender);
    struct message message;
    while (snapshot_sender_next(&pair.sender, &message)) {
        snapshot_sender_sent(&pair.sender);
    }
    const struct message_ack ack = {.transfer = 9, .received = MESSAGE_CHUNK_LEN_MAX};
    (void)snapshot_sender_ack(&pair.sender, &ack, T0 + 10 * MS);
    assert_int_equal(snapshot_sender_timer_ns(&pair.sender), T0 + 10 * MS + SNAPSHOT_RETRY_NS_MIN);
    (void)snapshot_sender_tick(&pair.sender, T0 + 10 * MS + SNAPSHOT_RETRY_NS_MIN - 1);
    assert_false(snapshot_sender_next(&pair.sender, &message) &&
                 message.chunk.offset == MESSAGE_CHUNK_LEN_MAX);
    (void)snapshot_sender_tick(&pair.sender, T0 + 10 * MS + SNAPSHOT_RETRY_NS_MIN);
    assert_true(snapshot_sender_next(&pair.sender, &message));
    assert_int_equal(message.chunk.offset, MESSAGE_CHUNK_LEN_MAX);
    assert_true(pair.sender.begun); /* it was received: something came back */
    assert_int_equal(snapshot_sender_tick(&pair.sender, T0 + 10 * MS + SNAPSHOT_GIVE_UP_NS - 1),
                     SNAPSHOT_PROGRESS_GOING);
    assert_int_equal(snapshot_sender_tick(&pair.sender, T0 + 10 * MS + SNAPSHOT_GIVE_UP_NS),
                     SNAPSHOT_PROGRESS_ENDED);
    snapshot_sender_stop(&pair.sender);
    assert_int_equal(snapshot_sender_timer_ns(&pair.sender), UINT64_MAX);
    pair_deinit(&pair);
}

UNIT(test_snapshot_transfer__a_lost_begin_is_sent_again)
{
    struct pair pair;
    pair_init(&pair, LEN, 9);
    snapshot_sender_sent(&pair.sender);
    struct message message;
    assert_true(snapshot_sender_next(&pair.sender, &message));
    struct message_ack ack;
    bool answer = true;
    assert_false(give_chunk(&pair, &message.chunk, &ack, &answer));
    assert_false(answer); /* a transfer that nobody has begun */
    (void)snapshot_sender_tick(&pair.sender, T0 + SNAPSHOT_RETRY_NS_MIN);
    assert_false(pair.sender.begun);
    pair_deinit(&pair);
}

UNIT(test_snapshot_transfer__refusals_and_strange_answers)
{
    struct pair pair;
    pair_init(&pair, LEN, 9);
    snapshot_sender_sent(&pair.sender);
    struct message_ack ack = {.transfer = 8, .received = LEN, .refused = true};
    assert_int_equal(snapshot_sender_ack(&pair.sender, &ack, T0), SNAPSHOT_PROGRESS_GOING);
    ack = (struct message_ack){.transfer = 9, .received = LEN + 1};
    assert_int_equal(snapshot_sender_ack(&pair.sender, &ack, T0), SNAPSHOT_PROGRESS_GOING);
    assert_int_equal(pair.sender.acked, 0);
    ack = (struct message_ack){.transfer = 9, .refused = true};
    assert_int_equal(snapshot_sender_ack(&pair.sender, &ack, T0), SNAPSHOT_PROGRESS_ENDED);
    pair_deinit(&pair);
}

UNIT(test_snapshot_transfer__a_new_number_replaces_the_old)
{
    struct pair pair;
    pair_init(&pair, LEN, 9);
    struct message_ack ack;
    give_begin(&pair, &ack);
    snapshot_sender_sent(&pair.sender);
    struct message message;
    bool answer = false;
    assert_true(snapshot_sender_next(&pair.sender, &message));
    assert_false(give_chunk(&pair, &message.chunk, &ack, &answer));
    assert_int_equal(ack.received, MESSAGE_CHUNK_LEN_MAX);
    give_begin(&pair, &ack); /* doubled: nothing is lost */
    assert_int_equal(ack.received, MESSAGE_CHUNK_LEN_MAX);
    snapshot_sender_stop(&pair.sender);
    pair_start(&pair, 10);
    give_begin(&pair, &ack);
    assert_int_equal(ack.transfer, 10);
    assert_int_equal(ack.received, 0);
    /* A late chunk of the old one. */
    assert_false(give_chunk(&pair, &message.chunk, &ack, &answer));
    assert_false(answer);
    pair_deinit(&pair);
}

UNIT(test_snapshot_transfer__never_takes_more_than_was_announced)
{
    struct pair pair;
    pair_init(&pair, 100, 9);
    struct message_ack ack;
    give_begin(&pair, &ack);
    static uint8_t piece[101];
    bool answer = false;
    const struct message_chunk longer = {9, 0, slice_from(piece, sizeof piece)};
    assert_false(give_chunk(&pair, &longer, &ack, &answer));
    assert_int_equal(ack.received, 0);
    const struct message_chunk later = {9, 50, slice_from(piece, 50)};
    assert_false(give_chunk(&pair, &later, &ack, &answer));
    assert_int_equal(ack.received, 0);
    const struct message_chunk far = {9, UINT64_MAX - 10, slice_from(piece, 50)};
    assert_false(give_chunk(&pair, &far, &ack, &answer));
    assert_int_equal(ack.received, 0);
    pair_deinit(&pair);
}

UNIT(test_snapshot_transfer__survives_a_bad_link)
{
    for (uint64_t seed = 1; seed <= 200; seed++) {
        struct rng rng;
        rng_init(&rng, seed);
        struct pair pair;
        pair_init(&pair, LEN, 9);
        unsigned wholes = 0;
        bool done = false;
        struct message_ack acks[64];
        unsigned ack_count = 0;
        for (unsigned step = 0; step < 20000 && !done; step++) {
            pair.now_ns += MS;
            enum snapshot_progress progress = snapshot_sender_tick(&pair.sender, pair.now_ns);
            assert_int_equal(progress, SNAPSHOT_PROGRESS_GOING);
            struct message message;
            struct message_ack ack;
            bool answer = false;
            if (!pair.sender.begun) {
                snapshot_sender_sent(&pair.sender);
                if (rng_chance(&rng, 800)) {
                    give_begin(&pair, &ack);
                    answer = true;
                }
            } else if (snapshot_sender_next(&pair.sender, &message)) {
                snapshot_sender_sent(&pair.sender);
                unsigned copies = rng_chance(&rng, 200) ? 0 : rng_chance(&rng, 100) ? 2 : 1;
                while (copies-- > 0) {
                    wholes += give_chunk(&pair, &message.chunk, &ack, &answer) ? 1 : 0;
                }
            }
            if (answer && ack_count < 64 && rng_chance(&rng, 800)) {
                acks[ack_count++] = ack;
            }
            if (ack_count > 0 && rng_chance(&rng, 300)) {
                unsigned idx = (unsigned)rng_below(&rng, ack_count); /* any order */
                done = snapshot_sender_ack(&pair.sender, &acks[idx], pair.now_ns) ==
                       SNAPSHOT_PROGRESS_DONE;
                acks[idx] = acks[--ack_count];
            }
        }
        assert_true(done);
        assert_int_equal(wholes, 1);
        pair_deinit(&pair);
    }
}

/* Chunks under way on a link that loses nothing, and the answers to them. */
struct link {
    double bytes_per_ms;
    double delay_ms; /* one way */
    double free_ms;  /* when what was handed to it has left */
    size_t sent_len;
    unsigned first;
    unsigned count;
    struct {
        double at_ms;
        struct message_chunk chunk;
    } chunks[1024];
    unsigned ack_first;
    unsigned ack_count;
    struct {
        double at_ms;
        struct message_ack ack;
    } acks[1024];
};

static void link_send(struct link *link, double now_ms, const struct message_chunk *chunk)
{
    assert_true(link->count < 1024);
    link->free_ms = link->free_ms > now_ms ? link->free_ms : now_ms;
    link->free_ms += (double)chunk->bytes.len / link->bytes_per_ms;
    link->sent_len += chunk->bytes.len;
    link->chunks[link->count].at_ms = link->free_ms + link->delay_ms;
    link->chunks[link->count++].chunk = *chunk;
}

static void link_deliver(struct link *link, double now_ms, struct pair *pair)
{
    while (link->first < link->count && link->chunks[link->first].at_ms <= now_ms) {
        bool answer;
        struct message_ack ack;
        (void)give_chunk(pair, &link->chunks[link->first++].chunk, &ack, &answer);
        if (answer) {
            link->acks[link->ack_count].at_ms = now_ms + link->delay_ms;
            link->acks[link->ack_count++].ack = ack;
        }
    }
}

/* Bytes sent for each one that had to be; 0: given up. */
static double cost_of_link(size_t len, double bytes_per_ms, double delay_ms)
{
    struct pair pair;
    pair_init(&pair, len, 9);
    static struct link link;
    link = (struct link){.bytes_per_ms = bytes_per_ms, .delay_ms = delay_ms};
    struct message_ack ack;
    give_begin(&pair, &ack);
    enum snapshot_progress progress = SNAPSHOT_PROGRESS_GOING;
    for (unsigned ms = 0; progress == SNAPSHOT_PROGRESS_GOING; ms++) {
        pair.now_ns = T0 + ms * MS;
        link_deliver(&link, ms, &pair);
        while (progress == SNAPSHOT_PROGRESS_GOING && link.ack_first < link.ack_count &&
               link.acks[link.ack_first].at_ms <= ms) {
            progress =
                snapshot_sender_ack(&pair.sender, &link.acks[link.ack_first++].ack, pair.now_ns);
        }
        if (progress == SNAPSHOT_PROGRESS_GOING) {
            progress = snapshot_sender_tick(&pair.sender, pair.now_ns);
        }
        if (!pair.sender.begun) {
            snapshot_sender_sent(&pair.sender);
        }
        struct message message;
        while (snapshot_sender_next(&pair.sender, &message)) {
            link_send(&link, ms, &message.chunk);
            snapshot_sender_sent(&pair.sender);
        }
    }
    pair_deinit(&pair);
    return progress == SNAPSHOT_PROGRESS_DONE ? (double)link.sent_len / (double)len : 0;
}

UNIT(test_snapshot_transfer__slow_and_far_links_carry_it)
{
    static const struct {
        double bytes_per_ms;
        double delay_ms;
    } links[] = {{100000, 1}, {10000, 500}, {1000, 250}, {500, 250}, {250, 25}};
    for (unsigned i = 0; i < sizeof links / sizeof links[0]; i++) {
        double cost = cost_of_link(4u << 20, links[i].bytes_per_ms, links[i].delay_ms);
        assert_true(cost >= 1);
        assert_true(cost < 2.1);
    }
}
