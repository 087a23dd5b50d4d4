/* Lines of the log as JSON: their shape, escapes, and what is left of one that is too long. */
#include "node/log/log.h"
#include "tests/unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define HEAD                                                                                       \
    "{\"time\":\"1970-01-01T00:00:01.500Z\",\"boot_ms\":7,\"level\":\"warn\",\"event\":\"x\""

/* The line after its head. */
static const char *json_of(const struct log_field *fields, unsigned count, uint64_t suppressed)
{
    static char text[LOG_LINE_LEN_MAX + 1];
    struct buf out;
    buf_init(&out, LOG_LINE_LEN_MAX);
    log_format_json(&(struct log_line){1500, 7, LOG_LEVEL_WARN, "x", fields, count, suppressed},
                    &out);
    assert_false(buf_overflown(&out));
    memcpy(text, out.base, out.len);
    text[out.len] = '\0';
    buf_deinit(&out);
    assert_memory_equal(text, HEAD, strlen(HEAD));
    return text + strlen(HEAD);
}

UNIT(test_log_json__numbers_are_numbers_and_ids_are_strings)
{
    const struct log_field fields[] = {log_u64("n", 5), log_i64("i", -5), log_id("id", 16),
                                       log_text("t", "5")};
    assert_string_equal(
        json_of(fields, 4, 3),
        ",\"suppressed\":3,\"n\":5,\"i\":-5,\"id\":\"0000000000000010\",\"t\":\"5\"}\n");
    assert_string_equal(json_of(nullptr, 0, 0), "}\n");
}

UNIT(test_log_json__any_bytes_become_printable_ascii)
{
    struct log_field field = log_text("v", "\"\\\n\x7f\xc3\xa4\xf0\x9f\x98\x80\xff");
    assert_string_equal(json_of(&field, 1, 0),
                        ",\"v\":\"\\\"\\\\\\u000a\\u007f\\u00e4\\ud83d\\ude00\\ufffd\"}\n");
}

UNIT(test_log_json__a_line_that_is_cut_is_still_an_object)
{
    uint8_t value[LOG_VALUE_LEN_MAX + 1] = {0};
    const struct log_field fields[] = {log_bytes("a", slice_from(value, sizeof value)),
                                       log_bytes("b", slice_from(value, sizeof value))};
    const char *text = json_of(fields, 2, 0);
    assert_null(strstr(text, "\"b\""));
    assert_non_null(strstr(text, "\\u0000...\",\"truncated\":true}\n"));
}
