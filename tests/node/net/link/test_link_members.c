/* Links between members of one cluster: they come up at both ends, one for each pair, and go on
 * wherever the other has moved. */
#include "node/net/link/links.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "tests/node/net/link/link_bed.h"
#include "tests/unit.h"

LINK_UNIT_ALSO_TLS(test_link__comes_up_at_both_ends_and_carries_frames)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *b = bed_start(bed, 1, 2, &bed_identity);
    assert_false(bed_send(a, b, false, 1, 8)); /* no link yet */
    assert_int_equal(bed_stats(a).dropped, 1);
    bed_introduce(a, b);
    assert_true(bed_linked(a, b));
    assert_string_equal(links_peer_address(b->links, 1), links_address(a->links));
    assert_true(bed_send(a, b, false, 5, 8));
    assert_true(bed_send(b, a, false, 6, 1000));
    drive_for(bed->loop, 20);
    assert_int_equal(b->frames, 1);
    assert_int_equal(b->last_sequence, 5);
    assert_int_equal(b->last_type, FRAME_TYPE_QUERY_REPLY);
    assert_int_equal(a->frames, 1);
    assert_int_equal(a->frame_bytes, 1000);
    uint64_t ids[4];
    assert_int_equal(links_peers(a->links, ids, 4), 1);
    assert_int_equal(ids[0], 2);
    assert_null(links_peer_address(a->links, 9));
}

LINK_UNIT_ALSO_TLS(test_link__two_that_dial_each_other_keep_one_connection)
{
    struct link_bed *bed = *state;
    for (unsigned round = 0; round < 20; round++) {
        struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
        struct bed_node *b = bed_start(bed, 1, 2, &bed_identity);
        if (round % 2 == 0) {
            bed_introduce(a, b);
            bed_introduce(b, a);
        } else {
            /* By seeds neither knows whom it dials, so nobody yields. */
            links_add_seed(a->links, links_address(b->links));
            links_add_seed(b->links, links_address(a->links));
        }
        assert_true(bed_linked(a, b));
        drive_for(bed->loop, 20);
        assert_true(bed_linked(a, b));
        unsigned ups = a->up[2];
        assert_true(ups <= 2);
        drive_for(bed->loop, round == 19 ? 600 : 10);
        assert_int_equal(a->up[2], ups); /* no flapping */
        assert_int_equal(a->up[2], a->down[2] + 1);
        assert_int_equal(b->up[1], b->down[1] + 1);
        assert_int_equal(bed_stats(a).up, 1);
        assert_int_equal(a->refused + b->refused, 0);
        assert_true(bed_send(a, b, false, 1, 8));
        assert_true(bed_send(b, a, false, 1, 8));
        drive_for(bed->loop, 10);
        assert_int_equal(a->frames, 1);
        assert_int_equal(b->frames, 1);
        bed_stop(a);
        bed_stop(b);
    }
}

LINK_UNIT_ALSO_TLS(test_link__three_nodes_are_all_linked)
{
    struct link_bed *bed = *state;
    struct bed_node *nodes[3];
    for (unsigned i = 0; i < 3; i++) {
        nodes[i] = bed_start(bed, i, 10 + i, &bed_identity);
    }
    for (unsigned i = 0; i < 3; i++) {
        for (unsigned j = 0; j < 3; j++) {
            if (i != j) {
                bed_introduce(nodes[i], nodes[j]);
            }
        }
    }
    for (unsigned i = 0; i < 3; i++) {
        assert_true(bed_linked(nodes[i], nodes[(i + 1) % 3]));
        assert_int_equal(bed_stats(nodes[i]).refused, 0);
    }
}

static bool is_down(void *ctx)
{
    struct bed_node *node = ctx;
    return node->down[2] > 0;
}

LINK_UNIT_ALSO_TLS(test_link__a_peer_that_stops_is_down_at_once_and_back_when_it_returns)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start_pair(bed);
    struct bed_node *b = &bed->nodes[1];
    bed_stop(b);
    uint64_t start_ns = loop_clock_ns();
    assert_true(drive(bed->loop, is_down, a));
    /* Not by silence, which takes 2 s. */
    assert_true(loop_clock_ns() - start_ns < ms_to_ns(1700));
    assert_false(links_peer_up(a->links, 2));

    b = bed_start(bed, 1, 2, &bed_identity); /* on another port: it dials us */
    bed_introduce(b, a);
    assert_true(bed_linked(a, b));
    assert_string_equal(links_peer_address(a->links, 2), links_address(b->links));
}

