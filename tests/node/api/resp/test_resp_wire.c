/* The parser of RESP, at both sides of each limit and cut at every byte; and the replies' bytes. */
#include "node/api/resp/core/wire.h"
#include "tests/unit.h"

#include <stdio.h>

static enum resp_verdict verdict_of(struct slice bytes)
{
    struct resp_command command;
    return resp_parse(bytes, &command);
}

UNIT(test_resp_wire__a_command_is_whole_with_its_last_byte)
{
    const struct {
        const char *bytes;
        uint32_t count;
        const char *last;
    } rows[] = {
        {"*2\r\n$3\r\nGET\r\n$12\r\n*1\r\n$1\r\nk\r\n'\r\n", 2, "*1\r\n$1\r\nk\r\n'"},
        {"*1\r\n$0\r\n\r\n", 1, ""},
        {"*0\r\n", 0, nullptr},
        {"*-1\r\n", 0, nullptr},
        {"PING\r\n", 1, "PING"},
        {" get \t k\n", 2, "k"},
        {"\r\n", 0, nullptr},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        char bytes[64];
        size_t len = strlen(rows[i].bytes);
        (void)snprintf(bytes, sizeof bytes, "%s*1\r\n", rows[i].bytes);
        for (size_t cut = 0; cut <= strlen(bytes); cut++) {
            struct resp_command command;
            assert_int_equal(resp_parse(slice_from(bytes, cut), &command),
                             cut < len ? RESP_VERDICT_MORE : RESP_VERDICT_WHOLE);
            if (cut >= len) {
                assert_int_equal(command.len, len);
                assert_int_equal(command.count, rows[i].count);
                assert_true(command.count == 0 ||
                            slice_equal(command.args[command.count - 1], slice_text(rows[i].last)));
            }
        }
    }
}

UNIT(test_resp_wire__malformed_bytes_are_refused)
{
    const char *const rows[] = {
        "*-x",         "*\r\n",         "*01\r\n",          "*1\n",
        "*1\rx",       "*1\r\n+",       "*1\r\n$-",         "*1\r\n$1\r\nab",
        "*1025\r\n",   "GET \"k\"\r\n", "*1\r\n$65536\r\n", "*99999999999999999999",
        "\x16\x03\x01"};
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        assert_int_equal(verdict_of(slice_text(rows[i])), RESP_VERDICT_MALFORMED);
    }
    assert_int_equal(verdict_of(slice_text("*1024\r\n")), RESP_VERDICT_MORE);
}

UNIT(test_resp_wire__http_is_told_apart)
{
    const char *const rows[] = {"GET / HTTP/1.1\r", "POST ", "host: ", "PRI * HTTP/2.0\r\n",
                                "GET /'a' HTTP/1.0\n"};
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        assert_int_equal(verdict_of(slice_text(rows[i])), RESP_VERDICT_HTTP);
    }
    assert_int_equal(verdict_of(slice_text("GET post\r\n")), RESP_VERDICT_WHOLE);
    assert_int_equal(verdict_of(slice_text("*2\r\n$3\r\nGET\r\n$8\r\nHTTP/1.1\r\n")),
                     RESP_VERDICT_WHOLE);
}

UNIT(test_resp_wire__a_command_has_64_kib_and_a_line_4)
{
    static char bytes[RESP_COMMAND_LEN_MAX + 2];
    for (size_t more = 0; more < 2; more++) {
        enum resp_verdict wanted = more == 0 ? RESP_VERDICT_WHOLE : RESP_VERDICT_MALFORMED;
        size_t len = RESP_COMMAND_LEN_MAX + more;
        int head_len = snprintf(bytes, sizeof bytes, "*1\r\n$%zu\r\n", len - 14);
        memset(bytes + head_len, 'x', len - (size_t)head_len);
        memcpy(bytes + len - 2, "\r\n", 3);
        assert_int_equal(verdict_of(slice_from(bytes, len)), wanted);
        len = RESP_LINE_LEN_MAX + more;
        memset(bytes, 'x', len);
        bytes[len - 1] = '\n';
        assert_int_equal(verdict_of(slice_from(bytes, len)), wanted);
    }
}

UNIT(test_resp_wire__arguments_beyond_16_are_only_counted)
{
    struct resp_command command;
    struct slice line = slice_text("a b c d e f g h i j k l m n o p q r\n");
    assert_int_equal(resp_parse(line, &command), RESP_VERDICT_WHOLE);
    assert_int_equal(command.count, 18);
    assert_true(resp_is(command.args[RESP_ARGS_MAX - 1], "p"));
}

UNIT(test_resp_wire__replies_in_both_versions)
{
    const char *const wanted[] = {
        "$-1\r\n*4\r\n$2\r\nhi\r\n:-2\r\n$2\r\n10\r\n-NO a??b\r\n",
        "_\r\n%2\r\n=6\r\ntxt:hi\r\n:-2\r\n$2\r\n10\r\n-NO a??b\r\n",
    };
    for (size_t i = 0; i < 2; i++) {
        struct resp_writer writer = {.resp3 = i == 1};
        buf_init(&writer.bytes, 128);
        resp_put_nil(&writer);
        resp_put_map(&writer, 2);
        resp_put_text(&writer, "hi");
        resp_put_integer(&writer, -2);
        resp_put_decimal(&writer, 10);
        resp_put_error(&writer, "NO %s", "a\r\nb");
        buf_append_u8(&writer.bytes, 0);
        assert_string_equal((const char *)writer.bytes.base, wanted[i]);
        buf_deinit(&writer.bytes);
    }
}
