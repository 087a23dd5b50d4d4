/* Known peers: who may say where a node is, the file's text both ways, and damaged files. */
#include "node/membership/peer_table.h"
#include "tests/unit.h"

static bool learn(struct peer_table *peers, uint64_t id, const char *address, bool itself)
{
    return peer_table_learn(peers, id, slice_text(address), itself);
}

UNIT(test_peer_table__others_only_fill_a_gap)
{
    struct peer_table peers;
    peer_table_init(&peers);
    assert_true(learn(&peers, 7, "127.0.0.1:1", false));
    assert_false(learn(&peers, 7, "127.0.0.1:2", false));
    assert_string_equal(peer_table_find(&peers, 7)->address, "127.0.0.1:1");
    assert_null(peer_table_find(&peers, 8));
    peer_table_deinit(&peers);
}

UNIT(test_peer_table__a_node_corrects_its_own_address)
{
    struct peer_table peers;
    peer_table_init(&peers);
    assert_true(learn(&peers, 7, "127.0.0.1:1", false));
    assert_true(learn(&peers, 7, "127.0.0.1:2", true));
    assert_false(learn(&peers, 7, "127.0.0.1:3", false));
    assert_string_equal(peer_table_find(&peers, 7)->address, "127.0.0.1:2");
    peer_table_deinit(&peers);
}

UNIT(test_peer_table__refuses_what_would_break_a_line)
{
    struct peer_table peers;
    peer_table_init(&peers);
    char address[PEER_ADDRESS_LEN_MAX + 1];
    memset(address, '1', sizeof address);
    address[PEER_ADDRESS_LEN_MAX] = '\0';
    assert_false(learn(&peers, 1, address, true));
    address[PEER_ADDRESS_LEN_MAX - 1] = '\0';
    assert_true(learn(&peers, 1, address, true));
    assert_false(learn(&peers, 0, "127.0.0.1:1", true));
    assert_false(learn(&peers, 2, "", true));
    assert_false(learn(&peers, 2, "127.0.0.1 :1", true));
    assert_false(learn(&peers, 2, "127.0.0.1\n:1", true));
    peer_table_deinit(&peers);
}

UNIT(test_peer_table__takes_in_only_so_many)
{
    struct peer_table peers;
    peer_table_init(&peers);
    for (uint64_t id = PEER_TABLE_MAX; id > 0; id--) {
        assert_true(learn(&peers, id, "127.0.0.1:1", false));
    }
    assert_false(learn(&peers, PEER_TABLE_MAX + 1, "127.0.0.1:1", true));
    assert_true(learn(&peers, PEER_TABLE_MAX, "127.0.0.1:2", true));
    assert_int_equal(peers.items[0].id, 1);
    peer_table_deinit(&peers);
}

UNIT(test_peer_table__text_goes_both_ways)
{
    struct peer_table peers;
    peer_table_init(&peers);
    peers.boot_counter = 17;
    (void)learn(&peers, 0xfedcba9876543210ull, "[::1]:7420", true);
    (void)learn(&peers, 3, "127.0.0.1:7421", false);
    struct member_about about = {
        .name = "gw-3",
        .version = "0.1.0",
        .zone = "b",
        .preference = MEMBER_PREFERENCE_NO_VOTE,
        .format_min = 1,
        .format_max = 2,
    };
    peer_table_describe(&peers, 3, &about, UINT32_MAX);
    peer_table_describe(&peers, 4, &about, 1); /* nobody */
    memcpy(peers.self_address, "127.0.0.1:9", sizeof "127.0.0.1:9");
    struct buf text;
    buf_init(&text, PEER_TABLE_FILE_LEN_MAX);
    peer_table_encode(&peers, &text);
    assert_true(slice_equal(
        buf_slice(&text),
        slice_text("tenure-peers 2\n"
                   "life 17\n"
                   "self 127.0.0.1:9\n"
                   "peer 0000000000000003 127.0.0.1:7421 gone=4294967295 wish=1 format_min=1 "
                   "format_max=2 name=gw-3 version=0.1.0 zone=b\n"
                   "peer fedcba9876543210 [::1]:7420 gone=0 wish=0 format_min=0 format_max=0 name= "
                   "version= zone=\n")));
    struct peer_table back;
    peer_table_init(&back);
    assert_int_equal(peer_table_decode(&back, buf_slice(&text)), STATUS_OK);
    assert_int_equal(back.count, 2);
    assert_int_equal(back.boot_counter, 17);
    assert_string_equal(back.self_address, "127.0.0.1:9");
    assert_string_equal(peer_table_find(&back, 0xfedcba9876543210ull)->address, "[::1]:7420");
    const struct peer *third = peer_table_find(&back, 3);
    assert_string_equal(third->name, "gw-3");
    assert_string_equal(third->version, "0.1.0");
    assert_string_equal(third->zone, "b");
    assert_int_equal(third->gone_s, UINT32_MAX);
    struct member_about again;
    peer_about(third, &again);
    assert_string_equal(again.address, "127.0.0.1:7421");
    assert_int_equal(again.preference, MEMBER_PREFERENCE_NO_VOTE);
    assert_int_equal(again.format_min, 1);
    assert_int_equal(again.format_max, 2);
    buf_deinit(&text);
    peer_table_deinit(&peers);
    peer_table_deinit(&back);
}

