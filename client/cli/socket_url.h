/* What the command line must know about a tenure:// URL in place of a socket's path. The library
 * parses and checks it. */
#ifndef CLIENT_CLI_SOCKET_URL_H_
#define CLIENT_CLI_SOCKET_URL_H_

#include "client/tenure.h"

/* Returns true if `socket`, which may be NULL, is such a URL. */
bool is_url(const char *socket);

/* Returns a copy of a valid URL in which the files have absolute paths, for a command that may
 * change its directory. The caller frees it. Returns NULL on failure. */
char *url_with_absolute_paths(const char *url);

/* Returns a line of advice for a failure of a client with a URL, or "" if its message needs none.
 * Returns NULL if the advice is the same as for a socket. */
const char *url_advice_for(const struct tenure_failure *failure);

/* Sets TENURE_SOCKET. The command may change its directory, so the path is made absolute if that
 * still fits a socket address. Returns false on failure. */
bool export_socket(const char *path);

#endif
