/* Reads the files of the bootstrap secret and of the ports' passwords again every second, so that
 * a new secret needs no restart. While a file is missing or invalid, its last secret stays in use.
 * Connections that have logged in stay open. */
#ifndef NODE_SERVER_BASE_SECRET_FILES_H_
#define NODE_SERVER_BASE_SECRET_FILES_H_

#include "node/api/resp/resp.h"
#include "node/server/base/web.h"

struct secret_files;

/* Borrows the modules that use the secrets; `web` and `resp` are NULL if their port is off. */
struct secret_files *secret_files_open(struct cluster *cluster, struct web *web, struct resp *resp);

/* Returns the path and the fault of a file that was missing or invalid when it was last read, or
 * NULL if there is none. `files` may be NULL. */
const char *secret_files_why_retained(const struct secret_files *files);

/* Uses none of the borrowed modules after this call. Frees `files` and calls `cb` once no read is
 * running, which may be within this call. */
void secret_files_close(struct secret_files *files, void (*cb)(void *ctx), void *ctx);

#endif
