/* Durations as text, in both directions. */
#include "fsm/base/duration.h"
#include "tests/unit.h"

static uint64_t parsed(const char *text)
{
    uint64_t ms = 0;
    assert_true(duration_parse(text, &ms));
    return ms;
}

UNIT(test_duration__units_fractions_and_sums_are_parsed)
{
    assert_int_equal(parsed("0s"), 0);
    assert_int_equal(parsed("007ms"), 7);
    assert_int_equal(parsed("1.1s"), 1100);
    assert_int_equal(parsed("0.25h"), 900000);
    assert_int_equal(parsed("1440m"), 86400000);
    assert_int_equal(parsed("1m30s"), 90000);
    assert_int_equal(parsed("1d1h1m1s1ms"), 90061001);
    assert_int_equal(parsed("18446744073709551615ms"), UINT64_MAX);
}

UNIT(test_duration__malformed_text_is_refused)
{
    static const char *const texts[] = {
        "",    "30",   "s",    "-1s",   "+1s",  "1 s",   "1s ",     "1S",     "1.s",
        ".5s", "1,5s", "1m30", "30s1m", "1s1s", "0.5ms", "1.0001s", "1.2.3s", "1e3s",
    };
    uint64_t ms = 7;
    for (size_t i = 0; i < sizeof texts / sizeof texts[0]; i++) {
        assert_false(duration_parse(texts[i], &ms));
    }
    assert_false(duration_parse("18446744073709551616ms", &ms));
    assert_false(duration_parse("18446744073709552s", &ms));
    assert_false(duration_parse("1s18446744073709551615ms", &ms));
    assert_int_equal(ms, 7);
}

UNIT(test_duration__exact_text_reads_back)
{
    assert_string_equal(duration_exact(0).text, "0s");
    assert_string_equal(duration_exact(999).text, "999ms");
    assert_string_equal(duration_exact(1050).text, "1.05s");
    assert_string_equal(duration_exact(90000).text, "1m30s");
    assert_string_equal(duration_exact(86400000).text, "24h");
    assert_string_equal(duration_exact(2592000000).text, "30d");
    for (uint64_t ms = 0; ms < 130000; ms++) {
        assert_int_equal(parsed(duration_exact(ms).text), ms);
        assert_int_equal(parsed(duration_exact(UINT64_MAX - ms).text), UINT64_MAX - ms);
    }
}

UNIT(test_duration__rough_text_is_rounded_down)
{
    assert_string_equal(duration_rough(850).text, "850ms");
    assert_string_equal(duration_rough(9999).text, "9.9s");
    assert_string_equal(duration_rough(29999).text, "29s");
    assert_string_equal(duration_rough(3599999).text, "59m59s");
    assert_string_equal(duration_rough(3719999).text, "1h1m");
    assert_string_equal(duration_rough(2591999999).text, "29d23h");
}
