/* Explains why this user cannot open a node's socket. */
#ifndef CLIENT_CLI_SOCKET_ACCESS_H_
#define CLIENT_CLI_SOCKET_ACCESS_H_

/* Prints to standard error what keeps this user from the socket at `path`, and the remedy. */
void socket_access_advise(const char *path);

#endif
