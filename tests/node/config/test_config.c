/* Configuration and command line: every kind of value at both sides of its edges, everything that
 * is refused and the line that says so (T7, I11), and that what is printed can be read again. */
#include "node/config/config.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fsm/base/units.h"
#include "node/config/help.h"
#include "node/config/options.h"
#include "node/os/endpoint.h"
#include "tests/unit.h"

#define SAMPLE TENURE_SOURCE_DIR "/docs/tenured.conf"

static struct config_error error;

static enum status parse(const char *text, struct config *out_config)
{
    node_config_init(out_config);
    error.text[0] = '\0';
    enum status st = node_config_text(out_config, "t.conf", slice_text(text), &error);
    return st == STATUS_OK ? node_config_validate(out_config, &error) : st;
}

static void accepts(const char *text)
{
    struct config config;
    if (parse(text, &config) != STATUS_OK) {
        fail_msg("refused: %s: %s", text, error.text);
    }
}

/* Refused, with exactly that line. */
static void refuses(const char *text, const char *line)
{
    struct config config;
    if (parse(text, &config) != STATUS_INVALID) {
        fail_msg("accepted: %s", text);
    }
    assert_string_equal(error.text, line);
}

/* Refused, whatever the parser of the file says; the line number is there. */
static void refuses_at(const char *text, const char *where)
{
    struct config config;
    if (parse(text, &config) != STATUS_INVALID) {
        fail_msg("accepted: %s", text);
    }
    if (strncmp(error.text, where, strlen(where)) != 0 || strchr(error.text, '\n') != nullptr) {
        fail_msg("%s: says %s", text, error.text);
    }
}

UNIT(test_config__an_empty_file_gives_the_defaults)
{
    struct config defaults;
    struct config config;
    node_config_init(&defaults);
    assert_string_equal(defaults.listen, "");
    assert_int_equal(node_config_validate(&defaults, &error), STATUS_OK);
    assert_int_equal(parse("", &config), STATUS_OK);
    assert_memory_equal(&config, &defaults, sizeof config);
    assert_int_equal(parse("# nothing\n", &config), STATUS_OK);
    assert_memory_equal(&config, &defaults, sizeof config);
    assert_string_equal(defaults.data, "/var/lib/tenure");
    assert_string_equal(defaults.socket, "/run/tenure/api.sock");
    assert_int_equal(defaults.socket_mode, 0600);
    assert_int_equal(defaults.voters, 3);
    assert_int_equal(defaults.tick_ms, 50);
    assert_int_equal(defaults.election_ms, 500);
}

UNIT(test_config__takes_over_every_option)
{
    struct config config;
    assert_int_equal(parse("data = \"/d\"; socket = \"/s\"; socket_mode = \"0660\";\n"
                           "socket_group = \"users\"; listen = \"[::1]:1\";\n"
                           "advertise = \"127.0.0.1:2\"; join = (\"127.0.0.1:3\", \"[::1]:4\");\n"
                           "name = \"gw-1\"; zone = \"rack.7\"; no_vote = true;\n"
                           "voters = 5; insecure_network = true;\n"
                           "log_level = \"debug\"; tick = \"20ms\"; election = \"2s\";\n"
                           "snapshot_entries = 7; snapshot_bytes = \"3KiB\"; reserve = \"2GiB\";\n"
                           "connections_max = 100;\n",
                           &config),
                     STATUS_OK);
    assert_string_equal(config.data, "/d");
    assert_string_equal(config.socket, "/s");
    assert_int_equal(config.socket_mode, 0660);
    assert_string_equal(config.socket_group, "users");
    assert_string_equal(config.listen, "[::1]:1");
    assert_string_equal(config.advertise, "127.0.0.1:2");
    assert_int_equal(config.join_count, 2);
    assert_string_equal(config.join[0], "127.0.0.1:3");
    assert_string_equal(config.join[1], "[::1]:4");
    assert_string_equal(config.name, "gw-1");
    assert_string_equal(config.zone, "rack.7");
    assert_true(config.no_vote);
    assert_int_equal(config.voters, 5);
    assert_true(config.insecure_network);
    assert_int_equal(config.log_level, 3);
    assert_int_equal(config.tick_ms, 20);
    assert_int_equal(config.election_ms, 2000);
    assert_int_equal(config.snapshot_entries, 7);
    assert_int_equal(config.snapshot_bytes, 3 * 1024);
    assert_int_equal(config.reserve_bytes, 2ull * 1024 * 1024 * 1024);
    assert_int_equal(config.connections_max, 100);
}

UNIT(test_config__a_zone_is_a_short_name)
{
    accepts("zone = \"\"");
    accepts("zone = \"abcdefghijklmnopqrstuvwxyz012345\"");
    refuses("zone = \"abcdefghijklmnopqrstuvwxyz0123456\"",
            "t.conf:1: zone: \"abcdefghijklmnopqrstuvwxyz0123456\": "
            "must be at most 32 of [A-Za-z0-9._-]");
    refuses("zone = \"rack 7\"",
            "t.conf:1: zone: \"rack 7\": must be at most 32 of [A-Za-z0-9._-]");
}

#define TICK_RULE "must be a duration like 50ms or 1s in 10ms..1s"
#define COUNT_RULE "must be an integer in 0..16384"