/* Gives the second node's own loop a turn, too. */
static bool is_linked_across_loops(void *ctx)
{
    struct bed_node **pair = ctx;
    (void)uv_run(loop_uv(pair[1]->bed->loop), UV_RUN_NOWAIT);
    return links_peer_up(pair[0]->links, pair[1]->id);
}

LINK_UNIT_ALSO_TLS(test_link__a_restarted_peer_replaces_its_dead_connection)
{
    struct link_bed *bed = *state;
    struct link_bed machine;
    bed_open(&machine);
    machine.sealed = bed->sealed;
    machine.authority = bed->authority;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *pair[] = {a, bed_start(&machine, 0, 2, &bed_identity)};
    bed_introduce(a, pair[1]);
    assert_true(drive(bed->loop, is_linked_across_loops, pair));
    /* A second run of node 2, while the first one's connection, dialled by the lower id, still
     * looks alive: as after a power cut of its machine, whose loop gets no more turns. */
    struct bed_node *again = bed_start(bed, 2, 2, &bed_identity);
    bed_introduce(again, a);
    assert_true(bed_linked(again, a));
    assert_true(a->down[2] >= 1);
    assert_int_equal(again->yields + a->twins, 0);
    machine.sealed = false; /* the CA is the bed's */
    bed_close(&machine);
}

/* M13: found by a seed, while we look for it where it was. */
UNIT_WITH(test_link__a_peer_that_moved_is_where_it_says, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *b = bed_start(bed, 1, 2, &bed_identity);
    links_add_peer(a->links, 2, "127.0.0.1:1");
    links_add_seed(a->links, links_address(b->links));
    assert_true(bed_linked(a, b));
    assert_string_equal(links_peer_address(a->links, 2), links_address(b->links));
}

/* M13: a host that gets another address under a running node. */
UNIT_WITH(test_link__who_moves_while_it_runs_tells_its_peers, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start_pair(bed);
    struct bed_node *b = &bed->nodes[1];
    struct link_self self = {.node_id = 2, .identity = bed_identity, .address = "127.0.0.1:1"};
    assert_true(links_move(b->links, self.address));
    links_set_self(b->links, &self);
    assert_int_equal(b->down[1], 1);
    assert_true(bed_linked(a, b));
    assert_string_equal(links_peer_address(a->links, 2), "127.0.0.1:1");
    links_set_self(b->links, &self);
    assert_int_equal(b->down[1], 1); /* nothing new */
}

static bool has_dialled(void *ctx)
{
    struct link_stats stats;
    link_stats(ctx, &stats);
    return stats.dialled > 0;
}

static void set_flag(void *ctx)
{
    *(bool *)ctx = true;
}

UNIT_WITH(test_link__nobody_is_dialled_before_there_is_an_address_to_tell,
          bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    struct links *links = nullptr;
    char why[256];
    struct link_callbacks callbacks = {0};
    struct link_config config = {.listen = "127.0.0.1:0", .moves = true, .timeouts = bed->timeouts};
    assert_int_equal(links_open(bed->loop, &config, &callbacks, why, &links), STATUS_OK);
    assert_string_equal(links_address(links), "");
    assert_true(links_try_seed(links, links_address(a->links)));
    assert_false(links_try_seed(links, "10.0.0.1:1"));
    drive_for(bed->loop, 50);
    assert_false(has_dialled(links));
    static const char *const rows[] = {"10.0.0.1:1", "127.0.0.1:0", "0.0.0.0:1", "host:1", ""};
    for (unsigned i = 0; i < 5; i++) {
        assert_false(links_move(links, rows[i]));
    }
    struct link_self self = {.node_id = 2, .identity = bed_identity, .address = "127.0.0.1:1"};
    assert_true(links_move(links, self.address));
    assert_string_equal(links_address(links), self.address);
    links_set_self(links, &self);
    assert_true(drive(bed->loop, has_dialled, links));
    bool closed = false;
    links_close(links, set_flag, &closed);
    assert_true(drive(bed->loop, drive_flag, &closed));
}

/* M2: a machine that lost its disk joins anew, and others still know who was there before. */
UNIT_WITH(test_link__who_was_there_before_costs_no_link, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start_pair(bed);
    struct bed_node *b = &bed->nodes[1];
    links_add_peer(a->links, 9, links_address(b->links));
    drive_for(bed->loop, 2500); /* a refused address is tried again after 1 s */
    assert_int_equal(a->refused, 0);
    assert_int_equal(a->down[2] + b->down[1], 0);
    bed_stop(b); /* now somebody else may be there */
    struct link_stats before;
    struct link_stats after;
    link_stats(a->links, &before);
    drive_for(bed->loop, 2500);
    link_stats(a->links, &after);
    assert_true(after.dialled > before.dialled + 1);
}

