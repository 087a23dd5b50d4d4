/* Which memory a client keeps between calls. */
#include "client/rpc/pooled_conn.h"
#include "client/rpc/process.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <fcntl.h>
#include <unistd.h>

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

static int set_up(void **state)
{
    struct tenure_client *client = NULL;
    assert_int_equal(tenure_client_create(NULL, &client, NULL), TENURE_ERROR_NONE);
    *state = client;
    return 0;
}

static int tear_down(void **state)
{
    tenure_client_destroy(*state);
    return 0;
}

/* A new seat, after a reply of that length. */
static struct seat *use(struct tenure_client *client, uint32_t key_count, size_t len)
{
    struct seat *seat = seat_take(client, key_count);
    assert_int_equal(seat->conn, -1);
    seat->conn = open("/dev/null", O_RDONLY | O_CLOEXEC);
    seat->process = process_stamp();
    buf_append_zeros(&seat->in, len);
    return seat;
}

static size_t kept_for(struct tenure_client *client, uint32_t key_count)
{
    struct seat *seat = seat_take(client, key_count);
    size_t cap = seat->in.cap;
    seat_return(client, seat);
    return cap;
}

static void test_seat__only_one_keeps_the_memory_of_many_keys(void **state)
{
    struct seat *first = use(*state, SEAT_BULK_KEYS_MIN, SEAT_BULK_LEN_MAX);
    struct seat *second = use(*state, SEAT_BULK_KEYS_MIN, SEAT_BULK_LEN_MAX);
    seat_return(*state, first);
    seat_return(*state, second);
    assert_int_equal(kept_for(*state, SEAT_BULK_KEYS_MIN - 1), 0);
    assert_int_equal(kept_for(*state, SEAT_BULK_KEYS_MIN), SEAT_BULK_LEN_MAX);
}

static void test_seat__what_grew_beyond_its_bound_is_given_back(void **state)
{
    struct seat *bulk = use(*state, KEYS_MAX, SEAT_BULK_LEN_MAX + 1);
    struct seat *plain = use(*state, 1, SEAT_LEN_MAX + 1);
    seat_return(*state, bulk);
    seat_return(*state, plain);
    assert_int_equal(bulk->in.cap, 0);
    assert_int_equal(plain->in.cap, 0);
}

static void test_seat__a_child_does_not_use_the_connection_for_many_keys_C7(void **state)
{
    struct seat *seat = use(*state, KEYS_MAX, 1);
    seat->process = process_stamp() + 1;
    seat_return(*state, seat);
    assert_ptr_equal(seat_take(*state, KEYS_MAX), seat);
    assert_int_equal(seat->conn, -1);
    seat_return(*state, seat);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_seat__only_one_keeps_the_memory_of_many_keys),
        TEST(test_seat__what_grew_beyond_its_bound_is_given_back),
        TEST(test_seat__a_child_does_not_use_the_connection_for_many_keys_C7),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