UNIT(test_config__durations_at_both_sides_of_their_edges)
{
    struct config config;
    assert_int_equal(parse("tick = \"0.25s\"; election = \"1s500ms\"", &config), STATUS_OK);
    assert_int_equal(config.tick_ms, 250);
    assert_int_equal(config.election_ms, 1500);
    refuses("tick = \"1s\"; election = \"1.5s\"",
            "election: 1.5s: must be at least four ticks (4 x 1s)");
    accepts("tick = \"10ms\"");
    accepts("tick = \"1s\"; election = \"4s\"");
    refuses("tick = \"9ms\"", "t.conf:1: tick: \"9ms\": " TICK_RULE);
    refuses("tick = \"1001ms\"", "t.conf:1: tick: \"1001ms\": " TICK_RULE);
    refuses("\n\ntick = \"5m\"", "t.conf:3: tick: \"5m\": " TICK_RULE);
    static const char *const wrong[] = {
        "5 sec", "50", "50 ms", "50MS", "50Ms", "50msec", "ms", "", "-50ms", "+50ms", "50.5ms",
        "0x32ms", "5e1ms", ".5s", "50ms1s", "50ms ", " 50ms", "1s50ms",
        "99999999999999999999ms", "999999999999999999h", "inf", "nan", "50us",
    };
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        char text[128];
        char line[256];
        (void)snprintf(text, sizeof text, "tick = \"%s\"", wrong[i]);
        (void)snprintf(line, sizeof line, "t.conf:1: tick: \"%s\": %s", wrong[i], TICK_RULE);
        refuses(text, line);
    }
}

UNIT(test_config__t7_absurd_numbers_are_refused_with_field_value_and_range)
{
    refuses("tick = 1e300", "t.conf:1: tick: a floating-point number: " TICK_RULE);
    refuses("tick = -0.0", "t.conf:1: tick: a floating-point number: " TICK_RULE);
    refuses("tick = 50", "t.conf:1: tick: 50: " TICK_RULE);
    refuses("tick = true", "t.conf:1: tick: true: " TICK_RULE);
    refuses("tick = \"30\"", "t.conf:1: tick: \"30\": " TICK_RULE);
    refuses("connections_max = 1e300",
            "t.conf:1: connections_max: a floating-point number: " COUNT_RULE);
    refuses("connections_max = 3.0",
            "t.conf:1: connections_max: a floating-point number: " COUNT_RULE);
    refuses("connections_max = \"30\"", "t.conf:1: connections_max: \"30\": " COUNT_RULE);
    refuses("connections_max = true", "t.conf:1: connections_max: true: " COUNT_RULE);
    refuses("connections_max = -1", "t.conf:1: connections_max: -1: " COUNT_RULE);
    refuses("connections_max = 16385", "t.conf:1: connections_max: 16385: " COUNT_RULE);
    refuses("connections_max = 4294967296",
            "t.conf:1: connections_max: 4294967296: " COUNT_RULE);
    refuses("connections_max = 9223372036854775808",
            "t.conf:1: connections_max: 9223372036854775808: " COUNT_RULE);
    refuses("connections_max = 18446744073709551617",
            "t.conf:1: connections_max: 18446744073709551617: " COUNT_RULE);
    refuses("connections_max = 0x100000005",
            "t.conf:1: connections_max: 0x100000005: " COUNT_RULE);
    refuses("connections_max =\n 4294967301", "t.conf:2: connections_max: 4294967301: " COUNT_RULE);
    refuses("unknown = 4294967301", "t.conf:1: a number of more than 9 digits");
    refuses("connections_max = 999999999",
            "t.conf:1: connections_max: 999999999: " COUNT_RULE);
    refuses("connections_max = 999999999999999999",
            "t.conf:1: connections_max: 999999999999999999: " COUNT_RULE);
    refuses_at("connections_max = inf", "t.conf:1: ");
    refuses_at("connections_max = nan", "t.conf:1: ");
    accepts("connections_max = 16384");
    accepts("connections_max = 16384L");
    accepts("connections_max = 0x4000");
    refuses("connections_max = 0x4001", "t.conf:1: connections_max: 16385: " COUNT_RULE);
    refuses("voters = 2", "t.conf:1: voters: 2: must be 1, 3 or 5");
    refuses("voters = 4", "t.conf:1: voters: 4: must be 1, 3 or 5");
    refuses("voters = 0", "t.conf:1: voters: 0: must be 1, 3 or 5");
    refuses("voters = 7", "t.conf:1: voters: 7: must be 1, 3 or 5");
    accepts("voters = 1");
}

