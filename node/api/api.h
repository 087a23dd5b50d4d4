/* The local API's socket: accepts connections, cuts the stream into messages, hands each to the
 * owner and carries replies back, in any order.
 *
 * Bounded everywhere: a message is at most MESSAGE_LEN_MAX, all input buffers together
 * API_INPUT_LEN_MAX (reading pauses before it), a connection has at most API_IN_FLIGHT_MAX calls
 * unanswered (the rest waits in its socket), connections are counted. What the owner keeps of calls
 * is counted too: a message waits, and its connection with it, until there is room for as many
 * bytes below API_RETAINED_LEN_MAX; small ones have as much again, so that they pass whoever keeps
 * much. An incomplete message that is older than API_MESSAGE_AGE_MS_MAX ends its connection.
 *
 * A caller that does not read must not keep others waiting, since a number is confirmed only when
 * its reply is written: replies of which the socket takes nothing for API_UNREAD_MS_MAX end their
 * connection, and when all output together is too much, whoever has left most unread goes first.
 * Knows nothing of methods. */
#ifndef NODE_API_API_H_
#define NODE_API_API_H_

#include "fsm/base/buf.h"
#include "fsm/base/list.h"
#include "fsm/base/status.h"
#include "node/os/log.h"
#include "node/os/loop.h"

#define API_INPUT_LEN_MAX      (64u * 1024u * 1024u)
#define API_RETAINED_LEN_MAX   (64u * 1024u * 1024u)
#define API_SMALL_LEN          4096u
#define API_IN_FLIGHT_MAX      1024u
#define API_CONNECTIONS_MAX    16384u
#define API_MESSAGE_AGE_MS_MAX 30000u
#define API_UNREAD_MS_MAX      5000u

struct api;
struct api_conn;

/* Who is at the other end; see api_peer.h. */
struct api_peer {
    uint32_t uid;
    uint32_t gid;
    int32_t pid;

    /* Time namespaces (client/rpc/time_namespace.h). A caller whose process we cannot see counts as
     * one of the initial namespace. */
    int64_t clock_lead_ns; /* how far its CLOCK_BOOTTIME is ahead of ours */
    int64_t own_offset_ns; /* how far ours is ahead of the initial namespace's */
};

/* A call that is not answered yet; embedded in or owned by whatever the owner makes of it. */
struct api_call {
    struct api_conn *conn; /* NULL once the connection is gone */
    struct list link;      /* in the connection's calls */
    uint64_t end;          /* the API's own: where the reply ends in the stream */
    size_t retained_len;   /* the API's own: see api_call_keep */
};

struct api_callbacks {
    void *ctx;

    /* One whole message (proto_scan said so). Valid during the call. Start a call with
     * api_call_begin when it will be answered later or at once. */
    void (*on_message)(void *ctx, struct api_conn *conn, const struct api_peer *peer,
                       struct slice message);

    /* The connection of this unanswered call is gone; conn is NULL already. */
    void (*on_call_lost)(void *ctx, struct api_call *call);

    /* The reply was wholly written to the socket, or (false) never will be. */
    void (*on_written)(void *ctx, struct api_call *call, bool wholly);

    /* Some of what waits for this connection was taken, if no reply wholly. */
    void (*on_taken)(void *ctx, struct api_conn *conn);
};

struct api_config {
    const char *path;         /* of the unix socket, at most 107 bytes */
    uint32_t mode;            /* 0600 by default */
    int64_t gid;              /* group of the socket, -1: the process' own */
    bool insecure_folder;     /* every user may write to the socket's folder */
    struct log *log;          /* borrowed; NULL: none */
    uint32_t connections_max; /* 0: API_CONNECTIONS_MAX */
};

/* Bind and listen. Replaces only a dead socket of the same user; never follows a symlink at the
 * path; created with its mode before anybody can connect. On failure a sentence in out_why (256
 * bytes). A socket file that is removed later is made again within two seconds, unless something
 * else has taken its path. */
NODISCARD enum status api_open(struct loop *loop, const struct api_config *config,
                               const struct api_callbacks *callbacks, char *out_why,
                               struct api **out_api);

void api_call_begin(struct api_conn *conn, struct api_call *call);

/* The owner keeps so many bytes for this call, in all; until on_call_lost or on_written, or until
 * it says another figure. */
void api_call_keep(struct api *api, struct api_call *call, size_t len);

/* Queue the reply: copied; all replies of a loop turn are written to their connection at once, at
 * the end of the turn (api_flush). Then on_written. */
void api_call_reply(struct api *api, struct api_call *call, struct slice reply);

/* End the connection; its unanswered calls get on_call_lost. */
void api_conn_refuse(struct api_conn *conn);

/* Somebody in this process who asks one thing at a time, without a socket in between. */
struct api_direct {
    void *ctx;

    /* The reply, valid during the call. False: nobody waits for it any more, or too much is left
     * unread; the connection ends at the end of the turn. */
    bool (*on_reply)(void *ctx, struct slice reply);

    /* The API has ended the connection, which is gone: it was refused, left a reply unheard, or the
     * API is closing. */
    void (*on_end)(void *ctx);
};

/* A connection for him, with the rights of this process. Not from within a callback of the API;
 * likewise the next two. */
struct api_conn *api_direct_open(struct api *api, const struct api_direct *direct);

/* One whole message. False: there is no room to keep it; offer it again in a later turn. */
NODISCARD bool api_direct_message(struct api_conn *conn, struct slice message);

void api_direct_close(struct api_conn *conn);

/* Write what this turn has queued. Called once at the end of every loop turn. */
void api_flush(struct api *api);

struct api_stats {
    uint64_t connections;
    uint64_t connections_accepted;
    uint64_t connections_refused; /* over the limit */
    uint64_t messages;
    uint64_t refused; /* connections closed for what they sent */
    uint64_t unread;  /* connections closed for what they did not read */
    uint64_t input_len;
    uint64_t retained_len; /* by calls */
};
void api_stats(const struct api *api, struct api_stats *out_stats);

/* Why the path does not lead to this API and can't be bound again; NULL: it does. */
const char *api_why_unreachable(const struct api *api);

/* Stop accepting; close everything; unlink the socket when it is still ours; then cb. */
void api_close(struct api *api, void (*cb)(void *ctx), void *ctx);

#endif
