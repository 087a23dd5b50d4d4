/* Fuzz target: what comes to the port of the gossip (node/net/gossip/seal, packet and swim).
 *
 * The input is a packet, or behind a byte 0xc1, which begins none, a table. What is read must be
 * the same after it was written again, and a member that hears it goes on with bounded memory.
 * It is also a stranger's datagram, which is never heard, and the content of a member's, which is
 * heard once. */
#include "node/net/gossip/swim.h"

#include <string.h>

#include "node/net/gossip/seal.h"

#define DATAGRAM_MARKED_LEN 5u /* version and mark of the key, which anybody can copy */

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

static void check_rumours(struct mp_reader reader)
{
    struct rumour rumour;
    while (packet_read_rumour(&reader, &rumour)) {
        struct buf again;
        struct rumour same;
        buf_init(&again, PACKET_LEN_MAX);
        CHECK(packet_write_rumour(&rumour, &again));
        struct mp_reader second = mp_reader_of(buf_slice(&again));
        CHECK(packet_read_rumour(&second, &same) && mp_done(&second));
        CHECK(same.member_id == rumour.member_id && same.incarnation == rumour.incarnation &&
              strcmp(same.about.address, rumour.about.address) == 0);
        buf_deinit(&again);
    }
}

static void listen(struct slice bytes, bool table)
{
    struct swim_config config = {
        .self_id = 1,
        .incarnation = 5,
        .about = {.address = "10.0.0.1:7420"},
        .seed = 1,
    };
    uint64_t now_ns = 1000;
    struct swim *swim = swim_create(&config, now_ns);
    swim_know(swim, 2, &config.about, 0, now_ns);
    for (unsigned i = 0; i < 20; i++) {
        if (table) {
            swim_read_table(swim, 2, bytes, now_ns);
        } else {
            swim_receive(swim, 2, bytes, now_ns);
        }
        swim_tick(swim, now_ns);
        struct swim_effect effect;
        unsigned effects = 0;
        while (swim_next_effect(swim, now_ns, &effect)) {
            CHECK(effect.bytes.len <= PACKET_LEN_MAX && ++effects < 10000);
        }
        CHECK(swim_count(swim) <= SWIM_MEMBERS_MAX);
        now_ns += 100000000;
    }
    swim_destroy(swim);
}

static struct seal *seal_of(uint64_t self_id)
{
    static const struct cluster_identity identity = {.id = {1}, .generation = 1};
    static const struct seal_key key = {{7}};
    struct seal *seal = seal_create(&identity, self_id, 1);
    CHECK(seal != nullptr);
    seal_set_keys(seal, &key, 1);
    return seal;
}

static void try_datagram(struct slice bytes)
{
    struct seal *ours = seal_of(1);
    struct seal *theirs = seal_of(2);
    struct slice said = slice_from(bytes.base, bytes.len % (PACKET_LEN_MAX + 1));
    struct slice heard;
    struct buf datagram;
    uint64_t from = 0;
    uint32_t mark = 0;
    CHECK(seal_read(ours, bytes, &from, &heard, &mark) != SEAL_VERDICT_OK);

    buf_init(&datagram, SEAL_OVERHEAD + bytes.len);
    seal_write(theirs, 1, said, &datagram);
    CHECK(seal_read(ours, buf_slice(&datagram), &from, &heard, &mark) == SEAL_VERDICT_OK);
    CHECK(from == 2 && slice_equal(heard, said));
    CHECK(seal_read(ours, buf_slice(&datagram), &from, &heard, &mark) == SEAL_VERDICT_REPLAYED);

    datagram.len = DATAGRAM_MARKED_LEN;
    buf_append(&datagram, bytes.base, bytes.len);
    CHECK(seal_read(ours, buf_slice(&datagram), &from, &heard, &mark) ==
          (datagram.len < SEAL_OVERHEAD ? SEAL_VERDICT_FOREIGN : SEAL_VERDICT_FORGED));
    buf_deinit(&datagram);
    seal_destroy(theirs);
    seal_destroy(ours);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    try_datagram(slice_from(data, len));
    bool table = len > 0 && data[0] == 0xc1;
    struct slice bytes = table ? slice_from(data + 1, len - 1) : slice_from(data, len);
    struct mp_reader reader = mp_reader_of(bytes);
    struct packet packet;
    if (table || packet_read(&reader, &packet) == STATUS_OK) {
        check_rumours(reader);
    }
    listen(bytes, table);
    return 0;
}
