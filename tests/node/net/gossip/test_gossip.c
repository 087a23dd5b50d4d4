/* Gossip on real sockets: a few nodes of one process on loopback find each other, a death and a new
 * address; strangers change nothing. How it goes with loss and hundreds is gossip_sim's. */
#include "node/net/gossip/gossip.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

#include "tests/node/drive.h"
#include "tests/unit.h"

#define NODES 4u

static const struct cluster_identity cluster = {.id = {7}, .generation = 1};

struct bed;

struct node {
    struct bed *bed;
    struct gossip *gossip; /* NULL: down */
    char address[32];
    uint64_t life;
    bool closed;
};

struct bed {
    struct loop *loop;
    struct seal_key key;
    struct node nodes[NODES]; /* number n has the id n + 1 */
    unsigned expected;        /* of others alive at each node that runs */
    const char *address;      /* that node 1 has at all the others */
};

/* A port that was free a moment ago. */
static void draw_address(char out_text[32])
{
    struct sockaddr_in name = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof name;
    int fd = socket(AF_INET, SOCK_DGRAM, 0);
    assert_int_equal(bind(fd, (struct sockaddr *)&name, sizeof name), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&name, &len), 0);
    (void)snprintf(out_text, 32, "127.0.0.1:%u", ntohs(name.sin_port));
    (void)close(fd);
}

static void on_changed(void *ctx, const struct swim_member *member)
{
    struct node *node = ctx;
    assert_true(member->id >= 1 && member->id <= NODES);
    assert_non_null(node->gossip);
}

/* The links of this test are function calls. */
static void on_exchange(void *ctx, uint64_t member_id)
{
    struct node *node = ctx;
    struct node *other = &node->bed->nodes[member_id - 1];
    struct buf table;
    buf_init(&table, PACKET_TABLE_LEN_MAX);
    if (other->gossip != nullptr) {
        gossip_write_table(node->gossip, &table);
        gossip_read_table(other->gossip, (uint64_t)(node - node->bed->nodes) + 1,
                          buf_slice(&table));
        buf_clear(&table);
        gossip_write_table(other->gossip, &table);
        gossip_read_table(node->gossip, member_id, buf_slice(&table));
    }
    buf_deinit(&table);
}

static void start(struct bed *bed, unsigned number)
{
    struct node *node = &bed->nodes[number];
    struct gossip_callbacks callbacks = {node, on_changed, on_exchange};
    struct gossip_options options = {
        .identity = &cluster,
        .self_id = number + 1,
        .boot_counter = ++node->life,
        .seed = number,
    };
    char why[GOSSIP_WHY_LEN];
    enum status status = STATUS_IN_USE;
    while (status == STATUS_IN_USE) {
        draw_address(node->address);
        status = gossip_open(bed->loop, node->address, &callbacks, why, &node->gossip);
    }
    if (status != STATUS_OK) {
        fail_msg("%s", why);
    }
    (void)snprintf(options.about.address, sizeof options.about.address, "%s", node->address);
    gossip_begin(node->gossip, &options);
    gossip_set_keys(node->gossip, &bed->key, 1);
}

static void on_closed(void *ctx)
{
    *(bool *)ctx = true;
}

static void stop(struct bed *bed, unsigned number)
{
    struct node *node = &bed->nodes[number];
    node->closed = false;
    gossip_close(node->gossip, on_closed, &node->closed);
    node->gossip = nullptr;
    assert_true(drive(bed->loop, drive_flag, &node->closed));
}

/* Tell a node of another one, as its peers file does. */
static void introduce(struct bed *bed, unsigned to, unsigned number)
{
    struct member_about about = {0};
    (void)snprintf(about.address, sizeof about.address, "%s", bed->nodes[number].address);
    gossip_know(bed->nodes[to].gossip, number + 1, &about, 0);
}

static void bed_open(struct bed *bed)
{
    *bed = (struct bed){0};
    seal_draw_key(&bed->key);
    assert_int_equal(loop_create(&bed->loop), STATUS_OK);
    for (unsigned i = 0; i < NODES; i++) {
        bed->nodes[i].bed = bed;
        start(bed, i);
    }
}

static void bed_close(struct bed *bed)
{
    for (unsigned i = 0; i < NODES; i++) {
        if (bed->nodes[i].gossip != nullptr) {
            stop(bed, i);
        }
    }
    loop_close(bed->loop);
    loop_destroy(bed->loop);
}

/* Everybody who runs sees as many others alive as expected, and the others dead. */
static bool agreed(void *ctx)
{
    const struct bed *bed = ctx;
    for (unsigned i = 0; i < NODES; i++) {
        if (bed->nodes[i].gossip == nullptr) {
            continue;
        }
        const struct swim *swim = gossip_swim(bed->nodes[i].gossip);
        unsigned alive = 0;
        for (uint32_t at = 0; at < swim_count(swim); at++) {
            const struct swim_member *member = swim_at(swim, at);
            alive += member->id != i + 1 && member->state == MEMBER_STATE_ALIVE ? 1 : 0;
        }
        const struct swim_member *second = swim_find(swim, 2);
        if (alive != bed->expected || swim_count(swim) != NODES ||
            (bed->address != nullptr && strcmp(second->about.address, bed->address) != 0)) {
            return false;
        }
    }
    return true;
}

