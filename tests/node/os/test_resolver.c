/* Looking up the one name that every machine knows by itself, and closing at both moments: before
 * and after an answer. */
#include "node/os/resolver.h"

#include "tests/node/drive.h"
#include "tests/node/silent_name.h"
#include "tests/unit.h"

struct bed {
    struct loop *loop;
    struct resolver *resolver;
    unsigned answers;
    bool loopback_only;
    uint16_t port;
    bool answered;
};

static const struct endpoint localhost = {.name = "localhost", .address = {.port = 7420}};

static void on_found(void *ctx, const struct address *found, unsigned count, const char *)
{
    struct bed *bed = ctx;
    bed->answers++;
    bed->answered = true;
    bed->loopback_only = count > 0;
    for (unsigned i = 0; i < count; i++) {
        bed->loopback_only = bed->loopback_only && address_is_loopback(&found[i]);
        bed->port = found[i].port;
    }
}

static int setup(void **state)
{
    static struct bed bed;
    bed = (struct bed){0};
    assert_int_equal(loop_create(&bed.loop), STATUS_OK);
    bed.resolver = resolver_create(bed.loop, on_found, &bed);
    *state = &bed;
    return 0;
}

static int teardown(void **state)
{
    struct bed *bed = *state;
    loop_close(bed->loop);
    loop_destroy(bed->loop);
    return 0;
}

UNIT_WITH(test_resolver__finds_addresses_with_the_port, setup, teardown)
{
    struct bed *bed = *state;
    for (unsigned round = 1; round <= 2; round++) {
        bed->answered = false;
        resolver_look_up(bed->resolver, &localhost);
        assert_true(resolver_is_busy(bed->resolver));
        assert_false(bed->answered);
        assert_true(drive(bed->loop, drive_flag, &bed->answered));
        assert_false(resolver_is_busy(bed->resolver));
        assert_int_equal(bed->answers, round);
        assert_true(bed->loopback_only);
        assert_int_equal(bed->port, 7420);
    }
    resolver_close(bed->resolver);
}

UNIT_WITH(test_resolver__answers_nobody_who_has_closed_it, setup, teardown)
{
    struct bed *bed = *state;
    resolver_look_up(bed->resolver, &localhost);
    resolver_close(bed->resolver);
    drive_for(bed->loop, 20);
    assert_int_equal(bed->answers, 0);
}

/* The name server says nothing until the loop is gone. */
UNIT_WITH(test_resolver__is_not_held_up_by_a_silent_name_server, setup, teardown)
{
    struct bed *bed = *state;
    const struct endpoint nowhere = {.name = SILENT_NAME};
    resolver_look_up(bed->resolver, &nowhere);
    silent_name_wait();
    resolver_close(bed->resolver);
    loop_close(bed->loop);
    loop_destroy(bed->loop);
    silent_name_answer();
    assert_int_equal(loop_create(&bed->loop), STATUS_OK); /* for the teardown */
}