UNIT_WITH(test_link__removing_a_peer_and_another_self_close_links, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start_pair(bed);
    struct bed_node *b = &bed->nodes[1];
    links_remove_peer(a->links, 2);
    assert_int_equal(a->down[2], 1);
    assert_null(links_peer_address(a->links, 2));
    assert_true(bed_linked(a, b)); /* the other end dials again */

    struct link_self self = {.node_id = 1, .identity = bed_foreign};
    links_set_self(a->links, &self);
    assert_int_equal(a->down[2], 2);
    assert_true(drive(bed->loop, bed_was_refused, a));
    assert_true(drive(bed->loop, bed_was_refused, b));
}

/* --- addresses and ids that are wrong */

LINK_UNIT_ALSO_TLS(test_link__does_not_link_with_itself_nor_with_its_own_id)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    links_add_seed(a->links, links_address(a->links));
    assert_true(drive(bed->loop, bed_was_refused, a));
    assert_string_equal(a->why, "node 0000000000000001 connected to itself");
    links_clear_seeds(a->links);
    links_add_peer(a->links, 1, "127.0.0.1:1");
    assert_null(links_peer_address(a->links, 1));

    struct bed_node *other = bed_start(bed, 1, 1, &bed_identity); /* a copied data directory */
    links_add_seed(other->links, links_address(a->links));
    assert_true(drive(bed->loop, bed_was_refused, other));
    assert_string_equal(other->why, "node id 0000000000000001 is taken by another node");
    assert_int_equal(a->up[1] + other->up[1], 0);
}

LINK_UNIT_ALSO_TLS(test_link__an_address_of_another_node_is_told_and_not_believed)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *b = bed_start(bed, 1, 2, &bed_identity);
    links_add_peer(a->links, 9, links_address(b->links));
    assert_true(drive(bed->loop, bed_was_refused, a));
    assert_string_equal(a->why,
                        "node 0000000000000009 was expected there, found node 0000000000000002");
    assert_int_equal(a->up[9], 0);
}

UNIT_WITH(test_link__an_address_that_may_not_be_used_is_refused, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    static const char *const rows[] = {"10.0.0.1:1", "127.0.0.1:0", "0.0.0.0:1", "host:1", ""};
    for (unsigned i = 0; i < 5; i++) {
        a->refused = 0;
        links_add_peer(a->links, 5, rows[i]);
        links_add_seed(a->links, rows[i]);
        assert_int_equal(a->refused, 2);
        assert_null(links_peer_address(a->links, 5));
    }
    struct links *links = nullptr;
    char why[256];
    struct link_callbacks callbacks = {0};
    struct link_config config = {.listen = "0.0.0.0:0"};
    assert_int_equal(links_open(bed->loop, &config, &callbacks, why, &links), STATUS_INVALID);
    assert_string_equal(why, "0.0.0.0:0: is not a loopback address: needs insecure_network");
    config = (struct link_config){.listen = links_address(a->links)};
    assert_int_equal(links_open(bed->loop, &config, &callbacks, why, &links), STATUS_IN_USE);
    assert_non_null(strstr(why, "address already in use"));
}

/* --- peers that have connected to us (M7) ----------------------------------------------------- */

/* As struct transport tells it of node 2. */
static bool is_one_way(struct bed_node *node)
{
    struct transport transport = links_transport(node->links);
    return transport.one_way(transport.ctx, 2);
}

static bool has_found(void *ctx)
{
    return links_peer_up(((struct bed_node *)ctx)->links, 2) && !is_one_way(ctx);
}

static bool has_missed(void *ctx)
{
    return links_peer_one_way(((struct bed_node *)ctx)->links, 2);
}

static bool has_found_or_missed(void *ctx)
{
    return has_found(ctx) || has_missed(ctx);
}

/* Node 2 links with node 1 and says that it is at that address. */
static void come_from(struct link_bed *bed, const char *address)
{
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *b = bed_start(bed, 1, 2, &bed_identity);
    struct link_self self = {.node_id = 2, .identity = bed_identity};
    (void)snprintf(self.address, sizeof self.address, "%s",
                   address == nullptr ? links_address(b->links) : address);
    links_set_self(b->links, &self);
    bed_introduce(b, a);
    assert_true(bed_linked(a, b));
}

