/* Callers of the same process: they pass no socket, and for the API's owner they are like others.
 */
#include "node/api/native/api.h"

#include <string.h>
#include <unistd.h>

#include "tests/node/api/api_bed.h"
#include "tests/unit.h"

static struct api_bed bed;
static struct api_conn *conn;
static struct buf in;
static bool listens; /* somebody waits for replies */
static unsigned ends;

static bool on_reply(void *, struct slice reply)
{
    buf_append(&in, reply.base, reply.len);
    return listens;
}

static void on_end(void *)
{
    conn = nullptr;
    ends++;
}

static int setup(void **)
{
    char why[256];
    bed_open(&bed);
    buf_init(&in, 1000);
    listens = true;
    ends = 0;
    assert_int_equal(
        bed_listen(&bed, (struct api_config){.socket = {.mode = 0600, .gid = -1}}, why), STATUS_OK);
    conn = api_direct_open(bed.api, &(struct api_direct){.on_reply = on_reply, .on_end = on_end});
    return 0;
}

static int teardown(void **)
{
    if (conn != nullptr) {
        api_direct_close(conn);
    }
    bed_close(&bed);
    buf_deinit(&in);
    return 0;
}

static bool say(const char *text)
{
    return api_direct_message(conn, slice_text(text));
}

UNIT_WITH(test_api_direct__answers_at_once_and_tells_at_the_end_of_the_turn, setup, teardown)
{
    assert_true(say("hello"));
    assert_true(slice_equal(buf_slice(&in), slice_text("hello")));
    assert_int_equal(bed.written, 0);
    api_flush(bed.api);
    assert_int_equal(bed.written, 1);
    assert_int_equal(bed.peer.uid, geteuid());
    assert_int_equal(bed.peer.pid, getpid());
}

UNIT_WITH(test_api_direct__a_reply_that_nobody_waits_for_ends_the_connection, setup, teardown)
{
    listens = false;
    assert_true(say("hello"));
    assert_int_equal(ends, 0);
    api_flush(bed.api);
    assert_int_equal(bed.written, 0);
    assert_int_equal(bed.unwritten, 1);
    assert_int_equal(ends, 1);
}

UNIT_WITH(test_api_direct__calls_of_who_leaves_are_lost, setup, teardown)
{
    bed.hold = true;
    assert_true(say("hello"));
    api_direct_close(conn);
    conn = nullptr;
    assert_int_equal(bed.lost, 1);
    assert_int_equal(ends, 0); /* he knows */
}

UNIT_WITH(test_api_direct__who_has_his_reply_may_leave, setup, teardown)
{
    assert_true(say("hello"));
    api_direct_close(conn);
    conn = nullptr;
    assert_int_equal(bed.written, 1);
}

UNIT_WITH(test_api_direct__who_is_refused_hears_of_it_at_the_end_of_the_turn, setup, teardown)
{
    bed.refuse = true;
    assert_true(say("hello"));
    assert_int_equal(ends, 0);
    api_flush(bed.api);
    assert_int_equal(ends, 1);
}

UNIT_WITH(test_api_direct__an_api_that_closes_ends_everybody, setup, teardown)
{
    bed.hold = true;
    assert_true(say("hello"));
    bed_close_api(&bed);
    assert_int_equal(bed.lost, 1);
    assert_int_equal(ends, 1);
}

UNIT_WITH(test_api_direct__a_message_waits_for_room_like_others, setup, teardown)
{
    bed.hold = true;
    bed.keep_len = 3 * (size_t)API_RETAINED_LEN_MAX;
    assert_true(say("hello"));
    assert_false(say("again"));
    assert_int_equal(bed.messages, 1);
    bed_answer_one(&bed);
    api_flush(bed.api);
    assert_true(say("again"));
}
