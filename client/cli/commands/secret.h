/* Files that hold one random secret. */
#ifndef CLIENT_CLI_COMMANDS_SECRET_H_
#define CLIENT_CLI_COMMANDS_SECRET_H_

/* Writes a new secret to `path`, unless that file has content. Returns false with errno set. */
bool secret_ensure(const char *path);

#endif
