/* Writes and loads the permits of leases and the tickets in a snapshot; snapshot.h has the layout.
 */
#ifndef FSM_SNAPSHOT_SNAPSHOT_PERMITS_H_
#define FSM_SNAPSHOT_SNAPSHOT_PERMITS_H_

#include "fsm/base/mp_codec.h"
#include "fsm/fsm_state.h"

/* Append the last field of a lease's record, and the fields of a ticket's after its namespace. */
void snapshot_write_permits(const struct lease *lease, struct buf *out);
void snapshot_write_ticket(const struct ticket *ticket, uint32_t format, struct buf *out);

/* Returns an upper bound of the bytes that all permits and tickets take in a snapshot. */
size_t snapshot_permits_len_max(const struct fsm *fsm);

/* Read those fields and add them to the state. Return false if they are malformed. `ns` may be NULL
 * if the reader has failed. */
[[nodiscard]] bool snapshot_load_permits(struct fsm *fsm, struct lease *lease,
                                         struct mp_reader *reader);
[[nodiscard]] bool snapshot_load_ticket(struct fsm *fsm, struct lease_namespace *ns,
                                        struct mp_reader *reader);

#endif
