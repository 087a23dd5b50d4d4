/* Connections whose two ends are the product's TLS (node/net/tls/session.h), each with what its
 * node proves itself with at that moment.
 *
 * Greetings take no time of their own: dialling does. A payload is sealed when it is its turn on
 * the way, which is when it arrives, since what waits for that waits in clear in the product, too.
 * So nothing that happens depends on how long a signature is. */
#ifndef TESTS_SIM_SIM_TLS_H_
#define TESTS_SIM_SIM_TLS_H_

#include <stddef.h>
#include <stdint.h>

struct sim;
struct sim_arrival;
struct sim_node;
struct tls;

void sim_tls_create(struct sim *sim);
void sim_tls_destroy(struct sim *sim);

/* Whether the node can greet anybody, or be greeted. */
bool sim_tls_speaks(const struct sim_node *node);

/* Two nodes greet each other over a new connection of that number, which takes the place of the
 * pair's last one. False: one of them does not believe the other, and the one that dialled has
 * logged why. Whoever belongs to no cluster yet shows no certificate. */
bool sim_tls_greet(struct sim_node *dialled, struct sim_node *by, unsigned link);

/* Whether a stranger that shows this, and believes everybody, is taken for a member. */
bool sim_tls_admits(const struct sim_node *node, struct tls *stranger);

/* Whether the node's present CAs vouch for the certificate with which the peer linked. */
bool sim_tls_still_trusts(const struct sim_node *node, const struct sim_node *peer);

/* What has arrived goes through the connection. False: that is another one by now. */
bool sim_tls_carry(const struct sim_node *to, struct sim_arrival *arrival);

#endif
