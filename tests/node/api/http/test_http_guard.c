/* Who may see pages with names: by Host, by password, and by where the server listens. */
#include "node/api/http/guard.h"
#include "tests/unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define RIGHT "Basic YW55b25lOnM6ZQ==" /* anyone:s:e */

static const struct http_guard open_guard = {
    .is_loopback = true, .admits_all_users = true, .hosts = "Tenure.example,b.example."};
static const struct http_guard closed_guard = {.password = {.len = 3, .bytes = "s:e"}, .hosts = ""};

static enum guard_verdict judge(const struct http_guard *guard, const char *host, const char *given)
{
    return guard_validate(guard, slice_text(host), slice_text(given));
}

UNIT(test_http_guard__addresses_localhost_and_listed_names_pass)
{
    const char *hosts[] = {"127.0.0.1:7421", "127.0.0.1",    "192.0.2.7:80",   "[::1]",
                           "[::1]:7421",     "localhost",    "LOCALHOST.:1",   "tenure.example",
                           "b.example:8443", "b.example.:1", "tenure.EXAMPLE."};
    for (size_t i = 0; i < sizeof hosts / sizeof hosts[0]; i++) {
        assert_int_equal(judge(&open_guard, hosts[i], ""), GUARD_VERDICT_ALLOWED);
    }
}

UNIT(test_http_guard__other_names_are_refused_even_with_the_password)
{
    const char *hosts[] = {
        "",         "other.example",           "localhost.example", "x.b.example",
        "b.exampl", "127.0.0.1.example",       "localhost:x",       "example",
        ":7421",    "tenure.example,b.example"};
    for (size_t i = 0; i < sizeof hosts / sizeof hosts[0]; i++) {
        assert_int_equal(judge(&open_guard, hosts[i], ""), GUARD_VERDICT_FOREIGN_HOST);
        assert_int_equal(judge(&closed_guard, hosts[i], RIGHT), GUARD_VERDICT_FOREIGN_HOST);
    }
}

UNIT(test_http_guard__beyond_loopback_nobody_passes_unless_a_password_is_set)
{
    const struct http_guard guard = {.admits_all_users = true, .hosts = ""};
    assert_int_equal(judge(&guard, "127.0.0.1", ""), GUARD_VERDICT_NO_PASSWORD_SET);
    assert_int_equal(judge(&guard, "127.0.0.1", "Basic Og=="), GUARD_VERDICT_NO_PASSWORD_SET);
}

UNIT(test_http_guard__a_password_is_needed_wherever_one_is_set)
{
    struct http_guard guard = closed_guard;
    guard.is_loopback = true;
    assert_int_equal(judge(&guard, "localhost", RIGHT), GUARD_VERDICT_ALLOWED);
    assert_int_equal(judge(&guard, "localhost", "basic  OnM6ZQ=="), GUARD_VERDICT_ALLOWED);
    /* Then, encoded: "s:e", ":s:", ":s:ee", ":s:e" with a NUL, and no colon. */
    const char *wrong[] = {
        "",           "Basic ",         "Basic ***",      "Bearer OnM6ZQ==", "Basic czpl",
        "Basic OnM6", "Basic OnM6ZWU=", "Basic OnM6ZQA=", "Basic eA=="};
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        assert_int_equal(judge(&guard, "localhost", wrong[i]), GUARD_VERDICT_WRONG_PASSWORD);
    }
}
