/* Which memory a client keeps between calls. */
#include "client/rpc/base/process.h"
#include "client/rpc/pooled_conn.h"
#include "tests/unit.h"

#include <fcntl.h>
#include <unistd.h>

static int set_up(void **state)
{
    struct tenure_client *client = nullptr;
    assert_int_equal(tenure_client_create(nullptr, &client, nullptr), TENURE_ERROR_NONE);
    *state = client;
    return 0;
}

static int tear_down(void **state)
{
    tenure_client_destroy(*state);
    return 0;
}

/* A new seat, after a reply of that length. */
static struct pooled_conn *use(struct tenure_client *client, uint32_t key_count, size_t len)
{
    struct pooled_conn *seat = pooled_conn_take(client, key_count);
    assert_int_equal(seat->conn, -1);
    seat->conn = open("/dev/null", O_RDONLY | O_CLOEXEC);
    seat->process = process_stamp();
    buf_append_zeros(&seat->in, len);
    return seat;
}

static size_t kept_for(struct tenure_client *client, uint32_t key_count)
{
    struct pooled_conn *seat = pooled_conn_take(client, key_count);
    size_t cap = seat->in.cap;
    pooled_conn_return(client, seat);
    return cap;
}

UNIT_WITH(test_pooled_conn__only_one_keeps_the_memory_of_many_keys, set_up, tear_down)
{
    struct pooled_conn *first = use(*state, POOLED_CONN_BULK_KEYS_MIN, POOLED_CONN_BULK_LEN_MAX);
    struct pooled_conn *second = use(*state, POOLED_CONN_BULK_KEYS_MIN, POOLED_CONN_BULK_LEN_MAX);
    pooled_conn_return(*state, first);
    pooled_conn_return(*state, second);
    assert_int_equal(kept_for(*state, POOLED_CONN_BULK_KEYS_MIN - 1), 0);
    assert_int_equal(kept_for(*state, POOLED_CONN_BULK_KEYS_MIN), POOLED_CONN_BULK_LEN_MAX);
}

UNIT_WITH(test_pooled_conn__what_grew_beyond_its_bound_is_given_back, set_up, tear_down)
{
    struct pooled_conn *bulk = use(*state, KEYS_MAX, POOLED_CONN_BULK_LEN_MAX + 1);
    struct pooled_conn *plain = use(*state, 1, POOLED_CONN_LEN_MAX + 1);
    pooled_conn_return(*state, bulk);
    pooled_conn_return(*state, plain);
    assert_int_equal(bulk->in.cap, 0);
    assert_int_equal(plain->in.cap, 0);
}

UNIT_WITH(test_pooled_conn__a_child_does_not_use_the_connection_for_many_keys_C7, set_up, tear_down)
{
    struct pooled_conn *seat = use(*state, KEYS_MAX, 1);
    seat->process = process_stamp() + 1;
    pooled_conn_return(*state, seat);
    assert_ptr_equal(pooled_conn_take(*state, KEYS_MAX), seat);
    assert_int_equal(seat->conn, -1);
    pooled_conn_return(*state, seat);
}
