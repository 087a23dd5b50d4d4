/* What people ask of the cluster while everything else goes wrong, and what becomes of who is told
 * that it is no member any more: it ends, and its machine joins as a new node. */
#ifndef TESTS_SIM_SIM_MEMBERS_H_
#define TESTS_SIM_SIM_MEMBERS_H_

#include <stdint.h>

struct sim;
struct sim_node;

/* `cluster set`, while nothing goes wrong yet; and whether the node's state has it. */
void sim_members_design(struct sim_node *node);
bool sim_members_designed(const struct sim_node *node);

/* An order of some kind about some member, given to some node. False: nobody can take it. */
bool sim_members_order(struct sim *sim);

/* The leader takes a member out whose disk is lost. */
void sim_members_remove(struct sim_node *leader, uint64_t id);

/* Its process is about to end by itself: it is no member any more, or its name is taken. */
void sim_members_ends(struct sim_node *node);

/* Its process ends. */
void sim_members_died(struct sim_node *node);

#endif