UNIT(test_config__sizes_as_people_type_them)
{
    static const struct {
        const char *text;
        uint64_t bytes;
    } sizes[] = {
        {"256MiB", 256 * MIB}, {"256Mi", 256 * MIB}, {"256mib", 256 * MIB}, {"256 MiB", 256 * MIB},
        {"256m", 256 * MIB}, {"256M", 256 * MIB}, {"256MB", 256 * MIB}, {"256 M", 256 * MIB},
        {" 256Mi", 256 * MIB}, {"256Mi\r\n", 256 * MIB}, {"268435456", 256 * MIB},
        {"268435456b", 256 * MIB}, {"1Gi", 1024 * MIB}, {"1g", 1024 * MIB}, {"1G", 1024 * MIB},
        {"1gb", 1024 * MIB}, {"1.5GiB", 1536 * MIB}, {"0.5Gi", 512 * MIB}, {"1.1G", 1181116007},
        {"0.250000000000000000000000G", 256 * MIB}, {"512Ki", 512 * KIB}, {"1Ti", MIB * MIB},
        {"8589934592", 8192 * MIB}, {"1048576", MIB}, {"1B", 1}, {"0", 0}, {"0.0G", 0},
    };
    for (size_t i = 0; i < sizeof sizes / sizeof sizes[0]; i++) {
        struct config config = {.memory_bytes = UINT64_MAX};
        if (node_config_option(&config, "memory", sizes[i].text, &error) != STATUS_OK) {
            fail_msg("%s", error.text);
        }
        assert_int_equal(config.memory_bytes, sizes[i].bytes);
    }
    struct config config;
    const char *file = "memory = 268435456; reserve = \"1.5g\"; snapshot_bytes = \"512Ki\"";
    assert_int_equal(parse(file, &config), STATUS_OK);
    assert_int_equal(config.memory_bytes, 256 * MIB);
    assert_int_equal(config.reserve_bytes, 1536 * MIB);
    assert_int_equal(config.snapshot_bytes, 512 * KIB);
}

UNIT(test_config__a_size_that_is_unclear_or_too_large_is_refused)
{
    static const char *const sizes[] = {
        "", " ", "M", "-1G", "+1G", "1,5GiB", "1,024M", "1 024M", "129e6", "0x100M", "1.5B", "0.5",
        "268435456.5", "1.G", ".5G", "1.2.3G", "256iB", "256MM", "256Mi B", "256Mbit", "1G1M",
        "50%", "1P", "1.001T", "16777216T", "16777215.99999999999999T", "18446744073709551616",
    };
    for (size_t i = 0; i < sizeof sizes / sizeof sizes[0]; i++) {
        struct config config = {.memory_bytes = 7};
        assert_int_equal(node_config_option(&config, "memory", sizes[i], &error), STATUS_INVALID);
        assert_non_null(strstr(error.text, ": must be a size like 256MiB or 2GiB in "));
        assert_int_equal(config.memory_bytes, 7);
    }
    refuses_at("memory = -268435456", "t.conf:1: memory: -268435456: must be a size like ");
    refuses_at("memory = 129e6", "t.conf:1: memory: a floating-point number: must be a size ");
    refuses("memory = 256", "t.conf:1: memory: 256: needs a unit, as in 256MiB or 2GiB");
    refuses("snapshot_bytes = \"1048575\"",
            "t.conf:1: snapshot_bytes: \"1048575\": needs a unit, as in 256MiB or 2GiB");
    refuses_at("memory = 2097152", "memory: must be at least 16MiB");
    assert_non_null(strstr(error.text, "a number without a unit counts bytes"));
    refuses("memory = 8589934592",
            "t.conf:1: memory: 8589934592: needs quotes, since it has more than 9 digits");
    refuses("memory = 1.5G\n",
            "t.conf:1: a value with letters needs quotes, as in \"256MiB\" or \"2s\"");
}

UNIT(test_config__sizes_modes_words_names_and_switches)
{
    accepts("reserve = \"1MiB\"");
    accepts("reserve = \"1024KiB\"");
    accepts("snapshot_bytes = \"0B\"");
    refuses("reserve = \"1023KiB\"", "t.conf:1: reserve: \"1023KiB\": must be a size like 512KiB, "
                                     "64MiB or 1GiB in 1MiB..16GiB");
    refuses_at("reserve = \"64\"", "t.conf:1: reserve: ");
    refuses_at("reserve = \"17179869185GiB\"", "t.conf:1: reserve: ");
    accepts("socket_mode = \"777\"");
    accepts("socket_mode = \"0000\"");
    refuses_at("socket_mode = \"0778\"", "t.conf:1: socket_mode: ");
    refuses_at("socket_mode = \"1777\"", "t.conf:1: socket_mode: ");
    refuses_at("socket_mode = \"77\"", "t.conf:1: socket_mode: ");
    refuses_at("socket_mode = \"00600\"", "t.conf:1: socket_mode: ");
    refuses_at("socket_mode = 0600", "t.conf:1: socket_mode: ");
    refuses_at("log_level = \"loud\"", "t.conf:1: log_level: ");
    refuses_at("log_level = 2", "t.conf:1: log_level: ");
    refuses("insecure_network = 1",
            "t.conf:1: insecure_network: 1: must be true or false");
    refuses_at("insecure_network = \"true\"", "t.conf:1: insecure_network: ");
    refuses_at("name = \"a b\"", "t.conf:1: name: ");
    refuses_at("data = \"\"", "t.conf:1: data: ");
}

UNIT(test_config__texts_at_both_sides_of_their_lengths)
{
    struct config config;
    char text[1200];
    char path[1100];
    memset(path, 'p', sizeof path);
    (void)snprintf(text, sizeof text, "socket = \"%.107s\"", path);
    assert_int_equal(parse(text, &config), STATUS_OK);
    assert_int_equal(strlen(config.socket), 107);
    (void)snprintf(text, sizeof text, "socket = \"%.108s\"", path);
    refuses_at(text, "t.conf:1: socket: \"pppp");
    (void)snprintf(text, sizeof text, "data = \"%.888s\"", path);
    accepts(text);
    (void)snprintf(text, sizeof text, "data = \"%.889s\"", path);
    refuses_at(text, "t.conf:1: data: \"pppp");
    (void)snprintf(text, sizeof text, "name = \"%.64s\"", path);
    accepts(text);
    (void)snprintf(text, sizeof text, "name = \"%.65s\"", path);
    refuses_at(text, "t.conf:1: name: ");
}

