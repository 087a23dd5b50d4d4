/* Translates libraft's error codes into Tenure's statuses. */
#ifndef RAFT_GUARD_STATUS_MAP_H_
#define RAFT_GUARD_STATUS_MAP_H_

#include "fsm/base/status.h"

/* Returns the status for a libraft result code: STATUS_OK for 0, and STATUS_INTERNAL for codes that
 * Tenure does not expect. For raft_apply(), raft_barrier() and their callbacks, the status also
 * tells whether the entry may have been executed: it may after LEADERSHIPLOST and CANCELED, and was
 * not after NOTLEADER and NOSPACE. */
enum status status_from_raft(int code);

/* Returns true if `code` from raft_apply() is an ordinary refusal. Any other error means that
 * libraft's state no longer matches its log, and the node must stop. */
bool status_raft_apply_refused(int code);

#endif
