/* The structs and functions that remote.c, remote_io.c and remote_call.c share. */
#ifndef CLIENT_RPC_REMOTE_REMOTE_INTERNAL_H_
#define CLIENT_RPC_REMOTE_REMOTE_INTERNAL_H_

#include "client/rpc/remote/channel_state.h"
#include "client/rpc/remote/dial.h"
#include "client/rpc/remote/remote.h"

/* How long a node may have no leader before the client looks for another. */
#define REMOTE_LEADERLESS_NS NS_PER_S

/* An open connection. Only its user changes it. */
struct remote_link {
    struct remote_conn *conn;
    uint64_t epoch;          /* remote.epoch when it was opened */
    uint64_t files_hash;     /* of the login with which it was opened */
    uint64_t login_ns;       /* the round trip of its login */
    uint64_t round_trip_ns;  /* of its quickest `hello`, since the login may have met a pause */
    uint64_t sent_ns;        /* when its user last sent something */
    uint64_t leaderless_ns;  /* since when its node has had no leader; 0 if it has one */
    uint64_t silent_ns;      /* since when its node has counted as silent; 0 if it answers */
    uint64_t search_ns;      /* when to search for another node, while this one is silent */
    struct search_rank rank; /* of its user, or of the one for whom a spare was opened */
    bool is_spare;  /* it has no user yet, and waits for remote_connect(); the lock guards this */
    bool has_calls; /* it serves calls, and not a watch */
    /* The node of this watch has answered again that it has no leader. A watch searches only on
     * reading that, because a whole election fits between two of its probes. */
    bool wants_leader;
};

struct remote {
    struct io io;
    struct url url; /* with shuffled nodes and absolute paths */

    /* FORK_LOCK_REMOTE guards the fields from here on. */
    uint64_t process; /* process_stamp() of the process that `channel` belongs to */
    struct channel_state channel;
    struct client_login *login;              /* NULL until the files have been read */
    char cluster_id[REMOTE_CONN_ID_LEN + 1]; /* empty until a node has accepted that login */

    /* The client's node. `epoch` grows whenever the client moves on, which retires the idle
     * connections, and lets only the first of many failures on one node count. */
    struct dial_target target;
    bool target_failed;
    bool has_searched;
    uint64_t epoch;
    uint64_t silent_epoch; /* equals `epoch` while the client's node is silent */
    uint64_t silent_ns;    /* since when it is */
    uint64_t moved_ns;     /* when the client or its balancer last saw a node fail, or 0 */
    uint64_t calm_ns;      /* see dial_plan.calm_ns */

    uint64_t leaderless_ns; /* since when the client's node has had no leader; 0 if it has one */
    uint64_t search_ns;     /* when to look for a node that has one */
    uint64_t led_ns;        /* when the node `led_node_id` last showed a leader; 0 if none has */
    char led_node_id[REMOTE_CONN_ID_LEN + 1];
    uint64_t wide_ns;       /* before this, no search is wide (dial_plan.is_wide) */
    uint64_t wide_pause_ns; /* the last pause of that kind; 0 after a leader was found */

    /* When claims began to be refused as OVERLOADED, and when the last one was. */
    uint64_t crowded_since_ns;
    uint64_t crowded_ns;

    struct search_queue queue;
    struct dial *parked; /* a search for the next remote_connect() to continue, or NULL */
    uint64_t parked_ns;

    struct remote_link **links; /* indexed by the io's number for a connection; NULL if unused */
    unsigned link_cap;
    char why[REMOTE_WHY_LEN]; /* why the last attempt to connect has failed */
    uint64_t failed_ns; /* when a search last ran to its end and failed; 0 if `why` is from none */
};

/* --- remote.c */

/* Take and release FORK_LOCK_REMOTE. A forked child's first lock drops its parent's channels, and
 * its threads from the queue. */
void remote_lock(struct remote *remote);
void remote_unlock(void);

/* Records that a claim was refused as OVERLOADED, and returns the least pause before the next one.
 * It grows across calls, since each refusal costs a full port a handshake. */
uint64_t remote_note_crowd(struct remote *remote, uint64_t now_ns);

/* Sets what remote_explain() says. */
void remote_set_why(struct remote *remote, const char *why);

struct remote_link *remote_link_of(struct remote *remote, int conn);

/* Gives up the client's node, unless the client has moved on since `epoch`. `may_restart` is true
 * if the node has ended the connection or is closing. */
void remote_move_on(struct remote *remote, uint64_t epoch, bool may_restart);

/* Records that the client's node is silent, unless the client has moved on since `epoch`. Searches
 * then try it last, but its connections stay until another node has answered. */
void remote_suspect(struct remote *remote, uint64_t epoch);

/* Returns false if the client has moved on from an idle link, or should look for a leader. */
bool remote_is_current(struct remote *remote, const struct remote_link *link);

/* For a silent link: returns true if a new connection has been answered. If this thread has opened
 * that, the next remote_connect() returns it. It stops as remote_find_leader() does. */
bool remote_find_replacement(struct remote *remote, struct remote_link *link, uint64_t until_ns,
                             int cancel_fd);

/* Records whether the link's node has a leader. */
void remote_note_leader(struct remote *remote, struct remote_link *link, bool has_leader);

/* For a link whose node has had no leader for a while: returns true if another node has one, which
 * is then the client's. It may search until `until_ns`, but stops when the link or `cancel_fd`
 * becomes readable. */
bool remote_find_leader(struct remote *remote, const struct remote_link *link, uint64_t until_ns,
                        int cancel_fd);

/* --- remote_io.c */

void remote_io_init(struct remote *remote);

/* What remote_await() waits for, beside a message for the user. */
enum remote_awaited {
    REMOTE_AWAITED_MESSAGE,
    REMOTE_AWAITED_CLOSE, /* the reply to `close_channel` */
    REMOTE_AWAITED_HELLO, /* the reply to a probe */
};

/* Like io.await(). It also returns READABLE once `awaited` has come. */
enum io_event remote_await(struct remote *remote, struct remote_link *link,
                           enum remote_awaited awaited, uint64_t until_ns, int cancel_fd);

#endif
