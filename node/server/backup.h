/* Serves a snapshot of the table in parts, for `tenure snapshot save`. */
#ifndef NODE_SERVER_BACKUP_H_
#define NODE_SERVER_BACKUP_H_

#include "node/api/service_node.h"
#include "node/cluster/base/context.h"

struct backup;

struct backup *backup_create(struct context *context);
void backup_destroy(struct backup *backup);

/* Fills in *out_part with the chunk of a lease table snapshot that a client requests for `tenure
 * snapshot save`. A request with snapshot number 0 begins a new snapshot, which must include the
 * log up to `index`. Implements `snapshot` of struct service_node. */
enum status backup_part(struct backup *backup, const struct proto_request *request, uint64_t index,
                        struct service_part *out_part);

/* Called on each tick. Frees the snapshot if no client has requested a chunk of it for a while. */
void backup_tick(struct backup *backup, uint64_t now_ns);

#endif
