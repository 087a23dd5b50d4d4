/* Carries out the steps of bootstrap_state.h on this node's disk: writes its key, the bootstrap
 * record (the file `charter`), and finally its credentials and identity. A crash at any write
 * leaves the node in the state before the step or in the state after it. */
#ifndef NODE_CLUSTER_FORMATION_BOOTSTRAP_STORE_H_
#define NODE_CLUSTER_FORMATION_BOOTSTRAP_STORE_H_

#include "node/cluster/formation/bootstrap_record.h"
#include "node/cluster/trust/keyring.h"

struct bootstrap_store;

struct bootstrap_store *bootstrap_store_create(struct context *context, struct address_book *book,
                                               struct keyring *keyring);
void bootstrap_store_destroy(struct bootstrap_store *store);

/* Reads the stored bootstrap record (a new cluster's id and initial voters); a node that is already
 * a member deletes it instead. An empty node without a record generates a new key, since the old
 * key may belong to a voter whose log is lost. Call it after keyring_open(). On failure, writes the
 * reason to `out_why`. */
[[nodiscard]] enum status bootstrap_store_open(struct bootstrap_store *store, char *out_why,
                                               size_t why_len);

/* Returns the bootstrap record (a new cluster's id, initial voters and credentials) on this node's
 * disk. Its `count` of voters is 0 if there is none. */
const struct bootstrap_record *bootstrap_store_record(const struct bootstrap_store *store);

/* The functions below require a node that is in no cluster. Each returns NULL on success, or else
 * the reason why the step was not taken. */

/* Creates a bootstrap record for `members`, with a new cluster id and CA, and stores it. Returns
 * NULL, or the reason for a failure. */
const char *bootstrap_store_draft(struct bootstrap_store *store,
                                  const struct bootstrap_member *members, unsigned count);
const char *bootstrap_store_accept(struct bootstrap_store *store,
                                   const struct bootstrap_record *record);

/* Starts Raft as one of the record's initial voters. Returns NULL, or the reason for a failure. */
const char *bootstrap_store_start(struct bootstrap_store *store,
                                  const struct bootstrap_record *record);

/* Enters an existing cluster with the certificate in `report` and no log; the node then asks to be
 * admitted. Returns NULL, or the reason for a failure. */
const char *bootstrap_store_join(struct bootstrap_store *store,
                                 const struct bootstrap_record_report *report);

#endif
