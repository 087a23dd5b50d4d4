/* Gossip packets: what is written is read again, and nothing else. */
#include "node/net/gossip/packet.h"
#include "tests/unit.h"

#include <string.h>

static const struct rumour samples[] = {
    {.state = MEMBER_STATE_ALIVE,
     .member_id = UINT64_MAX,
     .incarnation = UINT64_MAX - 1,
     .by_id = UINT64_MAX,
     .has_about = true,
     .about = {.address = "10.0.0.1:7420",
               .name = "gateway-1",
               .version = "0.1.0",
               .zone = "rack-7",
               .preference = MEMBER_PREFERENCE_LEAVE,
               .format_min = 2,
               .format_max = UINT16_MAX,
               .isolated = true}},
    {.state = MEMBER_STATE_ALIVE,
     .member_id = 1,
     .by_id = 1,
     .has_about = true,
     .about = {.address = "[::1]:1"}},
    {.state = MEMBER_STATE_SUSPECT, .member_id = 5, .incarnation = 7, .by_id = 6},
    {.state = MEMBER_STATE_DEAD, .member_id = 5, .incarnation = 7, .by_id = 6, .age_s = 259200},
    {.state = MEMBER_STATE_ALIVE,
     .member_id = 2,
     .by_id = 2,
     .has_about = true,
     .about = {.address = "[::1]:2", .listed = true}},
};
#define SAMPLE_COUNT (sizeof samples / sizeof samples[0])

static void write_all(struct buf *out)
{
    buf_init(out, PACKET_LEN_MAX);
    const struct packet packet = {.type = PACKET_TYPE_PING, .number = UINT32_MAX, .subject_id = 5};
    packet_write(&packet, out);
    for (size_t i = 0; i < SAMPLE_COUNT; i++) {
        assert_true(packet_write_rumour(&samples[i], out));
    }
}

UNIT(test_gossip_packet__round_trip)
{
    struct buf bytes;
    write_all(&bytes);
    struct mp_reader reader = mp_reader_of(buf_slice(&bytes));
    struct packet packet;
    assert_int_equal(packet_read(&reader, &packet), STATUS_OK);
    assert_int_equal(packet.type, PACKET_TYPE_PING);
    assert_int_equal(packet.number, UINT32_MAX);
    assert_int_equal(packet.subject_id, 5);
    assert_true(packet_is_valid(reader));
    struct rumour rumour;
    for (size_t i = 0; i < SAMPLE_COUNT; i++) {
        assert_true(packet_read_rumour(&reader, &rumour));
        assert_int_equal(rumour.state, samples[i].state);
        assert_int_equal(rumour.member_id, samples[i].member_id);
        assert_int_equal(rumour.incarnation, samples[i].incarnation);
        assert_int_equal(rumour.by_id, samples[i].by_id);
        assert_int_equal(rumour.age_s, samples[i].age_s);
        assert_int_equal(rumour.has_about, samples[i].has_about);
        assert_string_equal(rumour.about.address, samples[i].about.address);
        assert_string_equal(rumour.about.name, samples[i].about.name);
        assert_string_equal(rumour.about.version, samples[i].about.version);
        assert_string_equal(rumour.about.zone, samples[i].about.zone);
        assert_int_equal(rumour.about.preference, samples[i].about.preference);
        assert_int_equal(rumour.about.format_min, samples[i].about.format_min);
        assert_int_equal(rumour.about.format_max, samples[i].about.format_max);
        assert_int_equal(rumour.about.isolated, samples[i].about.isolated);
        assert_int_equal(rumour.about.listed, samples[i].about.listed);
    }
    assert_false(packet_read_rumour(&reader, &rumour));
    assert_true(mp_done(&reader));
    buf_deinit(&bytes);
}

/* A packet that was cut says nothing at all, unless it was cut between two rumours. */
UNIT(test_gossip_packet__is_cut_at_every_byte)
{
    struct buf bytes;
    write_all(&bytes);
    unsigned sound = 0;
    for (size_t len = 0; len < bytes.len; len++) {
        struct mp_reader reader = mp_reader_of(slice_from(bytes.base, len));
        struct packet packet;
        sound += packet_read(&reader, &packet) == STATUS_OK && packet_is_valid(reader) ? 1 : 0;
    }
    assert_int_equal(sound, SAMPLE_COUNT);
    buf_deinit(&bytes);
}

static void refuses(struct rumour rumour)
{
    struct buf bytes;
    buf_init(&bytes, PACKET_LEN_MAX);
    assert_true(packet_write_rumour(&rumour, &bytes));
    assert_false(packet_is_valid(mp_reader_of(buf_slice(&bytes))));
    buf_deinit(&bytes);
}

/* G11: such have been seen in production elsewhere, and nobody knows where they came from. */
UNIT(test_gossip_packet__refuses_what_nobody_could_have_said)
{
    struct rumour by_nobody = samples[2];
    by_nobody.by_id = 0;
    refuses(by_nobody);
    struct rumour suspects_itself = samples[2];
    suspects_itself.by_id = suspects_itself.member_id;
    refuses(suspects_itself);
    struct rumour alive_by_hearsay = samples[0];
    alive_by_hearsay.by_id = 9;
    refuses(alive_by_hearsay);
    struct rumour not_refutable = samples[2];
    not_refutable.incarnation = UINT64_MAX;
    refuses(not_refutable);
    struct rumour about_nobody = samples[2];
    about_nobody.member_id = 0;
    refuses(about_nobody);
    struct rumour without_address = samples[0];
    without_address.about.address[0] = '\0';
    refuses(without_address);
    struct rumour with_blank = samples[0];
    with_blank.about.name[1] = ' ';
    refuses(with_blank);
    struct rumour no_format = samples[0];
    no_format.about.format_max = 1;
    refuses(no_format);
}

UNIT(test_gossip_packet__what_does_not_fit_is_left_out)
{
    struct buf bytes;
    buf_init(&bytes, PACKET_LEN_MAX);
    unsigned count = 0;
    while (packet_write_rumour(&samples[0], &bytes)) {
        count++;
    }
    assert_true(count >= 14);
    assert_true(bytes.len <= PACKET_LEN_MAX);
    assert_true(packet_is_valid(mp_reader_of(buf_slice(&bytes))));
    buf_deinit(&bytes);
}

/* Numbers that a later version adds are passed over, behind the one that is left out here. */
UNIT(test_gossip_packet__understands_a_later_version)
{
    struct buf bytes;
    buf_init(&bytes, PACKET_LEN_MAX);
    assert_true(packet_write_rumour(&samples[1], &bytes));
    static const uint8_t about[] = {0x97, 0xc4, 0x07}; /* seven fields, the first of seven bytes */
    uint8_t *at = memmem(bytes.base, bytes.len, about, sizeof about);
    assert_non_null(at);
    *at += 2;
    mp_write_u64(&bytes, 1);
    mp_write_u64(&bytes, UINT64_MAX);
    struct mp_reader reader = mp_reader_of(buf_slice(&bytes));
    struct rumour rumour;
    assert_true(packet_read_rumour(&reader, &rumour));
    assert_string_equal(rumour.about.address, samples[1].about.address);
    assert_true(rumour.about.isolated);
    assert_true(mp_done(&reader));
    buf_deinit(&bytes);
}
