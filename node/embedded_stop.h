/* An embedded node's part in a joint stop (client/stop/joint_stop.h).
 *
 * The program's shutdown is announced from embedded_stop_announce() on, and while one of the node's
 * clients stops its sandboxes in tenure_client_shutdown(). Any thread may announce. */
#ifndef NODE_EMBEDDED_STOP_H_
#define NODE_EMBEDDED_STOP_H_

struct embedded_stop;
struct io;
struct tenure_client;

/* `io` reaches the node. Returns NULL if clients refuse the path `socket`. The next two functions
 * then do nothing. */
struct embedded_stop *embedded_stop_create(const struct io *io, const char *socket);

/* Makes the shutdown of `client` announce itself. The client may outlive the node. */
void embedded_stop_attach(struct embedded_stop *stop, struct tenure_client *client);

/* Announces the shutdown until embedded_stop_finish(). Does nothing in a forked child. */
void embedded_stop_announce(struct embedded_stop *stop);

/* Withdraws the announcement, and blocks while the node runs and other shutdowns need its vote.
 * Then drops the caller's reference. */
void embedded_stop_finish(struct embedded_stop *stop);

#endif
