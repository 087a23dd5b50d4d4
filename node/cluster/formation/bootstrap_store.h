/* The steps of bootstrap_state.h, carried out on this node's disk: its key, the file `charter`, and
 * at last its credentials and identity. A crash at any write leaves the node where it was before
 * the step, or where it is after it. */
#ifndef NODE_CLUSTER_FORMATION_BOOTSTRAP_STORE_H_
#define NODE_CLUSTER_FORMATION_BOOTSTRAP_STORE_H_

#include "node/cluster/formation/bootstrap_record.h"
#include "node/cluster/trust/keyring.h"

struct bootstrap_store;

struct bootstrap_store *bootstrap_store_create(struct context *context, struct address_book *book,
                                               struct keyring *keyring);
void bootstrap_store_destroy(struct bootstrap_store *store);

/* Reads the file, after keyring_open(); a member deletes it. An empty node without a charter draws
 * a new key, since the old one may be that of a voter whose log is lost. On failure, a sentence. */
NODISCARD enum status bootstrap_store_open(struct bootstrap_store *store, char *out_why,
                                           size_t why_len);

/* The charter on this node's disk; without founders if there is none. */
const struct bootstrap_record *bootstrap_store_record(const struct bootstrap_store *store);

/* Each returns NULL, or a sentence that says why the step was not taken. The node is empty. */

/* Makes a cluster's id and CA for these nodes, and stores them. */
const char *bootstrap_store_draft(struct bootstrap_store *store,
                                  const struct bootstrap_member *members, unsigned count);
const char *bootstrap_store_accept(struct bootstrap_store *store,
                                   const struct bootstrap_record *record);

/* Starts Raft as one of the charter's founders. */
const char *bootstrap_store_start(struct bootstrap_store *store,
                                  const struct bootstrap_record *record);

/* Starts without a log, with the certificate of a report; the node then asks to be admitted. */
const char *bootstrap_store_join(struct bootstrap_store *store,
                                 const struct bootstrap_record_report *report);

#endif