LINK_UNIT_ALSO_TLS(test_link__m7_a_peer_is_found_where_it_says_beside_its_link)
{
    struct link_bed *bed = *state;
    struct bed_node *a = &bed->nodes[0];
    struct bed_node *b = &bed->nodes[1];
    come_from(bed, nullptr);
    assert_true(is_one_way(a)); /* until it is shown */
    assert_false(links_peer_one_way(a->links, 2));
    assert_true(drive(bed->loop, has_found, a));
    uint64_t dialled = bed_stats(a).dialled;
    drive_for(bed->loop, 600);
    assert_int_equal(bed_stats(a).dialled, dialled); /* once is enough */
    assert_int_equal(a->up[2] + b->up[1], 2);
    assert_int_equal(a->refused + b->refused + a->generations + b->met, 0);

    /* After its link nothing is known any more. */
    bed_stop(b);
    drive_for(bed->loop, 50);
    b = bed_start(bed, 1, 2, &bed_identity);
    struct link_self self = {.node_id = 2, .identity = bed_identity, .address = "127.0.0.1:1"};
    links_set_self(b->links, &self);
    bed_introduce(b, a);
    assert_true(drive(bed->loop, has_missed, a));
}

LINK_UNIT_ALSO_TLS(test_link__m7_a_peer_that_is_elsewhere_keeps_its_link_and_is_one_way)
{
    struct link_bed *bed = *state;
    struct bed_node *a = &bed->nodes[0];
    struct bed_node *b = &bed->nodes[1];
    struct bed_node *other = bed_start(bed, 2, 3, &bed_identity);
    const char *const wrong[] = {"127.0.0.1:1", links_address(other->links)};
    for (unsigned i = 0; i < 2; i++) {
        come_from(bed, wrong[i]);
        bed_introduce(other, a);
        assert_true(drive(bed->loop, has_missed, a));
        drive_for(bed->loop, 600);
        assert_true(is_one_way(a) && has_missed(a));
        assert_int_equal(a->up[2] + b->up[1], 2);
        assert_true(bed_linked(a, other));
        assert_int_equal(a->down[3], 0);
        assert_int_equal(a->refused + b->refused + other->refused, 0); /* not at each try */
        links_add_peer(a->links, 2, links_address(b->links));
        assert_true(drive(bed->loop, has_found, a));
        assert_false(has_missed(a));
        assert_int_equal(a->up[2] + b->up[1], 2);
        bed_stop(a);
        bed_stop(b);
    }
}

/* A connection to where the peer was ends when it is elsewhere already. */
UNIT_WITH(test_link__m7_a_new_address_is_not_blamed_for_the_old_one, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = &bed->nodes[0];
    struct sockaddr_in name = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof name;
    char address[LINK_ADDRESS_LEN_MAX];
    int silent = socket(AF_INET, SOCK_STREAM, 0);
    assert_int_equal(bind(silent, (struct sockaddr *)&name, len), 0);
    assert_int_equal(listen(silent, 8), 0);
    assert_int_equal(getsockname(silent, (struct sockaddr *)&name, &len), 0);
    (void)snprintf(address, sizeof address, "127.0.0.1:%u", ntohs(name.sin_port));
    come_from(bed, address);
    assert_true(drive(bed->loop, has_dialled, a->links));
    links_add_peer(a->links, 2, links_address(bed->nodes[1].links));
    assert_int_equal(close(silent), 0);
    assert_true(drive(bed->loop, has_found_or_missed, a));
    assert_true(has_found(a));
}

/* M13: a name leads to one address of a peer that tells another one. */
LINK_UNIT_ALSO_TLS(test_link__an_address_that_is_tried_costs_no_link)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *b = bed_start(bed, 1, 2, &bed_identity);
    struct link_self self = {.node_id = 2, .identity = bed_identity, .address = "127.0.0.1:1"};
    links_set_self(b->links, &self);
    assert_true(links_try_seed(a->links, links_address(b->links)));
    assert_true(bed_linked(a, b));
    uint64_t accepted = bed_stats(b).accepted;
    assert_true(links_try_seed(a->links, links_address(b->links)));
    drive_for(bed->loop, 100);
    assert_true(bed_stats(b).accepted > accepted);
    assert_int_equal(a->up[2] + b->up[1], 2);
    assert_int_equal(a->refused + b->refused, 0);
}
