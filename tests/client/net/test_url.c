/* The URLs of tests/golden/urls.txt, and token files as people save them. */
#include <stdio.h>
#include <string.h>

#include "client/net/token_file.h"
#include "client/net/url.h"
#include "tests/unit.h"

#define DIGITS "00112233445566778899aabbccddeeff"
#define TOKEN  "tenure_" DIGITS DIGITS
#define ROOT   "-----BEGIN CERTIFICATE-----"

static void describe(const struct url *url, char *out_text, size_t size)
{
    FILE *out = fmemopen(out_text, size, "w");
    for (unsigned i = 0; i < url->node_count; i++) {
        const struct url_node *node = &url->nodes[i];
        bool v6 = strchr(node->host, ':') != nullptr;
        fprintf(out, "%s%s%s%s:%u", i > 0 ? " " : "", v6 ? "[" : "", node->host, v6 ? "]" : "",
                node->port);
    }
    fprintf(out, "%s | %s | %s", url->socket, url->token_file,
            url->ca_file[0] != '\0' ? url->ca_file : "-");
    assert_int_equal(fclose(out), 0);
}

UNIT(test_url__golden_examples_parse_as_listed)
{
    FILE *file = fopen(unit_source_path("tests/golden/urls.txt"), "r");
    assert_non_null(file);
    unsigned count = 0;
    char line[512];
    while (fgets(line, sizeof line, file) != nullptr) {
        char *arrow = strstr(line, " => ");
        if (line[0] == '#' || arrow == nullptr) {
            continue;
        }
        *arrow = '\0';
        char *expected = arrow + 4;
        expected[strcspn(expected, "\n")] = '\0';
        struct url url;
        char parts[512] = "invalid";
        assert_true(url_is_meant(line));
        if (url_parse(line, &url) == nullptr) {
            describe(&url, parts, sizeof parts);
        }
        if (strcmp(parts, expected) != 0) {
            fail_msg("%s gives %s", line, parts);
        }
        count++;
    }
    assert_int_equal(fclose(file), 0);
    assert_true(count > 40);
}

UNIT(test_url__paths_are_not_taken_for_urls)
{
    const char *const paths[] = {"", "/run/tenure/api.sock", "tenure", "tenure:", "./a://b", "://"};
    for (size_t i = 0; i < sizeof paths / sizeof paths[0]; i++) {
        assert_false(url_is_meant(paths[i]));
    }
    assert_false(url_is_meant("/run/" TOKEN ".sock"));
    assert_true(url_is_meant(TOKEN));
    assert_true(url_is_meant("/run/api.sock?token=" TOKEN));
}

UNIT(test_url__longest_parts_fit_and_no_more)
{
    static const struct {
        const char *before;
        const char *after;
        int len;
    } parts[] = {{"tenure://", "?token_file=t", URL_HOST_LEN_MAX},
                 {"tenure:///", "?token_file=t", URL_SOCKET_LEN_MAX - 1},
                 {"tenure://a?token_file=", "", URL_PATH_LEN_MAX}};
    for (size_t i = 0; i < sizeof parts / sizeof parts[0]; i++) {
        for (int extra = 0; extra < 2; extra++) {
            char text[2 * URL_PATH_LEN_MAX];
            struct url url;
            (void)snprintf(text, sizeof text, "%s%0*d%s", parts[i].before, parts[i].len + extra, 1,
                           parts[i].after);
            assert_int_equal(url_parse(text, &url) != nullptr, extra);
        }
    }
}

UNIT(test_token_file__token_and_root_are_found)
{
    static const struct {
        const char *text;
        bool valid;
        bool has_root;
    } files[] = {
        {TOKEN, true, false},
        {"\xef\xbb\xbf\r\n  " TOKEN " \r\n" ROOT, true, true},
        {TOKEN "\n# a note\n" ROOT, true, true},
        {"", false, false},
        {TOKEN "0", false, false},
        {"tenure_" DIGITS "\n" DIGITS, false, false},
        {ROOT "\n" TOKEN, false, false},
    };
    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++) {
        struct buf text;
        struct token_file file;
        buf_init(&text, 1024);
        buf_append(&text, files[i].text, strlen(files[i].text));
        assert_int_equal(token_file_parse(&text, &file), files[i].valid);
        if (files[i].valid) {
            assert_true(slice_equal(file.token, slice_text(TOKEN)));
            assert_true(files[i].has_root ? slice_equal(file.root, slice_text(ROOT))
                                          : file.root.base == nullptr);
        }
        buf_deinit(&text);
    }
}