UNIT(test_config__join_is_a_text_or_a_list)
{
    struct config config;
    assert_int_equal(parse("join = \"127.0.0.1:1,[::1]:2\"", &config), STATUS_OK);
    assert_int_equal(config.join_count, 2);
    assert_string_equal(config.join[1], "[::1]:2");
    assert_int_equal(parse("join = [\"127.0.0.1:1\"]", &config), STATUS_OK);
    assert_int_equal(config.join_count, 1);
    refuses_at("join = \"\"", "t.conf:1: join: ");
    refuses_at("join = []", "t.conf:1: join: ");
    refuses_at("join = \"127.0.0.1:1,\"", "t.conf:1: join: ");
    refuses_at("join = \",127.0.0.1:1\"", "t.conf:1: join: ");
    refuses_at("join = \"example.org\"", "t.conf:1: join: ");
    refuses_at("join = [1]", "t.conf:1: join: ");
    refuses_at("join = (\"\")", "t.conf:1: join: ");
    refuses_at("join = [\"127.0.0.1:1,127.0.0.1:2\"]", "t.conf:1: join: ");

    char text[512] = "join = \"";
    for (unsigned i = 1; i <= 17; i++) {
        size_t len = strlen(text);
        (void)snprintf(text + len, sizeof text - len, "%s127.0.0.1:%u", i > 1 ? "," : "", i);
        if (i == 16) {
            char whole[600];
            (void)snprintf(whole, sizeof whole, "%s\"", text);
            accepts(whole);
        }
    }
    (void)snprintf(text + strlen(text), sizeof text - strlen(text), "\"");
    refuses_at(text, "t.conf:1: join: ");
}

UNIT(test_config__i11_what_is_no_option_is_refused_with_its_line)
{
    refuses("\nsockett = \"/s\"", "t.conf:2: sockett: unknown option; did you mean socket?");
    refuses("socket-mode = \"0600\"",
            "t.conf:1: socket-mode: unknown option; did you mean socket_mode?");
    refuses("Socket = \"/s\"", "t.conf:1: Socket: unknown option; did you mean socket?");
    refuses("node = { data = \"/d\" }",
            "t.conf:1: node: unknown option; `tenured --help` lists them");
    refuses_at("data = { a = 1 }", "t.conf:1: data: a group: ");
    refuses("tick = \"20ms\"\n\ntick = \"30ms\"", "t.conf:3: duplicate setting name");
    refuses_at("tick = ", "t.conf:1: ");
    refuses_at("tick", "t.conf:1: ");
    refuses_at("= 3", "t.conf:1: ");
    refuses("\"tick\" = 3", "t.conf:1: unexpected string; write name = value");
    refuses("tick \"50ms\"", "t.conf:1: unexpected string; write name = value");
    refuses("tick = 3 \"50ms\"", "t.conf:1: unexpected string; write name = value");
    accepts("tick = # a\n \"50\" /* b */ \"ms\"");
    accepts("tick : \"50ms\"");
    refuses("tick = \"50ms", "t.conf:1: unterminated string or comment");
    refuses("tick = \"50ms\\\"", "t.conf:1: unterminated string or comment");
    refuses("\n/* tick = \"50ms\"", "t.conf:2: unterminated string or comment");
    refuses("@include \"/etc/passwd\"", "t.conf:1: @include is not supported");
    refuses("# a\n@include \"x\"", "t.conf:2: @include is not supported");
    accepts("# @include \"x\"\n/* @include */ // @\n");
    refuses("join = ((( \"a\" )))", "t.conf:1: nested brackets are not allowed");
    refuses("data = \"/d\\x00e\"",
            "t.conf:1: \\x escapes are not allowed in strings");
    accepts("data = \"/d\\\\x00e\"");
}

UNIT(test_config__i11_odd_texts)
{
    struct config config;
    assert_int_equal(parse("tick = \"20ms\"\r\nelection = \"900ms\"\r\n", &config), STATUS_OK);
    assert_int_equal(config.election_ms, 900);
    assert_int_equal(parse("\xef\xbb\xbftick = \"20ms\"", &config), STATUS_OK);
    refuses("tick = \"20ms\"\n\x1b[2J", "t.conf:2: a control character");
    refuses("# \x07", "t.conf:1: a control character");
    node_config_init(&config);
    assert_int_equal(node_config_text(&config, "t.conf", slice_from("tick\0", 5), &error),
                     STATUS_INVALID);
    assert_string_equal(error.text, "t.conf:1: a control character");

    char *large = calloc(1, CONFIG_TEXT_LEN_MAX + 1);
    assert_non_null(large);
    memset(large, ' ', CONFIG_TEXT_LEN_MAX + 1);
    assert_int_equal(node_config_text(&config, "t.conf",
                                      slice_from(large, CONFIG_TEXT_LEN_MAX), &error),
                     STATUS_OK);
    assert_int_equal(node_config_text(&config, "t.conf",
                                      slice_from(large, CONFIG_TEXT_LEN_MAX + 1), &error),
                     STATUS_INVALID);
    assert_string_equal(error.text, "t.conf: too long for a configuration file");
    memset(large, '(', CONFIG_TEXT_LEN_MAX);
    assert_int_equal(node_config_text(&config, "t.conf",
                                      slice_from(large, CONFIG_TEXT_LEN_MAX), &error),
                     STATUS_INVALID);
    free(large);
}

