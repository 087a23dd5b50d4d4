/* The file and the messages of --bootstrap-expect, whole and damaged. */
#include "node/cluster/formation/bootstrap_record.h"
#include "tests/unit.h"

static struct bootstrap_record some_charter(void)
{
    return (struct bootstrap_record){
        .identity = {.id = {1, 2, 3}, .generation = 1, .generation_random = UINT64_MAX},
        .members = {{10, "a", "10.0.0.1:7420"}, {20, "", "[::1]:7420"}, {UINT64_MAX, "c", ""}},
        .count = 3,
        .credentials = slice_text("credentials"),
    };
}

UNIT(test_charter__a_file_with_any_bit_flipped_or_cut_is_refused)
{
    struct bootstrap_record charter = some_charter();
    struct bootstrap_record again;
    struct buf file;
    buf_init(&file, BOOTSTRAP_RECORD_LEN_MAX);
    bootstrap_record_file_encode(&charter, &file);
    for (size_t bit = 0; bit < 8 * file.len; bit++) {
        file.base[bit / 8] ^= (uint8_t)(1u << bit % 8);
        assert_int_equal(bootstrap_record_file_decode(buf_slice(&file), &again), STATUS_MALFORMED);
        file.base[bit / 8] ^= (uint8_t)(1u << bit % 8);
        assert_int_equal(bootstrap_record_file_decode(slice_from(file.base, bit / 8), &again),
                         STATUS_MALFORMED);
    }
    assert_int_equal(bootstrap_record_file_decode(buf_slice(&file), &again), STATUS_OK);
    assert_memory_equal(&again.identity, &charter.identity, sizeof again.identity);
    assert_int_equal(again.count, 3);
    for (unsigned i = 0; i < again.count; i++) {
        assert_int_equal(again.members[i].id, charter.members[i].id);
        assert_string_equal(again.members[i].name, charter.members[i].name);
        assert_string_equal(again.members[i].address, charter.members[i].address);
    }
    assert_true(slice_equal(again.credentials, charter.credentials));
    buf_deinit(&file);
}

static enum status send_report(const struct bootstrap_record *charter)
{
    struct bootstrap_record_report report = {
        .answer = BOOTSTRAP_ANSWER_WAITING, .self = {.id = 20}, .record = *charter};
    struct buf bytes;
    buf_init(&bytes, BOOTSTRAP_RECORD_LEN_MAX);
    bootstrap_record_report_encode(&report, &bytes);
    enum status st = bootstrap_record_report_decode(buf_slice(&bytes), &report);
    buf_deinit(&bytes);
    return st;
}

UNIT(test_charter__founders_must_rise_and_have_plain_names)
{
    struct bootstrap_record charter = some_charter();
    assert_int_equal(send_report(&charter), STATUS_OK);
    charter.members[1].id = 10;
    assert_int_equal(send_report(&charter), STATUS_MALFORMED);
    charter = some_charter();
    charter.members[0].id = 0;
    assert_int_equal(send_report(&charter), STATUS_MALFORMED);
    charter = some_charter();
    charter.members[0].name[0] = '\n';
    assert_int_equal(send_report(&charter), STATUS_MALFORMED);
}
