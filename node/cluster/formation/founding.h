/* The steps of muster.h, carried out on this node's disk: its key, the file `charter`, and at last
 * its credentials and identity. A crash at any write leaves the node where it was before the step,
 * or where it is after it. */
#ifndef NODE_CLUSTER_FORMATION_FOUNDING_H_
#define NODE_CLUSTER_FORMATION_FOUNDING_H_

#include "node/cluster/formation/charter.h"
#include "node/cluster/trust/keyring.h"

struct founding;

struct founding *founding_create(struct context *context, struct address_book *book,
                                 struct keyring *keyring);
void founding_destroy(struct founding *founding);

/* Reads the file, after keyring_open(); a member deletes it. An empty node without a charter draws
 * a new key, since the old one may be that of a voter whose log is lost. On failure, a sentence. */
NODISCARD enum status founding_open(struct founding *founding, char *out_why, size_t why_len);

/* The charter on this node's disk; without founders if there is none. */
const struct charter *founding_charter(const struct founding *founding);

/* Each returns NULL, or a sentence that says why the step was not taken. The node is empty. */

/* Makes a cluster's id and CA for these nodes, and stores them. */
const char *founding_draft(struct founding *founding, const struct charter_seat *seats,
                           unsigned count);
const char *founding_pledge(struct founding *founding, const struct charter *charter);

/* Starts Raft as one of the charter's founders. */
const char *founding_start(struct founding *founding, const struct charter *charter);

/* Starts without a log, with the certificate of a report; the node then asks to be admitted. */
const char *founding_join(struct founding *founding, const struct charter_report *report);

#endif
