/* What ends a connection by its age. I8: an incomplete message that is too old, counted from its
 * first byte; one that goes on with whole messages does not. I9: a reply that nobody reads; one
 * that is read slowly does not. */
#include <sys/socket.h>
#include <unistd.h>

#include "tests/node/api/api_bed.h"
#include "tests/unit.h"

static bool has_connections(void *ctx)
{
    struct api_bed *bed = ctx;
    struct api_stats stats;
    api_stats(bed->api, &stats);
    return stats.connections == 1;
}

UNIT(test_api__i8_a_message_that_drips_in_is_ended_by_its_age)
{
    struct api_bed bed;
    struct buf in;
    char why[256];
    bed_open(&bed);
    buf_init(&in, 1000);
    const struct api_config config = {.socket = {.mode = 0600, .gid = -1}, .message_ms_max = 1000};
    assert_int_equal(bed_listen(&bed, config, why), STATUS_OK);
    int bad = bed_connect(&bed);
    int good = bed_connect(&bed);
    bed_message(1, 500, &in);
    uint64_t start_ns = loop_clock_ns();
    struct api_stats stats = {0};
    size_t sent = 0;
    /* The message would be whole after 25 s, and its last byte is never a second old. */
    while (stats.refused == 0) {
        assert_true(sent + 1 < in.len);
        (void)bed_write(bad, slice_from(in.base + sent++, 1));
        (void)bed_write(good, buf_slice(&in));
        drive_for(bed.loop, 50);
        api_stats(bed.api, &stats);
    }
    assert_true(loop_clock_ns() - start_ns >= ms_to_ns(config.message_ms_max));
    assert_true(drive(bed.loop, has_connections, &bed));
    while (bed.messages < sent) {
        (void)uv_run(loop_uv(bed.loop), UV_RUN_ONCE);
    }
    api_stats(bed.api, &stats);
    assert_int_equal(stats.refused, 1);
    (void)close(bad);
    (void)close(good);
    buf_deinit(&in);
    bed_close(&bed);
}

UNIT(test_api__a_message_does_not_age_while_it_waits_for_memory)
{
    struct api_bed bed;
    struct buf in;
    struct buf out;
    char why[256];
    bed_open(&bed);
    buf_init(&in, MIB);
    buf_init(&out, MIB);
    const struct api_config config = {.socket = {.mode = 0600, .gid = -1}, .message_ms_max = 500};
    assert_int_equal(bed_listen(&bed, config, why), STATUS_OK);
    struct client_memory *memory = loop_client_memory(bed.loop);
    client_memory_set_limit(memory, 20 * MIB, 0);
    client_memory_add(memory, CLIENT_USE_INPUT, 5 * MIB);
    client_memory_add(memory, CLIENT_USE_LARGE_CALLS, 10 * MIB);
    bed_message(1, 50000, &in);
    int fd = bed_connect(&bed);
    assert_int_equal(bed_write(fd, buf_slice(&in)), in.len);
    drive_for(bed.loop, 700);
    assert_int_equal(bed.messages, 0);
    client_memory_remove(memory, CLIENT_USE_INPUT, 5 * MIB);
    client_memory_remove(memory, CLIENT_USE_LARGE_CALLS, 10 * MIB);
    assert_true(bed_read(&bed, fd, in.len, &out));
    (void)close(fd);
    buf_deinit(&in);
    buf_deinit(&out);
    bed_close(&bed);
}

/* What the kernel holds for the reader: it takes more only when most of that is read. */
static size_t read_some(int fd)
{
    size_t all = 0;
    for (;;) {
        uint8_t bytes[65536];
        ssize_t len = recv(fd, bytes, sizeof bytes, 0);
        if (len <= 0) {
            return all;
        }
        all += (size_t)len;
    }
}

UNIT(test_api__i9_a_reply_that_nobody_reads_is_ended_by_its_age)
{
    struct api_bed bed;
    struct buf in;
    char why[256];
    bed_open(&bed);
    buf_init(&in, 1000);
    assert_int_equal(
        bed_listen(&bed, (struct api_config){.socket = {.mode = 0600, .gid = -1}}, why), STATUS_OK);
    bed.reply_len = 6u * 1024u * 1024u;
    bed_message(1, 0, &in);
    int slow = bed_connect(&bed);
    int dead = bed_connect(&bed);
    uint64_t start_ns = loop_clock_ns();
    (void)bed_write(slow, buf_slice(&in));
    (void)bed_write(dead, buf_slice(&in));
    while (bed.messages < 2) {
        (void)uv_run(loop_uv(bed.loop), UV_RUN_ONCE);
    }
    uint64_t age_ns = ms_to_ns(API_UNREAD_MS_MAX);
    struct api_stats stats = {.connections = 2};
    while (stats.connections == 2 && loop_clock_ns() - start_ns < age_ns + ms_to_ns(DRIVE_MS)) {
        assert_true(read_some(slow) > 0);
        drive_for(bed.loop, 500);
        api_stats(bed.api, &stats);
    }
    assert_true(loop_clock_ns() - start_ns >= age_ns);
    assert_int_equal(stats.connections, 1);
    assert_int_equal(stats.unread, 1);
    assert_int_equal(stats.refused, 0);
    assert_int_equal(bed.unwritten, 1);
    assert_int_equal(bed.written, 0);
    assert_true(bed.taken > 0); /* it is known to read before it has read all */

    /* The one that reads stays, and its last byte counts from when it came. */
    for (unsigned i = 0; i < 4; i++) {
        start_ns = loop_clock_ns();
        assert_true(read_some(slow) > 0);
        drive_for(bed.loop, 1000);
    }
    api_stats(bed.api, &stats);
    assert_int_equal(stats.connections, 1);
    uint64_t end_ns = loop_clock_ns() + ms_to_ns(DRIVE_MS);
    while (stats.connections == 1 && loop_clock_ns() < end_ns) {
        (void)uv_run(loop_uv(bed.loop), UV_RUN_ONCE);
        api_stats(bed.api, &stats);
    }
    assert_true(loop_clock_ns() - start_ns >= age_ns);
    assert_int_equal(stats.unread, 2);
    assert_int_equal(bed.unwritten, 2);
    (void)close(slow);
    (void)close(dead);
    buf_deinit(&in);
    bed_close(&bed);
}