UNIT(test_config__a_refusal_is_one_printable_line)
{
    struct config config;
    node_config_init(&config);
    refuses_at("name = \"\xc2\x9b\"", "t.conf:1: name: \"\\xc2\\x9b\": ");
    assert_int_equal(node_config_option(&config, "name", "\x1b[2J\n", &error), STATUS_INVALID);
    assert_non_null(strstr(error.text, "--name: \\x1b[2J\\x0a: "));
    assert_int_equal(node_config_text(&config, "\x1b]0;x\n", slice_text("a"), &error),
                     STATUS_INVALID);
    for (const char *at = error.text; *at != '\0'; at++) {
        assert_true(*at >= 0x20 && *at < 0x7f);
    }
}

/* What a name stands for is nobody's business before it is looked up. */
UNIT(test_config__m13_others_may_be_known_by_name)
{
    struct config config;
    assert_int_equal(parse("join = \"tenure_2:1,127.0.0.1:3\"; advertise = \"tenure-1:2\";"
                           "listen = \"0.0.0.0:2\"",
                           &config),
                     STATUS_OK);
    assert_string_equal(config.advertise, "tenure-1:2");
    assert_int_equal(config.join_count, 2);
    assert_string_equal(config.join[0], "tenure_2:1");
    accepts("join = \"a:1\"; advertise = \"b:1\"; tls = false");
    refuses("advertise = \"tenure-1\"", "t.conf:1: advertise: \"tenure-1\": " ENDPOINT_RULE);
    refuses("advertise = \"tenure 1:2\"", "t.conf:1: advertise: \"tenure 1:2\": " ENDPOINT_RULE);
    refuses_at("join = \"127.0.0.256:1\"", "t.conf:1: join: \"127.0.0.256:1\": must be a join");
    refuses("join = \"a:0\"", "join: a:0: needs a port in 1..65535");
    refuses("advertise = \"a:0\"", "advertise: a:0: needs a port in 1..65535");
    refuses_at("listen = \"tenure-1:2\"", "t.conf:1: listen: \"tenure-1:2\": must be IPv4");
    refuses("listen = \"127.0.0.1:0\"; advertise = \"a:1\"",
            "listen: 127.0.0.1:0: needs a port in 1..65535 where a name is advertised");
}

UNIT(test_config__the_whole_must_fit_together)
{
    accepts("tick = \"100ms\"; election = \"400ms\"");
    refuses("tick = \"100ms\"; election = \"399ms\"",
            "election: 399ms: must be at least four ticks (4 x 100ms)");
    accepts("listen = \"10.0.0.1:7420\"; insecure_network = true");
    refuses_at("listen = \"0.0.0.0:7420\"; insecure_network = true",
               "listen: 0.0.0.0:7420: needs advertise");
    accepts("listen = \"0.0.0.0:7420\"; insecure_network = true; advertise = \"10.0.0.1:7420\"");
    refuses_at("advertise = \"127.0.0.1:0\"", "advertise: 127.0.0.1:0: needs a port");
    refuses_at("advertise = \"0.0.0.0:1\"; insecure_network = true",
               "advertise: 0.0.0.0:1: is a wildcard");
    refuses_at("join = \"127.0.0.1:0\"", "join: 127.0.0.1:0: needs a port");
    accepts("listen = \"127.0.0.1:0\"");
}

/* Whoever only says where others reach the node is reached there. */
UNIT(test_config__a_node_listens_where_others_are_told_to_come)
{
    static const struct {
        const char *text;
        const char *listen;
        bool needs_proxy;
    } rows[] = {
        {"", "127.0.0.1:7420", false},
        {"listen = \"\"", "127.0.0.1:7420", false},
        {"advertise = \"10.0.0.1:7421\"", "0.0.0.0:7421", false},
        {"advertise = \"10.0.0.1:7421\"; listen = \"\"", "0.0.0.0:7421", false},
        {"advertise = \"10.0.0.1:1\"; insecure_network = true", "0.0.0.0:1", false},
        {"advertise = \"[2001:db8::1]:7421\"", "[::]:7421", false},
        {"advertise = \"tenure-1:7421\"", "[::]:7421", false},
        {"advertise = \"tenure-1:7421\"; tls = false", "127.0.0.1:7421", false},
        {"advertise = \"127.0.0.1:7421\"", "127.0.0.1:7421", false},
        {"advertise = \"[::1]:7421\"", "[::1]:7421", false},
        {"advertise = \"localhost:7421\"", "127.0.0.1:7421", false},
        {"advertise = \"10.0.0.1:7421\"; listen = \"10.0.0.2:1\"", "10.0.0.2:1", false},
        {"advertise = \"10.0.0.1:7421\"; listen = \"127.0.0.1:7420\"", "127.0.0.1:7420", true},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct config config;
        assert_int_equal(parse(rows[i].text, &config), STATUS_OK);
        assert_string_equal(config.listen, rows[i].listen);
        assert_int_equal(node_config_needs_proxy(&config), rows[i].needs_proxy);
    }
}

