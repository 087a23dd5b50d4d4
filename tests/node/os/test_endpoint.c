/* Names and addresses as people write them: what is which, every refusal, and which address a node
 * tells others where its own name has several. */
#include "node/os/endpoint.h"
#include "tests/unit.h"

#include <stdio.h>
#include <string.h>

#define LABEL_63 "a23456789-123456789-123456789-123456789-123456789-123456789-123"

UNIT(test_endpoint__a_name_is_kept_with_its_port)
{
    static const struct {
        const char *text;
        const char *name; /* empty: it is an address */
        unsigned port;
    } rows[] = {
        {"127.0.0.1:1", "", 1},
        {"[::1]:2", "", 2},
        {"localhost:3", "", 3},
        {"tenure-1:7420", "tenure-1", 7420},
        {"tenure_1:0", "tenure_1", 0},
        {"a:65535", "a", 65535},
        {"tenure-0.tenure.default.svc.cluster.local.:1",
         "tenure-0.tenure.default.svc.cluster.local.", 1},
        {"3f2a9c1b2d4e:1", "3f2a9c1b2d4e", 1},
        {"1.2.3.x:1", "1.2.3.x", 1},
        {"0xg:1", "0xg", 1},
        {LABEL_63 ".b:1", LABEL_63 ".b", 1},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct endpoint endpoint;
        if (endpoint_parse(slice_text(rows[i].text), &endpoint) != STATUS_OK) {
            fail_msg("refused: %s", rows[i].text);
        }
        assert_string_equal(endpoint.name, rows[i].name);
        assert_int_equal(endpoint.address.port, rows[i].port);
    }
}

UNIT(test_endpoint__refuses_everything_else)
{
    static const char *const rows[] = {
        "", ":", ":1", "a", "a:", "a:65536", "a:01", "a:-1", "a:x", "a :1", " a:1", "a b:1",
        ".:1", ".a:1", "a..b:1", "a..:1", "-a:1", "a-:1", "a.-b:1", "a/b:1", "a:b:1", "::1:1",
        "[a]:1", "\xc3\xa4:1", LABEL_63 "4:1",
        /* Addresses with an error in them, some of which the C library would take for others. */
        "127.0.0.256:1", "127.1:1", "2130706433:1", "0x7f000001:1", "0X7F.1:1", "127.0.0.0x1:1",
        "127.0.0.1.:1", "0x:1",
    };
    struct endpoint endpoint;
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        if (endpoint_parse(slice_text(rows[i]), &endpoint) != STATUS_INVALID) {
            fail_msg("accepted: %s", rows[i]);
        }
    }
    assert_int_equal(endpoint_parse(slice_from("a\0:1", 4), &endpoint), STATUS_INVALID);
}

UNIT(test_endpoint__a_name_has_a_longest)
{
    static const char labels[] = LABEL_63 "." LABEL_63 "." LABEL_63 ".";
    char text[ENDPOINT_TEXT_LEN_MAX + 2];
    struct endpoint endpoint;
    (void)snprintf(text, sizeof text, "%s%.61s:65535", labels, LABEL_63);
    assert_int_equal(strlen(text), ENDPOINT_TEXT_LEN_MAX);
    assert_int_equal(endpoint_parse(slice_text(text), &endpoint), STATUS_OK);
    assert_int_equal(strlen(endpoint.name), ENDPOINT_NAME_LEN_MAX);
    (void)snprintf(text, sizeof text, "%s%.62s:65535", labels, LABEL_63);
    assert_int_equal(endpoint_parse(slice_text(text), &endpoint), STATUS_INVALID);
}

/* What a node tells others that listens there, has told `present` ("": nothing yet), and whose name
 * stands for `found`, with blanks between. "": nothing. */
static void expect_choice(const char *listen, const char *present, const char *found,
                          const char *expected)
{
    struct address at;
    struct address told;
    struct address all[4];
    struct address chosen;
    unsigned count = 0;
    assert_int_equal(address_parse(slice_text(listen), &at), STATUS_OK);
    bool has_told = address_parse(slice_text(present), &told) == STATUS_OK;
    while (*found != '\0') {
        size_t len = strcspn(found, " ");
        assert_int_equal(address_parse(slice_from(found, len), &all[count++]), STATUS_OK);
        found += len + (found[len] == ' ' ? 1 : 0);
    }
    char text[ADDRESS_TEXT_LEN] = "";
    if (endpoint_choose(all, count, &at, has_told ? &told : nullptr, &chosen)) {
        address_format(&chosen, text);
    }
    assert_string_equal(text, expected);
}

UNIT(test_endpoint__a_node_tells_an_address_where_it_listens)
{
    expect_choice("0.0.0.0:1", "", "", "");
    expect_choice("0.0.0.0:1", "", "10.0.0.1:1 10.0.0.2:1", "10.0.0.1:1");
    expect_choice("0.0.0.0:1", "10.0.0.2:1", "10.0.0.1:1 10.0.0.2:1 10.0.0.3:1", "10.0.0.2:1");
    expect_choice("0.0.0.0:1", "10.0.0.9:1", "10.0.0.1:1 10.0.0.2:1", "10.0.0.1:1");
    expect_choice("0.0.0.0:1", "", "[fd00::1]:1 10.0.0.2:1", "10.0.0.2:1");
    expect_choice("[::]:1", "", "[fd00::1]:1 10.0.0.2:1", "[fd00::1]:1");
    expect_choice("[::]:1", "", "10.0.0.2:1 [fd00::1]:1", "10.0.0.2:1");
    expect_choice("[fd00::1]:1", "", "10.0.0.2:1 [fd00::1]:1", "[fd00::1]:1");
    /* As Debian's /etc/hosts says of the machine itself. */
    expect_choice("0.0.0.0:1", "", "127.0.1.1:1", "");
    expect_choice("0.0.0.0:1", "127.0.1.1:1", "127.0.1.1:1 10.0.0.2:1", "10.0.0.2:1");
    expect_choice("127.0.0.1:1", "", "127.0.1.1:1", "127.0.1.1:1");
    expect_choice("127.0.0.1:1", "", "0.0.0.0:1", "");
    /* As the machine's own name is served that has no other. */
    expect_choice("[::]:1", "", "[fe80::1]:1 [febf::1]:1 169.254.0.1:1 [fec0::1]:1", "[fec0::1]:1");
    expect_choice("[::]:1", "[fe80::1]:1", "[fe80::1]:1 10.0.0.2:1", "10.0.0.2:1");
    expect_choice("169.254.0.1:1", "", "169.254.0.1:1", "169.254.0.1:1");
}
