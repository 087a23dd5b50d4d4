/* Fields are read and written in the order that packet.h lists. Each decoder checks the rules
 * across fields at its end. */
#include "node/net/gossip/packet.h"

#include <string.h>

#define RUMOUR_FIELDS 6u

/* How many fields every encoded member_about (what a member announces about itself) has. Optional
 * ones may follow. */
#define ABOUT_FIELDS 7u

static void read_word(struct mp_reader *reader, size_t len_max, char *out_text);

void packet_write(const struct packet *packet, struct buf *out)
{
    mp_write_u64(out, (uint64_t)packet->type);
    mp_write_u64(out, packet->number);
    mp_write_u64(out, packet->subject_id);
}

static void write_about(const struct member_about *about, struct buf *out)
{
    const uint64_t optional[] = {about->isolated ? 1 : 0, about->listed ? 1 : 0, about->voter.since,
                                 about->voter.lent_at};
    uint32_t optional_count = sizeof optional / sizeof optional[0];
    while (optional_count > 0 && optional[optional_count - 1] == 0) {
        optional_count--;
    }
    mp_write_array(out, ABOUT_FIELDS + optional_count);
    mp_write_bin(out, slice_text(about->address));
    mp_write_bin(out, slice_text(about->name));
    mp_write_bin(out, slice_text(about->version));
    mp_write_bin(out, slice_text(about->zone));
    mp_write_u64(out, (uint64_t)about->preference);
    mp_write_u64(out, about->format_min);
    mp_write_u64(out, about->format_max);
    for (uint32_t i = 0; i < optional_count; i++) {
        mp_write_u64(out, optional[i]);
    }
}

bool packet_write_rumour(const struct rumour *rumour, struct buf *out)
{
    size_t len_before = out->len;
    mp_write_array(out, RUMOUR_FIELDS);
    mp_write_u64(out, (uint64_t)rumour->state);
    mp_write_u64(out, rumour->member_id);
    mp_write_u64(out, rumour->incarnation);
    mp_write_u64(out, rumour->by_id);
    mp_write_u64(out, rumour->age_s);
    if (rumour->has_about) {
        write_about(&rumour->about, out);
    } else {
        mp_write_nil(out);
    }
    if (!buf_overflown(out)) {
        return true;
    }
    out->len = len_before;
    out->overflown = false;
    return false;
}

enum status packet_read(struct mp_reader *reader, struct packet *out_packet)
{
    struct packet packet = {
        .type = (enum packet_type)mp_read_u64_within(reader, PACKET_TYPE_PING, PACKET_TYPE_NEWS),
    };
    packet.number = (uint32_t)mp_read_u64_within(reader, 0, UINT32_MAX);
    packet.subject_id = mp_read_u64(reader);
    if (reader->failed || (packet.type == PACKET_TYPE_NEWS) != (packet.subject_id == 0)) {
        return STATUS_MALFORMED;
    }
    *out_packet = packet;
    return STATUS_OK;
}

static void read_about(struct mp_reader *reader, struct member_about *out_about)
{
    uint32_t count = mp_read_array(reader);
    read_word(reader, MEMBER_ADDRESS_LEN_MAX, out_about->address);
    read_word(reader, MEMBER_NAME_LEN_MAX, out_about->name);
    read_word(reader, MEMBER_VERSION_LEN_MAX, out_about->version);
    read_word(reader, MEMBER_ZONE_LEN_MAX, out_about->zone);
    out_about->preference = (enum member_preference)mp_read_u64_within(
        reader, MEMBER_PREFERENCE_ANY, MEMBER_PREFERENCE_LEAVE);
    out_about->format_min = (uint16_t)mp_read_u64_within(reader, 0, UINT16_MAX);
    out_about->format_max = (uint16_t)mp_read_u64_within(reader, out_about->format_min, UINT16_MAX);
    out_about->isolated = count > ABOUT_FIELDS && mp_read_u64_within(reader, 0, 1) == 1;
    out_about->listed = count > ABOUT_FIELDS + 1 && mp_read_u64(reader) == 1;
    out_about->voter.since = count > ABOUT_FIELDS + 2 ? mp_read_u64(reader) : 0;
    out_about->voter.lent_at = count > ABOUT_FIELDS + 3 ? mp_read_u64(reader) : 0;
    for (uint32_t more = ABOUT_FIELDS + 4; more < count && !reader->failed; more++) {
        (void)mp_read_u64(reader);
    }
    if (count < ABOUT_FIELDS || out_about->address[0] == '\0') {
        mp_fail(reader);
    }
}

bool packet_read_rumour(struct mp_reader *reader, struct rumour *out_rumour)
{
    if (mp_left(reader) == 0) {
        return false;
    }
    struct rumour rumour = {0};
    mp_read_array_of(reader, RUMOUR_FIELDS);
    rumour.state =
        (enum member_state)mp_read_u64_within(reader, MEMBER_STATE_ALIVE, MEMBER_STATE_DEAD);
    rumour.member_id = mp_read_u64(reader);
    rumour.incarnation = mp_read_u64(reader);
    rumour.by_id = mp_read_u64(reader);
    rumour.age_s = (uint32_t)mp_read_u64_within(reader, 0, UINT32_MAX);
    rumour.has_about = !mp_read_lead(reader, MP_LEAD_NIL);
    if (rumour.has_about) {
        read_about(reader, &rumour.about);
    }
    /* A member never suspects itself, and only the member itself says that it is alive. */
    bool by_itself = rumour.by_id == rumour.member_id;
    if (rumour.member_id == 0 || rumour.by_id == 0 || rumour.incarnation == UINT64_MAX ||
        by_itself != (rumour.state == MEMBER_STATE_ALIVE)) {
        mp_fail(reader);
    }
    if (reader->failed) {
        return false;
    }
    *out_rumour = rumour;
    return true;
}

bool packet_is_valid(struct mp_reader reader)
{
    struct rumour rumour;
    while (packet_read_rumour(&reader, &rumour)) {
    }
    return !reader.failed;
}

static void read_word(struct mp_reader *reader, size_t len_max, char *out_text)
{
    struct slice text = mp_read_bin(reader);
    bool plain = text.len <= len_max;
    for (size_t i = 0; i < text.len && plain; i++) {
        plain = text.base[i] > 0x20 && text.base[i] < 0x7f;
    }
    if (!plain) {
        mp_fail(reader);
        return;
    }
    memcpy(out_text, text.base, text.len);
    out_text[text.len] = '\0';
}

bool member_is_too_old(const struct member_about *about)
{
    return about->version[0] != '\0' && strverscmp(about->version, "0.15.0") < 0;
}