UNIT(test_config__addresses_of_others_need_tls_or_an_insecure_network)
{
    struct config config;
    assert_int_equal(parse("listen = \"10.0.0.1:7420\"; tls = true", &config), STATUS_OK);
    assert_true(node_config_uses_tls(&config));
    assert_int_equal(parse("tls = true; insecure_network = true", &config), STATUS_OK);
    assert_false(node_config_uses_tls(&config));
    refuses_at("listen = \"10.0.0.1:7420\"; tls = false",
               "listen: 10.0.0.1:7420: is not a loopback address: needs TLS");
    refuses_at("listen = \"0.0.0.0:7420\"; tls = false",
               "listen: 0.0.0.0:7420: is not a loopback address");
    refuses_at("advertise = \"10.0.0.1:1\"; tls = false",
               "advertise: 10.0.0.1:1: is not a loopback address");
    refuses_at("join = \"10.0.0.1:1\"; tls = false",
               "join: 10.0.0.1:1: is not a loopback address");
    accepts("join = \"10.0.0.1:1\"; insecure_network = true");
}

UNIT(test_config__join_takes_a_token_or_addresses)
{
    struct config config;
    assert_int_equal(parse("join = \"tenure-join-1-Ab_-9\"", &config), STATUS_OK);
    assert_string_equal(config.join_token, "tenure-join-1-Ab_-9");
    assert_int_equal(config.join_count, 0);
    refuses_at("join = \"tenure-join-1-Ab 9\"", "t.conf:1: join: \"tenure-join-1-Ab 9\": must be");
    refuses_at("join = \"tenure-join-1-Ab,127.0.0.1:1\"", "t.conf:1: join: ");
    char text[CONFIG_TOKEN_LEN_MAX + 32];
    for (size_t more = 0; more < 2; more++) {
        int len = snprintf(text, sizeof text, "join = \"%s", CONFIG_TOKEN_START);
        size_t rest = CONFIG_TOKEN_LEN_MAX - strlen(CONFIG_TOKEN_START) + more;
        memset(text + len, 'a', rest);
        memcpy(text + (size_t)len + rest, "\"", 2);
        assert_int_equal(parse(text, &config), more == 0 ? STATUS_OK : STATUS_INVALID);
    }
}

UNIT(test_config__what_is_printed_reads_back_the_same)
{
    static const char *const texts[] = {
        "",
        "data = \"/a \\\"b\\\" \\\\\"; join = \"127.0.0.1:1,[::1]:2\"; insecure_network = true;"
        "tick = \"21ms\"; election = \"3s\"; reserve = \"1025KiB\"; snapshot_bytes = \"1B\";"
        "log_level = \"error\"; socket_mode = \"007\"; name = \"n\"",
        "join_file = \"/token\"; tls = false",
    };
    for (unsigned i = 0; i < sizeof texts / sizeof texts[0]; i++) {
        struct config config;
        struct config again;
        struct buf out;
        buf_init(&out, 65536);
        assert_int_equal(parse(texts[i], &config), STATUS_OK);
        node_config_print(&config, &out);
        buf_append_u8(&out, 0);
        assert_int_equal(parse((const char *)out.base, &again), STATUS_OK);
        assert_memory_equal(&again, &config, sizeof config);
        buf_deinit(&out);
    }
}

/* A secret is not for terminals and tickets. */
UNIT(test_config__a_join_token_is_printed_in_part)
{
    struct config config;
    struct buf out;
    buf_init(&out, 65536);
    assert_int_equal(parse("join = \"tenure-join-1-abcdefghijkl\"", &config), STATUS_OK);
    node_config_print(&config, &out);
    buf_append_u8(&out, 0);
    assert_non_null(strstr((const char *)out.base, "\njoin = \"tenure-join-1-abcdefgh...\"\n"));
    buf_deinit(&out);
}

UNIT(test_config__the_sample_is_taken_and_has_the_defaults)
{
    char *argv[] = {"tenured", "--config", SAMPLE, "--check-config", nullptr};
    struct config config;
    struct config defaults;
    enum options_mode mode;
    if (options_read(4, argv, &config, &mode, &error) != STATUS_OK) {
        fail_msg("%s", error.text);
    }
    assert_int_equal(mode, OPTIONS_MODE_CHECK);
    node_config_init(&defaults);
    assert_int_equal(node_config_validate(&defaults, &error), STATUS_OK);
    assert_memory_equal(&config, &defaults, sizeof config);

    /* Every option is named there: each printed line begins like a line of the sample. */
    struct buf printed;
    struct buf sample;
    buf_init(&printed, 65536);
    buf_init(&sample, 65536);
    node_config_print(&config, &printed);
    FILE *file = fopen(SAMPLE, "re");
    assert_non_null(file);
    uint8_t *room = buf_reserve(&sample, 60000);
    buf_commit(&sample, fread(room, 1, 60000, file));
    buf_append_u8(&sample, 0);
    (void)fclose(file);
    buf_append_u8(&printed, 0);
    char *rest = nullptr;
    for (char *line = strtok_r((char *)printed.base, "\n", &rest); line != nullptr;
         line = strtok_r(nullptr, "\n", &rest)) {
        char start[80];
        (void)snprintf(start, sizeof start, "\n%.*s= ", (int)strcspn(line, "="), line);
        if (strstr((const char *)sample.base, start) == nullptr) {
            fail_msg("not in the sample: %s", line);
        }
    }
    buf_deinit(&printed);
    buf_deinit(&sample);
}

