/* A process that has nodes inside. */
#ifndef TESTS_NODE_HOST_BED_H_
#define TESTS_NODE_HOST_BED_H_

#include <pthread.h>

#include "client/tenure.h"
#include "client/tenure_admin.h"
#include "node/tenure_node.h"

#define HOST_WAIT_MS 20000u /* for hangs */

/* One node, and what its host has heard of it. */
struct host_node {
    char data[96];
    char socket[96];
    char address[64]; /* of its links, from its log */
    struct tenure_node *node;
    struct tenure_client *client; /* without a socket */
    pthread_mutex_t mutex;
    pthread_cond_t heard;
    bool ended; /* by itself */
    enum tenure_node_end end;
};

/* The folder of all nodes of a test. */
void host_open(char out_folder[64]);
void host_close(const char *folder);

/* The same where a node has failed. Its last writes may still create files (tenure_node_stop). */
void host_close_after_failure(const char *folder);

/* A node of that name; `join` is an address, or NULL for one that has a cluster already, or for one
 * that begins one with host_found(). */
struct host_node *host_start(const char *folder, const char *name, const char *join);
void host_found(const struct host_node *host);
void host_stop(struct host_node *host);

/* Until it ends by itself. */
enum tenure_node_end host_wait_for_end(struct host_node *host);

/* The segment in use can't be written to any more. Not the next ones: where they are still being
 * prepared the node would fail by itself, before it is asked. */
void host_break_files_below(const char *path);

/* Threads that ask the node without a pause, until it does not answer any more. */
#define HOST_ASKERS 4u
void host_ask(struct host_node *host, pthread_t out_askers[HOST_ASKERS]);
void host_join(const pthread_t askers[HOST_ASKERS]);

/* Who has the key, after a `take` by `owner`; the call has to work. */
void host_take(struct tenure_client *client, const char *key, const char *owner);
void host_expect_owner(struct tenure_client *client, const char *key, const char *owner);

#endif
