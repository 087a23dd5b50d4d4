/* The joining node's side of becoming a member; admission.h is the leader's.
 *
 * First the node gets the cluster's identity: with TLS in the reply to its JOIN, together with a
 * certificate; in plaintext from the first seed that answers. Then it sends ADMIT until a leader
 * says that it is a member. */
#ifndef NODE_CLUSTER_JOIN_H_
#define NODE_CLUSTER_JOIN_H_

#include "node/cluster/seeds.h"

struct join;

struct join *join_create(struct context *context, struct address_book *book, struct roster *roster,
                         struct keyring *keyring, struct seeds *seeds);
void join_destroy(struct join *join);

/* Reads the join token and checks that the configuration lets this node join; `is_new` if it has
 * never been in a cluster. Writes nothing. On failure, a sentence. */
NODISCARD enum status join_check(struct join *join, bool is_new, char *out_why, size_t why_len);

/* Prepares the JOIN request, or begins to wait for the token's file; after keyring_open(). On
 * failure, a sentence. INVALID: bad configuration. INCOMPATIBLE: a token of another cluster. */
NODISCARD enum status join_open(struct join *join, char *out_why, size_t why_len);

/* Closes all links and joins once more, with the keyring's new key. */
void join_restart(struct join *join);

/* With each tick: looks for an awaited token. True when it has just been accepted. */
bool join_poll_token(struct join *join);

/* With each tick: a node that is joining, or an ephemeral one that reaches no leader, reads its
 * token file again. It uses a new token from then on. If that token is for another cluster than the
 * one it was in, it stops with NODE_EXIT_FAILED. True when there are new seeds to resolve. */
bool join_refresh_token(struct join *join);
bool join_can_refresh_token(const struct join *join);

/* When a member last answered this node's JOIN; 0: none has. */
uint64_t join_answered_ns(const struct join *join);

/* With each tick: logs once a minute that no seed answers. */
void join_tick(struct join *join, uint64_t now_ns);

/* Sends ADMIT to the leader, or to all peers if none is known. */
void join_request_admission(struct join *join);
void join_on_admit_reply(struct join *join, struct slice payload);

/* As on_joined, on_cluster_met and on_refused of struct link_callbacks. A leader's repeated refusal
 * of the token stops the node. */
void join_on_reply(struct join *join, const char *address, struct slice payload);
void join_on_cluster_met(struct join *join, const struct cluster_identity *identity,
                         uint64_t peer_id, const char *address);
void join_on_link_refused(struct join *join, const char *address, const char *why, bool dialled);

/* This node is in no cluster, and no seed has answered it for a while. */
bool join_is_unanswered(const struct join *join);

/* Why a seed refused this node in the last ten seconds, or why its token is unusable; else NULL. */
const char *join_why_refused(const struct join *join);

/* While this node knows no leader: the address and the reason of a link that it dialled in the last
 * ten seconds, and that failed over either end's certificate; else NULL. */
const char *join_why_certificate_refused(const struct join *join);

#endif
