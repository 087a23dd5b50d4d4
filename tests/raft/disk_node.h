/* One replica on a real directory, with raft_uv and a real loop, for tests that start and stop it.
 * Whatever fails to open, close or be done fails the test. */
#ifndef TESTS_RAFT_DISK_NODE_H_
#define TESTS_RAFT_DISK_NODE_H_

#include <uv.h>

#include "fsm/codec/command.h"
#include "raft/replica/replica.h"

struct disk_node {
    uv_loop_t loop;
    uv_check_t after_poll;
    uv_prepare_t before_poll;
    uv_timer_t timer;
    struct replica *replica;
    char why[256];
    bool closed;
    unsigned fatals;
};

/* As configured, but for the loop and a small reserve. */
[[nodiscard]] enum status disk_node_open_with(struct disk_node *node,
                                              const struct replica_config *config);

/* `token_floor`: what the wall clock gives; 0: it is of no use. */
[[nodiscard]] enum status disk_node_open_at(struct disk_node *node, const char *dir,
                                            uint64_t token_floor);

/* In order, and nothing may be left: no handle, no memory. */
void disk_node_close(struct disk_node *node);

void disk_node_wait_serving(struct disk_node *node);

/* Have it applied. Returns the origin where one was asked for. */
uint64_t disk_node_do(struct disk_node *node, const struct command *command);
uint64_t disk_node_open_origin(struct disk_node *node, uint64_t nonce);

/* Set-up and tear-down of cmocka: *state is the path of an empty directory, and it is removed. */
int disk_node_make_dir(void **state);
int disk_node_remove_dir(void **state);

#endif
