/* A simulated node among others, kept there by the product's own code: node/cluster/ and
 * node/net/gossip/gossip.c, compiled as they are on the seams of sim_seams.h.
 *
 * sim_glue.c stands in for dns.c, and for node/server/node.c: it owns the context and drives
 * cluster.h. */
#ifndef TESTS_SIM_SIM_GLUE_H_
#define TESTS_SIM_SIM_GLUE_H_

#include "tests/sim/sim.h"

/* A process has a replica and a dispatcher now; it is about to lose them; it has. */
void sim_glue_open(struct sim_node *node);
void sim_glue_closing(struct sim_node *node);
void sim_glue_close(struct sim_node *node);

/* SIGTERM: the node hands over, drains and ends. Does nothing unless it is running. */
void sim_glue_stop(struct sim_node *node);

/* Found a cluster here. */
void sim_glue_found(struct sim_node *node);

/* The replica's callback; the end of a turn. */
void sim_glue_on_view(struct sim_node *node);
void sim_glue_turned(struct sim_node *node);

/* What the network has brought, and this end's connection knows of. */
void sim_glue_arrive(struct sim_node *node, const struct sim_arrival *arrival);

/* It has dialled the other one in vain. */
void sim_glue_refused(struct sim_node *node, const struct sim_node *other, const char *why);

/* Whether the node would dial the other one where that is now. */
bool sim_glue_finds(const struct sim_node *node, const struct sim_node *other);

/* It knows that it is a member. */
bool sim_glue_is_member(const struct sim_node *node);

/* --- sim_seams.c */

/* The file in which newcomers look for a join token. */
#define SIM_SEAMS_TOKEN "/token"

void sim_seams_directory(struct sim_node *node, char *out_path, size_t len);

/* When no event is left. */
void sim_seams_free_timers(struct sim *sim);

/* The disk is lost. */
void sim_seams_wipe(struct sim_node *node);

/* Deletes each file beside the log whose bit is set in `bits`. */
void sim_seams_delete_some(struct sim_node *node, uint64_t bits);

/* Its files become those of the other one. */
void sim_seams_copy(struct sim_node *node, struct sim_node *from);

/* Write down where the node is reached, after a move. */
void sim_seams_address(struct sim_node *node);

void sim_seams_datagram(struct sim_node *node, unsigned from, struct slice bytes);

#endif
