/* What the keeper and tests need beside the public interface: what a client is, and one on an io of
 * their own. */
#ifndef CLIENT_CLIENT_H_
#define CLIENT_CLIENT_H_

#include <stdatomic.h>

#include "client/io.h"
#include "client/tenure.h"

#define CLIENT_IDLE_MAX 64u /* connections that are kept while no call uses them */

struct made_owner;
struct seat;

struct tenure_client {
    const struct io *io;
    char *socket;
    char *ns;
    char *owner; /* NULL: made for each process */
    uint64_t deadline_ms;
    _Atomic(struct made_owner *) made;
    _Atomic uint32_t last_id;
    _Atomic(struct seat *) idle[CLIENT_IDLE_MAX];
    _Atomic(struct seat *) idle_bulk; /* see seat.h */
};

/* How long a call may last that is given this long; 0: the client says it. INVALID: nobody may. */
enum tenure_error client_deadline(const struct tenure_client *client, uint64_t given_ms,
                                  uint64_t *out_ms, struct tenure_failure *out_failure);

/* As tenure_client_create; borrows `io`. */
enum tenure_error client_create_with(const struct io *io, const struct tenure_options *options,
                                     struct tenure_client **out_client,
                                     struct tenure_failure *out_failure);

#endif
