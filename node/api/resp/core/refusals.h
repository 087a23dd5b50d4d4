/* Keeps account of the commands, transactions and scripts that the Redis port refuses because it
 * does not offer them. Some lock clients hide that error, and go on without their lock, so the node
 * has to tell its operator. Pure. */
#ifndef NODE_API_RESP_CORE_REFUSALS_H_
#define NODE_API_RESP_CORE_REFUSALS_H_

#include "node/api/resp/core/script_cache.h"

#define RESP_NAME_LEN 24u

/* The count of refusals, and the last one. Nothing here contains a key or a value. */
struct resp_refusals {
    uint64_t count;
    uint64_t script_count;
    char command[RESP_NAME_LEN];
    char digest[RESP_DIGEST_LEN + 1]; /* of its script; empty if it had none */
    char why[160];                    /* the beginning of the error reply */
};

/* Writes the name by which a refusal of this command is reported: the name in lower case, or `?` if
 * it looks like no command's. */
void resp_refusals_name(struct slice name, char out_name[RESP_NAME_LEN]);

/* Returns true if the error `reply` only tells a client that something it probes for is missing. A
 * healthy client gets such errors on each connection. */
bool resp_refusals_answers_probe(const char *command, struct slice reply);

/* Records a command if `reply`, which the node itself wrote, refuses it. Returns true if it did. */
bool resp_refusals_note(struct resp_refusals *refusals, const char *command, const char *digest,
                        struct slice reply);

#endif
