/* What task.c and task_transaction.c share. */
#ifndef NODE_API_RESP_TASK_INTERNAL_H_
#define NODE_API_RESP_TASK_INTERNAL_H_

#include "node/api/resp/task.h"

/* Prepares task->request, on the action's key and without further arguments. */
void resp_task_ask(struct resp_task *task, enum proto_method method);

/* Returns the lease in the reply to a read of one key, or NULL if the key has none. */
static inline const struct lease_view *resp_lease_read(const struct proto_reply *reply)
{
    return reply->leases[0].key.base != nullptr ? &reply->leases[0] : nullptr;
}

/* These start a transaction, and continue it with a successful reply or with the answer of the Lua
 * process. They return as resp_task_step() does. */
bool resp_attempt_begin(struct resp_task *task, struct resp_table *table,
                        struct resp_writer *writer);
bool resp_attempt_step(struct resp_task *task, struct resp_table *table,
                       const struct proto_reply *reply, struct resp_writer *writer);
bool resp_attempt_ran(struct resp_task *task, struct resp_table *table,
                      const struct lua_message *answer, struct resp_writer *writer);

#endif