UNIT(test_peer_table__as_many_as_there_may_be_fit_the_file)
{
    struct peer_table peers;
    peer_table_init(&peers);
    peers.boot_counter = PEER_TABLE_BOOT_COUNTER_MAX;
    char address[PEER_ADDRESS_LEN_MAX];
    memset(address, '1', sizeof address);
    address[PEER_ADDRESS_LEN_MAX - 1] = '\0';
    struct member_about about = {0};
    about.format_min = about.format_max = UINT16_MAX;
    memset(about.name, 'n', MEMBER_NAME_LEN_MAX);
    memset(about.version, 'v', MEMBER_VERSION_LEN_MAX);
    memset(about.zone, 'z', MEMBER_ZONE_LEN_MAX);
    for (uint64_t id = 1; id <= PEER_TABLE_MAX; id++) {
        assert_true(learn(&peers, id, address, false));
        peer_table_describe(&peers, id, &about, UINT32_MAX);
    }
    struct buf text;
    buf_init(&text, PEER_TABLE_FILE_LEN_MAX);
    peer_table_encode(&peers, &text);
    assert_int_equal(peer_table_decode(&peers, buf_slice(&text)), STATUS_OK);
    assert_int_equal(peers.count, PEER_TABLE_MAX);
    buf_deinit(&text);
    peer_table_deinit(&peers);
}

/* The first version had addresses only. */
UNIT(test_peer_table__an_old_file_is_read)
{
    struct peer_table peers;
    peer_table_init(&peers);
    assert_int_equal(
        peer_table_decode(&peers, slice_text("tenure-peers 1\n"
                                             "self 127.0.0.1:9\n"
                                             "peer 0000000000000003 127.0.0.1:7421\n")),
        STATUS_OK);
    assert_int_equal(peers.boot_counter, 0);
    assert_string_equal(peer_table_find(&peers, 3)->address, "127.0.0.1:7421");
    assert_string_equal(peer_table_find(&peers, 3)->name, "");
    peer_table_deinit(&peers);
}

UNIT(test_peer_table__one_is_forgotten)
{
    struct peer_table peers;
    peer_table_init(&peers);
    for (uint64_t id = 1; id <= 3; id++) {
        assert_true(learn(&peers, id, "127.0.0.1:1", true));
    }
    peer_table_forget(&peers, 2);
    peer_table_forget(&peers, 2);
    assert_int_equal(peers.count, 2);
    assert_null(peer_table_find(&peers, 2));
    assert_non_null(peer_table_find(&peers, 3));
    peer_table_deinit(&peers);
}

UNIT(test_peer_table__damaged_text_changes_nothing)
{
    static const char *const damaged[] = {
        "",
        "tenure-peers 3\n",
        "tenure-peers 1\nlife 1\n",
        "tenure-peers 1\npeer 0000000000000000 127.0.0.1:1\n",
        "tenure-peers 1\npeer 000000000000000g 127.0.0.1:1\n",
        "tenure-peers 1\npeer 0000000000000001\n",
        "tenure-peers 1\npeer 0000000000000001 \n",
        "tenure-peers 1\npeer 0000000000000001 a\npeer 0000000000000001 a\n",
        "tenure-peers 1\npeer 0000000000000001 a gone=0 wish=0 format_min=0 format_max=0 name= "
        "version= zone=\n",
        "tenure-peers 1\nself a b\n",
        "tenure-peers 1\n\n",
        "tenure-peers 2\nlife\n",
        "tenure-peers 2\nlife 1x\n",
        "tenure-peers 2\nlife 1099511627777\n",
        "tenure-peers 2\nlife 99999999999999999999\n",
        "tenure-peers 2\npeer 0000000000000001 a\n",
        "tenure-peers 2\npeer 0000000000000001 a gone=0 name= version= zone=\n",
        "tenure-peers 2\npeer 0000000000000001 a gone=0 wish=3 format_min=1 format_max=2 name= "
        "version= zone=\n",
        "tenure-peers 2\npeer 0000000000000001 a gone=0 wish=0 format_min=1 format_max=65536 name= "
        "version= zone=\n",
        "tenure-peers 2\npeer 0000000000000001 a gone= wish=0 format_min=1 format_max=2 name= "
        "version= zone=\n",
        "tenure-peers 2\npeer 0000000000000001 a gone=4294967296 wish=0 format_min=1 format_max=2 "
        "name= version= zone=\n",
        "tenure-peers 2\npeer 0000000000000001 a gone=0 wish=0 format_min=1 format_max=2 name= "
        "version= zone= more\n",
        "tenure-peers 2\npeer 0000000000000001 a gone=0 wish=0 format_min=1 format_max=2 name= "
        "version=\n",
        "tenure-peers 2\npeer 0000000000000001 a gone=0 wish=0 format_min=1 format_max=2 name= "
        "version=\t zone=\n",
        "tenure-peers 2\npeer 0000000000000001 a gone=0 wish=0 format_min=1 format_max=2 name= "
        "version= "
        "zone=zzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzz\n",
    };
    struct peer_table peers;
    peer_table_init(&peers);
    (void)learn(&peers, 5, "127.0.0.1:5", true);
    for (size_t i = 0; i < sizeof damaged / sizeof damaged[0]; i++) {
        assert_int_equal(peer_table_decode(&peers, slice_text(damaged[i])), STATUS_MALFORMED);
        assert_int_equal(peers.count, 1);
        assert_string_equal(peer_table_find(&peers, 5)->address, "127.0.0.1:5");
    }
    peer_table_deinit(&peers);
}
