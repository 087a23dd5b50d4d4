/* The MessagePack codec of the bootstrap messages and the bootstrap record. */
#include "node/cluster/formation/bootstrap_record.h"

#include "fsm/base/bytes.h"
#include "fsm/base/hash.h"
#include "fsm/base/mp_codec.h"

#define VERSION 1u
#define CRC_LEN 4u

/* The answers that a node can send to a peer that asks for its bootstrap state. An answer's index
 * in this array is its number on the wire. */
static const enum bootstrap_answer answers[] = {BOOTSTRAP_ANSWER_OTHER_LIST,
                                                BOOTSTRAP_ANSWER_WAITING, BOOTSTRAP_ANSWER_MEMBER,
                                                BOOTSTRAP_ANSWER_ADMITS};
#define ANSWER_COUNT (sizeof answers / sizeof answers[0])

static void write_record(const struct bootstrap_record *record, struct buf *out);
static void write_member(const struct bootstrap_member *member, struct buf *out);
static struct mp_reader read_head(struct slice bytes, uint32_t field_count);
static void read_record(struct mp_reader *reader, struct bootstrap_record *out_record);
static void read_member(struct mp_reader *reader, struct bootstrap_member *out_member);
static void read_word(struct mp_reader *reader, char *out_text, size_t len_max);

void bootstrap_record_file_encode(const struct bootstrap_record *record, struct buf *out)
{
    CHECK(out->len == 0);
    mp_write_array(out, 2);
    mp_write_u64(out, VERSION);
    write_record(record, out);
    buf_append_u32(out, crc32c(0, out->base, out->len));
}

void bootstrap_record_question_encode(const struct bootstrap_record_question *question,
                                      struct buf *out)
{
    mp_write_array(out, 3);
    mp_write_u64(out, VERSION);
    mp_write_u64(out, question->list);
    mp_write_bin(out, question->request);
}

void bootstrap_record_report_encode(const struct bootstrap_record_report *report, struct buf *out)
{
    uint64_t number = 0;
    while (number < ANSWER_COUNT && answers[number] != report->answer) {
        number++;
    }
    CHECK(number < ANSWER_COUNT);
    mp_write_array(out, 5);
    mp_write_u64(out, VERSION);
    mp_write_u64(out, number);
    write_member(&report->self, out);
    write_record(&report->record, out);
    mp_write_bin(out, report->certificate);
}

enum status bootstrap_record_file_decode(struct slice bytes, struct bootstrap_record *out_record)
{
    if (bytes.len < CRC_LEN) {
        return STATUS_MALFORMED;
    }
    struct slice body = slice_from(bytes.base, bytes.len - CRC_LEN);
    struct mp_reader reader = read_head(body, 2);
    struct bootstrap_record record = {0};
    read_record(&reader, &record);
    if (!mp_done(&reader) || record.count == 0 ||
        crc32c(0, body.base, body.len) != bytes_load_u32(body.base + body.len)) {
        return STATUS_MALFORMED;
    }
    *out_record = record;
    return STATUS_OK;
}

enum status bootstrap_record_question_decode(struct slice bytes,
                                             struct bootstrap_record_question *out_question)
{
    struct mp_reader reader = read_head(bytes, 3);
    struct bootstrap_record_question question = {.list = mp_read_u64(&reader)};
    question.request = mp_read_bin(&reader);
    if (!mp_done(&reader)) {
        return STATUS_MALFORMED;
    }
    *out_question = question;
    return STATUS_OK;
}

enum status bootstrap_record_report_decode(struct slice bytes,
                                           struct bootstrap_record_report *out_report)
{
    struct mp_reader reader = read_head(bytes, 5);
    struct bootstrap_record_report report = {0};
    report.answer = answers[mp_read_u64_within(&reader, 0, ANSWER_COUNT - 1)];
    read_member(&reader, &report.self);
    read_record(&reader, &report.record);
    report.certificate = mp_read_bin(&reader);
    if (!mp_done(&reader)) {
        return STATUS_MALFORMED;
    }
    *out_report = report;
    return STATUS_OK;
}

struct bootstrap_acceptance bootstrap_record_acceptance(const struct bootstrap_record *record)
{
    struct bootstrap_acceptance acceptance = {.count = record->count};
    memcpy(acceptance.cluster_id, record->identity.id, CLUSTER_ID_LEN);
    for (unsigned i = 0; i < record->count; i++) {
        acceptance.ids[i] = record->members[i].id;
    }
    return acceptance;
}

static void write_record(const struct bootstrap_record *record, struct buf *out)
{
    CHECK(record->count <= BOOTSTRAP_MEMBERS_MAX);
    mp_write_array(out, 3);
    mp_write_array(out, 3);
    mp_write_bin(out, slice_from(record->identity.id, CLUSTER_ID_LEN));
    mp_write_u64(out, record->identity.generation);
    mp_write_u64(out, record->identity.generation_random);
    mp_write_array(out, record->count);
    for (unsigned i = 0; i < record->count; i++) {
        write_member(&record->members[i], out);
    }
    mp_write_bin(out, record->credentials);
}

static void write_member(const struct bootstrap_member *member, struct buf *out)
{
    mp_write_array(out, 3);
    mp_write_u64(out, member->id);
    mp_write_bin(out, slice_text(member->name));
    mp_write_bin(out, slice_text(member->address));
}

static struct mp_reader read_head(struct slice bytes, uint32_t field_count)
{
    struct mp_reader reader = mp_reader_of(bytes);
    mp_read_array_of(&reader, field_count);
    (void)mp_read_u64_within(&reader, VERSION, VERSION);
    return reader;
}

static void read_record(struct mp_reader *reader, struct bootstrap_record *out_record)
{
    mp_read_array_of(reader, 3);
    mp_read_array_of(reader, 3);
    struct slice id = mp_read_bin(reader);
    out_record->identity.generation = mp_read_u64(reader);
    out_record->identity.generation_random = mp_read_u64(reader);
    uint32_t count = mp_read_array(reader);
    if (id.len != CLUSTER_ID_LEN || count > BOOTSTRAP_MEMBERS_MAX) {
        mp_fail(reader);
        return;
    }
    memcpy(out_record->identity.id, id.base, CLUSTER_ID_LEN);
    out_record->count = count;
    for (uint32_t i = 0; i < count; i++) {
        read_member(reader, &out_record->members[i]);
        if (i > 0 && out_record->members[i].id <= out_record->members[i - 1].id) {
            mp_fail(reader);
        }
    }
    out_record->credentials = mp_read_bin(reader);
}

static void read_member(struct mp_reader *reader, struct bootstrap_member *out_member)
{
    mp_read_array_of(reader, 3);
    out_member->id = mp_read_u64_within(reader, 1, UINT64_MAX);
    read_word(reader, out_member->name, MEMBER_NAME_LEN_MAX);
    read_word(reader, out_member->address, MEMBER_ADDRESS_LEN_MAX);
}

/* Reads a string and fails the reader unless it is printable ASCII without spaces, since the string
 * ends up in the file `peers` and in gossip. */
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
