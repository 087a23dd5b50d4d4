/* The calls of gateways on their way through a node's socket.
 *
 * A hang-up reaches the node after a drawn delay. Meanwhile the call goes on, and the node may read
 * the caller's next request, even before it reads the call that was given up. But a node looks for
 * hang-ups before each dispatch_turn(), so it knows of this one before it dispatches that request.
 * It then lets the call go first for one turn, or cancels it at once as an in-process one. */
#ifndef TESTS_SIM_SIM_SOCKET_H_
#define TESTS_SIM_SIM_SOCKET_H_

#include "tests/sim/sim.h"

#define SIM_SOCKET_KEYS_MAX 4u

struct sim_socket_call;

/* Writes a copy of the call into the node's socket. `call` names the caller: it is the same for all
 * its calls, and its on_done gets the reply. The result is valid until the caller hangs up, the
 * call is refused or delivered, or the node dies. */
struct sim_socket_call *sim_socket_write(struct sim_node *node, struct dispatch_call *call);

/* The node reads the call. Returns what dispatch_submit() does. */
enum status sim_socket_read(struct sim_socket_call *sent);

void sim_socket_hang_up(struct sim_socket_call *sent);
void sim_socket_delivered(struct sim_socket_call *sent, bool wholly);

/* Act on the hang-ups that have reached the node, before and after each dispatch_turn(). */
void sim_socket_before_turn(struct sim_node *node);
void sim_socket_after_turn(struct sim_node *node);

void sim_socket_node_died(struct sim_node *node);

/* True if the call has waited out a refusal. Only such calls take turns for their key. */
bool sim_socket_was_refused(const struct sim_socket_call *sent);

#endif
