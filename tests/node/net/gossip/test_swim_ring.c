/* Whom one member asks, and how often: its successor, or everybody in turn. The others are only
 * ids whose packets this file makes up, so that each question can be counted. */
#include "node/net/gossip/swim.h"

#include "fsm/base/units.h"
#include "tests/unit.h"

#define SELF      1u /* ids are 1 .. the number of members */
#define SUCCESSOR 2u
#define ROUNDS    4u

struct asker {
    struct swim *swim;
    uint64_t now_ns;
    bool answered;
    unsigned asked[SWIM_RING_MEMBERS_MIN + 1]; /* by id */
};

static void asker_init(struct asker *asker, uint32_t count)
{
    const struct swim_config config = {
        .self_id = SELF,
        .incarnation = SWIM_INCARNATIONS,
        .about = {.address = "10.0.0.1:7420"},
        .seed = 1,
    };
    *asker = (struct asker){.now_ns = NS_PER_S, .answered = true};
    asker->swim = swim_create(&config, asker->now_ns);
    for (uint64_t id = SUCCESSOR; id <= count; id++) {
        swim_know(asker->swim, id, &config.about, 0, asker->now_ns);
    }
}

static void answer(struct asker *asker, struct packet ping)
{
    struct buf bytes;
    buf_init(&bytes, PACKET_LEN_MAX);
    ping.type = PACKET_TYPE_ACK;
    packet_write(&ping, &bytes);
    swim_receive(asker->swim, ping.subject_id, buf_slice(&bytes), asker->now_ns);
    buf_deinit(&bytes);
}

/* True for a question to a living member; the dead are called with the number 0. */
static bool is_question(const struct swim_effect *effect, struct packet *out_ping)
{
    if (effect->kind != SWIM_EFFECT_KIND_SEND) {
        return false;
    }
    struct mp_reader reader = mp_reader_of(effect->bytes);
    assert_int_equal(packet_read(&reader, out_ping), STATUS_OK);
    return out_ping->type == PACKET_TYPE_PING && out_ping->number != 0;
}

/* Time goes on until so many more questions were asked. */
static void ask(struct asker *asker, unsigned questions)
{
    const uint64_t hang_ns = asker->now_ns + 600 * NS_PER_S;
    while (questions > 0) {
        struct swim_effect effect;
        struct packet ping;
        if (!swim_next_effect(asker->swim, asker->now_ns, &effect)) {
            asker->now_ns = max_u64(asker->now_ns, swim_next_timer_ns(asker->swim));
            assert_true(asker->now_ns < hang_ns);
            swim_tick(asker->swim, asker->now_ns);
        } else if (is_question(&effect, &ping)) {
            questions--;
            asker->asked[ping.subject_id]++;
            if (asker->answered) {
                answer(asker, ping);
            }
        }
    }
}

static void assert_asked_in_turn(struct asker *asker)
{
    uint32_t count = swim_count(asker->swim);
    ask(asker, ROUNDS * (count - 1));
    for (uint32_t id = SUCCESSOR; id <= count; id++) {
        assert_int_equal(asker->asked[id], ROUNDS);
    }
}

UNIT(test_swim_ring__among_few_all_are_asked_in_turn)
{
    struct asker asker;
    asker_init(&asker, SWIM_RING_MEMBERS_MIN - 1);
    assert_asked_in_turn(&asker);
    swim_destroy(asker.swim);
}

/* And it keeps its turn among the others. */
UNIT(test_swim_ring__with_one_more_the_successor_gets_every_other_question)
{
    const unsigned turns = ROUNDS * (SWIM_RING_MEMBERS_MIN - 1);
    struct asker asker;
    asker_init(&asker, SWIM_RING_MEMBERS_MIN);
    ask(&asker, 2 * turns);
    assert_int_equal(asker.asked[SUCCESSOR], turns + ROUNDS);
    for (uint32_t id = SUCCESSOR + 1; id <= SWIM_RING_MEMBERS_MIN; id++) {
        assert_int_equal(asker.asked[id], ROUNDS);
    }
    swim_destroy(asker.swim);
}

UNIT(test_swim_ring__a_successor_with_a_link_waits_for_its_turn)
{
    struct asker asker;
    asker_init(&asker, SWIM_RING_MEMBERS_MIN);
    swim_link(asker.swim, SUCCESSOR, SWIM_LINK_UP);
    assert_asked_in_turn(&asker);
    swim_destroy(asker.swim);
}

/* As after a pause of this node: all links are silent at once, and heard again. */
UNIT(test_swim_ring__whose_link_is_back_is_asked_at_once)
{
    struct asker asker;
    asker_init(&asker, SWIM_RING_MEMBERS_MIN);
    for (uint64_t id = SUCCESSOR; id <= SWIM_RING_MEMBERS_MIN; id++) {
        swim_link(asker.swim, id, SWIM_LINK_UP);
    }
    for (uint64_t id = SUCCESSOR; id + 1 <= SWIM_RING_MEMBERS_MIN; id++) {
        ask(&asker, 1);
        uint64_t back_ns = asker.now_ns;
        swim_link(asker.swim, id, SWIM_LINK_DOWN);
        swim_link(asker.swim, id + 1, SWIM_LINK_DOWN);
        swim_link(asker.swim, id, SWIM_LINK_UP);
        swim_link(asker.swim, id + 1, SWIM_LINK_UP);
        ask(&asker, 2);
        assert_true(swim_find(asker.swim, id)->answers && swim_find(asker.swim, id + 1)->answers);
        assert_true(asker.now_ns - back_ns <= SWIM_PERIOD_NS);
    }
    swim_destroy(asker.swim);
}

/* The first question goes to the successor: nothing is known to be wrong yet. */
UNIT(test_swim_ring__who_hears_nobody_has_asked_all_after_one_round)
{
    struct asker asker;
    asker_init(&asker, SWIM_RING_MEMBERS_MIN);
    asker.answered = false;
    ask(&asker, 1 + (SWIM_RING_MEMBERS_MIN - 1));
    for (uint32_t id = SUCCESSOR; id <= SWIM_RING_MEMBERS_MIN; id++) {
        assert_int_not_equal(asker.asked[id], 0);
    }
    swim_destroy(asker.swim);
}
