/* The password of a development cluster, as it stands in the URLs that `cluster dev` prints. */
#ifndef CLIENT_CLI_COMMANDS_DEV_PASSWORD_H_
#define CLIENT_CLI_COMMANDS_DEV_PASSWORD_H_

#define DEV_PASSWORD_LEN_MAX 512u /* as in a node */
#define DEV_PASSWORD_SIZE    (3 * DEV_PASSWORD_LEN_MAX + 1)

/* Reads the password file as a node does, and percent-encodes the password. Returns NULL, or what
 * is wrong with the file. */
const char *dev_password_read(const char *path, char out_encoded[DEV_PASSWORD_SIZE]);

#endif