UNIT(test_gossip__nodes_find_each_other_a_death_and_a_new_address)
{
    struct bed bed;
    bed_open(&bed);
    for (unsigned i = 1; i < NODES; i++) {
        introduce(&bed, i, 0); /* all know the first one, which knows nobody */
    }
    bed.expected = NODES - 1;
    assert_true(drive(bed.loop, agreed, &bed));
    stop(&bed, 1);
    bed.expected = NODES - 2;
    assert_true(drive(bed.loop, agreed, &bed));
    start(&bed, 1); /* elsewhere, and it knows one of the others */
    introduce(&bed, 1, 3);
    bed.expected = NODES - 1;
    bed.address = bed.nodes[1].address;
    assert_true(drive(bed.loop, agreed, &bed));
    bed_close(&bed);
}

static bool was_foreign(void *ctx)
{
    struct gossip_stats stats;
    gossip_stats(ctx, &stats);
    return stats.foreign >= 3;
}

/* X7, G7: what was not sealed with a key of ours is counted, named and never answered. */
UNIT(test_gossip__strangers_get_no_answer_X7)
{
    struct bed bed;
    bed_open(&bed);
    struct gossip *gossip = bed.nodes[0].gossip;
    struct seal_key other_key;
    seal_draw_key(&other_key);
    struct seal *stranger = seal_create(&cluster, 9, 1);
    seal_set_keys(stranger, &other_key, 1);
    struct buf datagram;
    buf_init(&datagram, 4096);
    seal_write(stranger, 1, slice_text("hello"), &datagram);

    unsigned port = 0;
    assert_int_equal(sscanf(bed.nodes[0].address, "127.0.0.1:%u", &port), 1);
    struct sockaddr_in name = {.sin_family = AF_INET,
                               .sin_port = htons((uint16_t)port),
                               .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int fd = socket(AF_INET, SOCK_DGRAM | SOCK_NONBLOCK, 0);
    assert_int_equal(connect(fd, (struct sockaddr *)&name, sizeof name), 0);
    static const uint8_t long_one[2000];
    assert_int_equal(send(fd, long_one, sizeof long_one, 0), sizeof long_one);
    assert_int_equal(send(fd, "hello", 5, 0), 5);
    assert_int_equal(send(fd, datagram.base, datagram.len, 0), datagram.len);
    assert_true(drive(bed.loop, was_foreign, gossip));
    struct gossip_stats stats;
    gossip_stats(gossip, &stats);
    assert_int_equal(stats.foreign_mark, seal_key_mark(&other_key));
    drive_for(bed.loop, 50);
    uint8_t answer[64];
    assert_int_equal(recv(fd, answer, sizeof answer, 0), -1);
    assert_int_equal(swim_count(gossip_swim(gossip)), 1);
    (void)close(fd);
    buf_deinit(&datagram);
    seal_destroy(stranger);
    bed_close(&bed);
}

/* G7: keys change while all run; for a while both are understood. */
UNIT(test_gossip__keys_change_without_a_stop_G7)
{
    struct bed bed;
    bed_open(&bed);
    for (unsigned i = 1; i < NODES; i++) {
        introduce(&bed, i, 0);
    }
    bed.expected = NODES - 1;
    assert_true(drive(bed.loop, agreed, &bed));
    struct seal_key keys[2] = {bed.key};
    seal_draw_key(&keys[1]);
    struct seal_key turned[2] = {keys[1], keys[0]};
    const struct seal_key *const steps[] = {keys, turned, turned};
    for (unsigned step = 0; step < 3; step++) {
        for (unsigned i = 0; i < NODES; i++) {
            gossip_set_keys(bed.nodes[i].gossip, steps[step], step == 2 ? 1 : 2);
            drive_for(bed.loop, 100);
            assert_true(agreed(&bed));
        }
    }
    for (unsigned i = 0; i < NODES; i++) {
        struct gossip_stats stats;
        gossip_stats(bed.nodes[i].gossip, &stats);
        assert_int_equal(stats.foreign, 0);
    }
    bed_close(&bed);
}

UNIT(test_gossip__an_address_that_is_taken_or_none_is_refused)
{
    struct bed bed;
    bed_open(&bed);
    struct gossip_callbacks callbacks = {&bed, on_changed, on_exchange};
    struct gossip *gossip = nullptr;
    char why[GOSSIP_WHY_LEN];
    assert_int_equal(gossip_open(bed.loop, bed.nodes[0].address, &callbacks, why, &gossip),
                     STATUS_IN_USE);
    assert_non_null(strstr(why, bed.nodes[0].address));
    assert_int_equal(gossip_open(bed.loop, "example:1", &callbacks, why, &gossip), STATUS_INVALID);
    bed_close(&bed);
}