/* --- the command line */

static enum status read_line(struct config *config, const char *const *words)
{
    char *argv[80] = {"tenured"};
    int argc = 1;
    char copies[80][160];
    for (; words[argc - 1] != nullptr; argc++) {
        (void)snprintf(copies[argc], sizeof copies[argc], "%s", words[argc - 1]);
        argv[argc] = copies[argc];
    }
    enum options_mode mode;
    error.text[0] = '\0';
    return options_read(argc, argv, config, &mode, &error);
}

#define LINE(config, ...) read_line((config), (const char *const[]){__VA_ARGS__, nullptr})

UNIT(test_options__no_turns_a_switch_off)
{
    struct config config;
    assert_int_equal(LINE(&config, "--no-tls"), STATUS_OK);
    assert_false(config.tls);
    assert_int_equal(LINE(&config, "--tls"), STATUS_OK);
    assert_true(config.tls);
    assert_int_equal(LINE(&config, "--no-tls=true"), STATUS_INVALID);
    assert_string_equal(error.text, "--no-tls=true: takes no value");
    static const char *const wrong[] = {"--no-no-tls", "--no-data", "--no-"};
    for (unsigned i = 0; i < 3; i++) {
        assert_int_equal(LINE(&config, wrong[i]), STATUS_INVALID);
        assert_non_null(strstr(error.text, "unknown option"));
    }
}

UNIT(test_options__go_over_the_file_wherever_they_stand)
{
    char path[] = "/tmp/test_config.XXXXXX";
    int fd = mkstemp(path);
    assert_true(fd >= 0);
    static const char text[] = "tick = \"20ms\"\nelection = \"700ms\"\njoin = \"127.0.0.1:9\"\n";
    assert_int_equal(write(fd, text, sizeof text - 1), sizeof text - 1);
    (void)close(fd);
    struct config config;
    assert_int_equal(LINE(&config, "--tick", "30ms", "--config", path, "--join=[::1]:1,[::1]:2",
                          "--insecure-network", "--socket-mode=0666", "--connections-max", "5"),
                     STATUS_OK);
    assert_int_equal(config.tick_ms, 30);
    assert_int_equal(config.election_ms, 700);
    assert_int_equal(config.join_count, 2);
    assert_string_equal(config.join[0], "[::1]:1");
    assert_true(config.insecure_network);
    assert_int_equal(config.socket_mode, 0666);
    assert_int_equal(config.connections_max, 5);

    char expected[128];
    assert_int_equal(truncate(path, 8), 0);
    assert_int_equal(LINE(&config, "--config", path), STATUS_INVALID);
    (void)snprintf(expected, sizeof expected, "%s:1: ", path);
    assert_memory_equal(error.text, expected, strlen(expected));
    (void)unlink(path);
    assert_int_equal(LINE(&config, "--config", path), STATUS_INVALID);
    (void)snprintf(expected, sizeof expected, "%s: No such file or directory", path);
    assert_string_equal(error.text, expected);
}

UNIT(test_options__i11_odd_lines_are_refused)
{
    static const struct {
        const char *words[5];
        const char *line;
    } rows[] = {
        {{"--tock", "5ms"}, "--tock: unknown option; did you mean --tick?"},
        {{"--hlep"}, "--hlep: unknown option; did you mean --help?"},
        {{"--notls"}, "--notls: unknown option; did you mean --no-tls?"},
        {{"--peers", "a:1"}, "--peers: unknown option; `tenured --help` lists them"},
        {{"--help=me"}, "--help: takes no value, or =config or =man"},
        {{"--tic", "50ms"}, "--tic: unknown option; did you mean --tick?"},
        {{"--socket_mode", "0600"}, "--socket_mode: unknown option; did you mean --socket-mode?"},
        {{"tick"}, "tick: unexpected argument; options begin with two hyphens (see --help)"},
        {{"-x"}, "-x: unexpected argument; options begin with two hyphens (see --help)"},
        {{"--"}, "--: unexpected argument; options begin with two hyphens (see --help)"},
        {{"--tick", "5 sec"}, "--tick: 5 sec: " TICK_RULE},
        {{"--tick", "5m"}, "--tick: 5m: " TICK_RULE},
        {{"--tick", ""}, "--tick: : " TICK_RULE},
        {{"--tick"}, "--tick: needs a value"},
        {{"--tick", "--election", "1s"}, "--tick: needs a value"},
        {{"--connections-max", "9223372036854775808"},
         "--connections-max: 9223372036854775808: " COUNT_RULE},
        {{"--connections-max", "1e3"}, "--connections-max: 1e3: " COUNT_RULE},
        {{"--connections-max", "0x10"}, "--connections-max: 0x10: " COUNT_RULE},
        {{"--connections-max", "inf"}, "--connections-max: inf: " COUNT_RULE},
        {{"--connections-max", "-0.0"}, "--connections-max: -0.0: " COUNT_RULE},
        {{"--insecure-network=false"}, "--insecure-network=false: takes no value"},
        {{"--check-config=1"}, "--check-config=1: takes no value"},
        {{"--config"}, "--config: needs a value"},
        {{"--config", "/"}, "/: is a directory"},
        {{"--config", "/dev/zero"}, "/dev/zero: is not a regular file"},
        {{"--tick=50ms", "--tick=50ms"}, "--tick=50ms: given twice"},
        {{"--tick=50ms", "--tick", "50ms"}, "--tick: given twice"},
        {{"--join", "tenure-join-1-AAAA"},
         "join: the join token is incomplete or was altered; copy it again"},
        {{"--join", "tenure-join-1-AAAA", "--no-tls"},
         "join: a join token needs TLS, which is off on this node"},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct config config;
        assert_int_equal(read_line(&config, rows[i].words), STATUS_INVALID);
        assert_string_equal(error.text, rows[i].line);
    }
}

