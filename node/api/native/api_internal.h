/* The structs and functions that api.c and api_network.c share. */
#ifndef NODE_API_NATIVE_API_INTERNAL_H_
#define NODE_API_NATIVE_API_INTERNAL_H_

#include "client/protocol/protocol.h"
#include "node/api/native/api.h"
#include "node/api/port/port.h"

/* conn.h may exceed this limit by a quarter plus one message, so this leaves room for that. */
#define API_POOL_LEN_MAX ((API_INPUT_LEN_MAX - MESSAGE_LEN_MAX) / 5 * 4)

/* How far a connection of the network port has come. Others start at LOGIN_STAGE_DONE. */
enum login_stage {
    LOGIN_STAGE_DONE,
    LOGIN_STAGE_NEW,   /* it may send its first message */
    LOGIN_STAGE_ASKED, /* the service has that message, and nothing more is read */
};

struct api {
    struct loop *loop;
    struct api_callbacks callbacks;
    struct api_socket socket;
    struct port *port;
    struct port *network; /* NULL if there is no network port */
    unsigned port_count;  /* ports that have not finished closing */
    uint32_t logins_max;
    uint32_t login_count; /* open connections of the network port that have logged in */
    uint64_t drop_log_ns; /* the earliest time of the next log line about a dropped client */
    struct api_network_stats network_stats;
    struct log *log;
    uint32_t overflow_uid;
    struct list direct; /* in-process connections, which have no socket */

    /* Connections with output to write at the end of this event loop turn. */
    struct list dirty;

    /* Connections that are not being read, because they have reached a limit on calls in progress,
     * queued output or memory. */
    struct list held;

    /* The encoded error reply for a new connection when too many are open. */
    struct buf busy;

    struct buf malformed; /* the encoded error sent before closing on malformed input */
    struct buf needs_tls; /* the encoded error for a plaintext client of the network port */
    struct api_stats stats;

    /* Bytes of memory that all calls in progress hold, as reported to api_call_keep(). */
    size_t retained_len;

    bool closing;
    void (*on_closed)(void *ctx);
    void *closed_ctx;
};

struct api_conn {
    /* The socket side of the connection. An in-process connection has no socket, and its
     * client.conn is NULL. */
    struct port_client client;

    struct api *api;

    /* The client's callbacks if this is an in-process connection; unused for a socket. */
    struct api_direct direct;

    /* True if this in-process connection is to be closed at the end of this event loop turn. */
    bool refused;

    struct api_peer peer;
    enum login_stage login_stage;
    bool revoked; /* its token was revoked, so it no longer counts in api->login_count */
    struct proto_scanner scanner; /* progress in scanning the current, incomplete message */

    /* Links an in-process connection into the list of all such connections, api->direct. */
    struct list link;

    /* Links the connection into api->dirty while it has output to write in this loop turn. */
    struct list dirty;

    /* Links the connection into api->held while reading from it is paused. */
    struct list held;

    struct list calls;   /* calls that have not been answered */
    struct list replied; /* answered calls whose replies are not fully written, in stream order */

    /* The number of calls that are unanswered, or whose replies are not fully written. */
    uint32_t in_flight;

    /* The size in bytes of a received request that must wait until other calls free enough memory;
     * 0 if no request waits. */
    size_t waiting_len;
};

void api_conn_init(struct api *api, struct api_conn *conn);

/* The callbacks of port.h that both ports have in common. */
size_t api_conn_on_bytes(struct port_client *client, struct slice bytes);
void api_conn_on_written(struct port_client *client, uint64_t position);
void api_conn_on_closed(struct port_client *client);

/* Sends the error for malformed input, as far as the socket accepts it at once, and closes the
 * connection. */
void api_conn_refuse_bytes(struct api_conn *conn);

#endif
