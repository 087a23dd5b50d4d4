/* See the header. */
#include "node/cluster/formation/charter.h"

#include "fsm/base/bytes.h"
#include "fsm/base/hash.h"
#include "fsm/base/mp_codec.h"

#define VERSION 1u
#define CRC_LEN 4u

/* The places are the numbers on the wire. */
static const enum muster_answer answers[] = {MUSTER_ANSWER_OTHER_LIST, MUSTER_ANSWER_WAITING,
                                             MUSTER_ANSWER_MEMBER, MUSTER_ANSWER_ADMITS};
#define ANSWER_COUNT (sizeof answers / sizeof answers[0])

static void write_charter(const struct charter *charter, struct buf *out);
static void write_seat(const struct charter_seat *seat, struct buf *out);
static struct mp_reader read_head(struct slice bytes, uint32_t field_count);
static void read_charter(struct mp_reader *reader, struct charter *out_charter);
static void read_seat(struct mp_reader *reader, struct charter_seat *out_seat);
static void read_word(struct mp_reader *reader, char *out_text, size_t len_max);

void charter_file_encode(const struct charter *charter, struct buf *out)
{
    CHECK(out->len == 0);
    mp_write_array(out, 2);
    mp_write_u64(out, VERSION);
    write_charter(charter, out);
    buf_append_u32(out, crc32c(0, out->base, out->len));
}

void charter_question_encode(const struct charter_question *question, struct buf *out)
{
    mp_write_array(out, 3);
    mp_write_u64(out, VERSION);
    mp_write_u64(out, question->list);
    mp_write_bin(out, question->request);
}

void charter_report_encode(const struct charter_report *report, struct buf *out)
{
    uint64_t number = 0;
    while (number < ANSWER_COUNT && answers[number] != report->answer) {
        number++;
    }
    CHECK(number < ANSWER_COUNT);
    mp_write_array(out, 5);
    mp_write_u64(out, VERSION);
    mp_write_u64(out, number);
    write_seat(&report->self, out);
    write_charter(&report->charter, out);
    mp_write_bin(out, report->certificate);
}

enum status charter_file_decode(struct slice bytes, struct charter *out_charter)
{
    if (bytes.len < CRC_LEN) {
        return STATUS_MALFORMED;
    }
    struct slice body = slice_from(bytes.base, bytes.len - CRC_LEN);
    struct mp_reader reader = read_head(body, 2);
    struct charter charter = {0};
    read_charter(&reader, &charter);
    if (!mp_done(&reader) || charter.count == 0 ||
        crc32c(0, body.base, body.len) != bytes_load_u32(body.base + body.len)) {
        return STATUS_MALFORMED;
    }
    *out_charter = charter;
    return STATUS_OK;
}

enum status charter_question_decode(struct slice bytes, struct charter_question *out_question)
{
    struct mp_reader reader = read_head(bytes, 3);
    struct charter_question question = {.list = mp_read_u64(&reader)};
    question.request = mp_read_bin(&reader);
    if (!mp_done(&reader)) {
        return STATUS_MALFORMED;
    }
    *out_question = question;
    return STATUS_OK;
}

enum status charter_report_decode(struct slice bytes, struct charter_report *out_report)
{
    struct mp_reader reader = read_head(bytes, 5);
    struct charter_report report = {0};
    report.answer = answers[mp_read_u64_within(&reader, 0, ANSWER_COUNT - 1)];
    read_seat(&reader, &report.self);
    read_charter(&reader, &report.charter);
    report.certificate = mp_read_bin(&reader);
    if (!mp_done(&reader)) {
        return STATUS_MALFORMED;
    }
    *out_report = report;
    return STATUS_OK;
}

struct muster_pledge charter_pledge(const struct charter *charter)
{
    struct muster_pledge pledge = {.count = charter->count};
    memcpy(pledge.cluster_id, charter->identity.id, CLUSTER_ID_LEN);
    for (unsigned i = 0; i < charter->count; i++) {
        pledge.ids[i] = charter->seats[i].id;
    }
    return pledge;
}

static void write_charter(const struct charter *charter, struct buf *out)
{
    CHECK(charter->count <= MUSTER_SEATS_MAX);
    mp_write_array(out, 3);
    mp_write_array(out, 3);
    mp_write_bin(out, slice_from(charter->identity.id, CLUSTER_ID_LEN));
    mp_write_u64(out, charter->identity.generation);
    mp_write_u64(out, charter->identity.generation_random);
    mp_write_array(out, charter->count);
    for (unsigned i = 0; i < charter->count; i++) {
        write_seat(&charter->seats[i], out);
    }
    mp_write_bin(out, charter->credentials);
}

static void write_seat(const struct charter_seat *seat, struct buf *out)
{
    mp_write_array(out, 3);
    mp_write_u64(out, seat->id);
    mp_write_bin(out, slice_text(seat->name));
    mp_write_bin(out, slice_text(seat->address));
}

static struct mp_reader read_head(struct slice bytes, uint32_t field_count)
{
    struct mp_reader reader = mp_reader_of(bytes);
    mp_read_array_of(&reader, field_count);
    (void)mp_read_u64_within(&reader, VERSION, VERSION);
    return reader;
}

static void read_charter(struct mp_reader *reader, struct charter *out_charter)
{
    mp_read_array_of(reader, 3);
    mp_read_array_of(reader, 3);
    struct slice id = mp_read_bin(reader);
    out_charter->identity.generation = mp_read_u64(reader);
    out_charter->identity.generation_random = mp_read_u64(reader);
    uint32_t count = mp_read_array(reader);
    if (id.len != CLUSTER_ID_LEN || count > MUSTER_SEATS_MAX) {
        mp_fail(reader);
        return;
    }
    memcpy(out_charter->identity.id, id.base, CLUSTER_ID_LEN);
    out_charter->count = count;
    for (uint32_t i = 0; i < count; i++) {
        read_seat(reader, &out_charter->seats[i]);
        if (i > 0 && out_charter->seats[i].id <= out_charter->seats[i - 1].id) {
            mp_fail(reader);
        }
    }
    out_charter->credentials = mp_read_bin(reader);
}

static void read_seat(struct mp_reader *reader, struct charter_seat *out_seat)
{
    mp_read_array_of(reader, 3);
    out_seat->id = mp_read_u64_within(reader, 1, UINT64_MAX);
    read_word(reader, out_seat->name, MEMBER_NAME_LEN_MAX);
    read_word(reader, out_seat->address, MEMBER_ADDRESS_LEN_MAX);
}

/* Printable ASCII without blanks: it gets into the file `peers`, and into gossip. */
static void read_word(struct mp_reader *reader, char *out_text, size_t len_max)
{
    struct slice word = mp_read_bin(reader);
    size_t len = 0;
    while (len < word.len && len < len_max && word.base[len] > ' ' && word.base[len] < 0x7f) {
        out_text[len] = (char)word.base[len];
        len++;
    }
    out_text[len] = '\0';
    if (len < word.len) {
        mp_fail(reader);
    }
}