/* A sparse file: it costs no room, and may cost no time either. */
UNIT(test_options__i11_a_huge_file_is_not_read)
{
    char path[] = "/tmp/test_config.XXXXXX";
    int fd = mkstemp(path);
    assert_true(fd >= 0);
    assert_int_equal(ftruncate(fd, 1 << 30), 0);
    (void)close(fd);
    struct config config;
    assert_int_equal(LINE(&config, "--config", path), STATUS_INVALID);
    assert_non_null(strstr(error.text, ": too long for a configuration file"));
    (void)unlink(path);
}

UNIT(test_options__a_pipe_does_not_hang)
{
    char path[64];
    (void)snprintf(path, sizeof path, "/tmp/test_config.fifo.%d", (int)getpid());
    assert_int_equal(mkfifo(path, 0600), 0);
    struct config config;
    assert_int_equal(LINE(&config, "--config", path), STATUS_INVALID);
    (void)unlink(path);
    assert_non_null(strstr(error.text, ": is not a regular file"));
}

UNIT(test_options__help_and_version_need_nothing_else)
{
    struct config config;
    enum options_mode mode;
    char *help[] = {"tenured", "--help", nullptr};
    char *version[] = {"tenured", "--version", nullptr};
    assert_int_equal(options_read(2, help, &config, &mode, &error), STATUS_OK);
    assert_int_equal(mode, OPTIONS_MODE_HELP);
    assert_int_equal(options_read(2, (char *[]){"tenured", "-h"}, &config, &mode, &error),
                     STATUS_OK);
    assert_int_equal(mode, OPTIONS_MODE_HELP);
    assert_int_equal(options_read(2, version, &config, &mode, &error), STATUS_OK);
    assert_int_equal(mode, OPTIONS_MODE_VERSION);
    assert_int_equal(options_read(1, help, &config, &mode, &error), STATUS_OK);
    assert_int_equal(mode, OPTIONS_MODE_RUN);

    struct buf out;
    buf_init(&out, 65536);
    help_usage(&out);
    buf_append_u8(&out, 0);
    assert_non_null(strstr((const char *)out.base, "--snapshot-entries N"));
    assert_non_null(strstr((const char *)out.base, " /run/tenure/api.sock\n"));
    assert_non_null(strstr((const char *)out.base, "--tls, --no-tls\n"));
    buf_deinit(&out);
}

static void expect_generated(const char *path, void (*generate)(struct buf *out), const char *how)
{
    static char shipped[65536];
    FILE *file = fopen(path, "re");
    assert_non_null(file);
    size_t len = fread(shipped, 1, sizeof shipped, file);
    (void)fclose(file);
    struct buf out;
    buf_init(&out, sizeof shipped);
    generate(&out);
    if (!slice_equal(buf_slice(&out), slice_from(shipped, len))) {
        fail_msg("out of date; run: tenured %s > %s", how, path);
    }
    buf_deinit(&out);
}

UNIT(test_options__the_manual_page_and_the_sample_are_the_generated_ones)
{
    expect_generated(TENURE_SOURCE_DIR "/client/man/tenured.8", help_manual_page, "--help=man");
    expect_generated(SAMPLE, help_sample_config, "--help=config");
}

UNIT(test_options__a_group_is_a_name_or_a_number)
{
    struct config config;
    int64_t gid = 0;
    node_config_init(&config);
    assert_int_equal(options_group(&config, &gid, &error), STATUS_OK);
    assert_int_equal(gid, -1);
    assert_int_equal(node_config_option(&config, "socket-group", "1234", &error), STATUS_OK);
    assert_int_equal(options_group(&config, &gid, &error), STATUS_OK);
    assert_int_equal(gid, 1234);
    assert_int_equal(node_config_option(&config, "socket-group", "root", &error), STATUS_OK);
    assert_int_equal(options_group(&config, &gid, &error), STATUS_OK);
    assert_int_equal(gid, 0);
    assert_int_equal(node_config_option(&config, "socket-group", "no-such-group", &error),
                     STATUS_OK);
    assert_int_equal(options_group(&config, &gid, &error), STATUS_INVALID);
    assert_string_equal(error.text, "socket_group: no-such-group: there is no such group");
}
