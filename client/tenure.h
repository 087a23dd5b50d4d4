/* Tenure: who answers for a sandbox. The client library's public interface.
 *
 * Blocking calls, from any thread, to the node of this host over its unix socket. Creating a client
 * never connects; the first call does. Each call takes a connection for its length and holds no
 * lock while it waits. Every call ends by its deadline (5 s unless said otherwise), whatever the
 * node does. After a fork the child may go on using the client: it opens connections of its own
 * and, if the client makes its owner itself, has another owner. Signals are not touched, SIGPIPE is
 * never raised. What is promised and what outcomes mean: docs/protocol.md.
 *
 *     struct tenure_client *client;
 *     struct tenure_reply *reply;
 *     struct tenure_failure failure;
 *     struct tenure_item item = {.key = "sandbox-1"};
 *     struct tenure_call call = {.ttl_ms = 30000, .items = &item, .item_count = 1};
 *
 *     if (tenure_client_create(NULL, &client, &failure) != TENURE_ERROR_NONE) ...
 *     if (tenure_claim(client, &call, &reply, &failure) != TENURE_ERROR_NONE) ...
 *     if (reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED) ...
 *     tenure_reply_free(reply);
 *     tenure_client_destroy(client); */
#ifndef CLIENT_TENURE_H_
#define CLIENT_TENURE_H_

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#define TENURE_API __attribute__((visibility("default")))

#define TENURE_VERSION             "0.3.0"
#define TENURE_SOCKET_DEFAULT      "/run/tenure/api.sock"
#define TENURE_NAMESPACE_DEFAULT   "default"
#define TENURE_DEADLINE_MS_DEFAULT 5000u
#define TENURE_PROTOCOL_VERSION    1u

/* Errors never mean "not yours". Only UNAVAILABLE, DENIED, INVALID, INCOMPATIBLE and INTERNAL are
 * certainly not done; UNKNOWN may have been: look, through the same node, before trying again. */
enum tenure_error {
    TENURE_ERROR_NONE = 0,
    TENURE_ERROR_INVALID = 1,
    TENURE_ERROR_UNAVAILABLE = 2,
    TENURE_ERROR_UNKNOWN = 3,
    TENURE_ERROR_DENIED = 4,
    TENURE_ERROR_INCOMPATIBLE = 5,
    TENURE_ERROR_INTERNAL = 6,
};

/* "INVALID", "UNAVAILABLE", ...; "NONE". Never NULL. */
TENURE_API const char *tenure_error_name(enum tenure_error error);

/* Why a call failed, in words. */
struct tenure_failure {
    enum tenure_error error;
    char status[32];   /* the exact reason, e.g. "NO_LEADER" */
    char message[512]; /* one line for people */
    char field[72];    /* INVALID: what broke which rule; else empty */
    char value[104];
    char rule[200];
};

enum tenure_outcome_kind {
    TENURE_OUTCOME_GRANTED = 1,
    TENURE_OUTCOME_HELD = 2,
    TENURE_OUTCOME_TEARDOWN = 3,
    TENURE_OUTCOME_GRACE = 4,
    TENURE_OUTCOME_RENEWED = 5,
    TENURE_OUTCOME_LAPSED = 6,
    TENURE_OUTCOME_LOST = 7,
    TENURE_OUTCOME_REESTABLISHED = 8,
    TENURE_OUTCOME_RELEASED = 9,
    TENURE_OUTCOME_NOT_OWNER = 10,
    TENURE_OUTCOME_STALE = 11,
    TENURE_OUTCOME_MISMATCH = 12,
    TENURE_OUTCOME_UNAVAILABLE = 13, /* in place of an outcome, for one key of many: a limit */
    TENURE_OUTCOME_UNKNOWN = 14,     /* likewise: that key's part may have been done */
};

/* "GRANTED", "HELD", ... Never NULL. */
TENURE_API const char *tenure_outcome_name(enum tenure_outcome_kind kind);

enum tenure_state {
    TENURE_STATE_ANY = 0, /* in filters only */
    TENURE_STATE_OWN = 1, /* responsible for the sandbox */
    TENURE_STATE_DEL = 2, /* tearing it down */
};

/* "own", "del", "any". */
TENURE_API const char *tenure_state_name(enum tenure_state state);

enum tenure_reason {
    TENURE_REASON_RELEASED = 1,
    TENURE_REASON_EXPIRED = 2,
    TENURE_REASON_TAKEN = 3,
    TENURE_REASON_SETTLED = 4,
    TENURE_REASON_PURGED = 5,
    TENURE_REASON_RESTORED = 6,
    TENURE_REASON_TEARDOWN = 7,
};

/* "released", "expired", ... Never NULL. */
TENURE_API const char *tenure_reason_name(enum tenure_reason reason);

/* --- The client. All members may be 0 or NULL for the default; texts are copied. */
struct tenure_options {
    const char *socket;   /* TENURE_SOCKET_DEFAULT */
    const char *ns;       /* TENURE_NAMESPACE_DEFAULT */
    const char *owner;    /* HOST:UUID, made by each process that uses the client */
    uint64_t deadline_ms; /* 10..60000; of every call that names none */
};

struct tenure_client;

/* `options` and `out_failure` may be NULL. */
TENURE_API enum tenure_error tenure_client_create(const struct tenure_options *options,
                                                  struct tenure_client **out_client,
                                                  struct tenure_failure *out_failure);

/* No call may be running. Releases no lease. NULL is harmless. */
TENURE_API void tenure_client_destroy(struct tenure_client *client);

/* The owner that calls of this process have unless they name one. Lives as long as the client. */
TENURE_API const char *tenure_client_owner(struct tenure_client *client);

/* CLOCK_BOOTTIME in nanoseconds: the clock of `deadline_ns` below. */
TENURE_API uint64_t tenure_now_ns(void);

/* --- What is asked. Zero is "not given" for every member. */
struct tenure_item {
    const char *key;
    bool has_if_token; /* claim destroy, renew, heartbeat, release */
    uint64_t if_token;
    const void *meta; /* take, claim, renew reestablish; NULL: keep what the lease has */
    size_t meta_len;
    const void *identity; /* likewise */
    size_t identity_len;
};

/* With `wait_ms` a refused take or claim is asked again by the node when the key has changed, in
 * order of arrival; a refusal is the answer only when that time is over. Whoever wants to end a
 * call early gives it a `cancel_fd` to poll, such as an eventfd or a signalfd. */
struct tenure_call {
    const char *ns;       /* the client's */
    const char *owner;    /* the client's; list and count: everybody's */
    uint64_t deadline_ms; /* the client's */
    uint64_t ttl_ms;      /* take, claim, renew, heartbeat, renew_all: 10..86400000 */
    uint64_t wait_ms;     /* take, claim of one key: 0..deadline_ms */
    int cancel_fd;        /* once this can be read the deadline has come; 0: nothing cancels it */
    bool destroy;         /* claim */
    bool adopt;           /* claim: only if unowned for grace_ms */
    bool reestablish;     /* renew */
    bool stale;           /* owner, list, count: what this node knows, without asking the leader */
    uint64_t grace_ms;
    bool has_set_version; /* renew_all */
    uint64_t set_version;
    const struct tenure_item
        *items; /* take, heartbeat: one; claim, renew, release, owner: 1..10000 */
    size_t item_count;
    const char *prefix;      /* list, count */
    const char *after;       /* list: only keys greater than this */
    enum tenure_state state; /* list, count */
    uint64_t limit;          /* list: 1..1000 */
};

/* --- What is answered. One block of memory; tenure_reply_free frees all of it. */
struct tenure_holder {
    const char *owner; /* NULL: there is none to name */
    enum tenure_state state;
    uint64_t token;
    uint64_t ms_left;
};

struct tenure_outcome {
    const char *key; /* as it was asked */
    enum tenure_outcome_kind kind;

    /* GRANTED, RENEWED, REESTABLISHED. The holder counts until deadline_ns on its own clock and
     * must not act as owner after it: t_sent + TTL - 1 % (tenure_now_ns), and what it waited. */
    uint64_t token;
    uint64_t ms_left;
    uint64_t deadline_ns;
    bool held_before; /* GRANTED: this owner had the lease already */

    struct tenure_holder holder; /* of refusals; of GRANTED by a takeover: from whom */
    uint64_t grace_ms_left;      /* GRACE */
    const char *limit;           /* UNAVAILABLE; else NULL */

    /* What it is true of; of two answers about one key the higher (index, place) is the later. */
    uint64_t index;
    uint32_t place;
    uint64_t clock_ms;
};

struct tenure_lease {
    const char *ns;
    const char *key; /* NULL (owner only): nobody has it */
    const char *owner;
    enum tenure_state state;
    uint64_t ttl_ms;
    uint64_t ms_left;
    uint64_t token;
    uint64_t since_ms; /* cluster clock since which this owner has it without a break */
    const void *meta;  /* NULL: none; bytes, not a text */
    size_t meta_len;
    const void *identity;
    size_t identity_len;
};

struct tenure_departure {
    const char *key;
    uint64_t token;
    enum tenure_reason reason;
};

/* A named value of status, members or metrics. */
struct tenure_field {
    const char *name;
    const char *text; /* NULL: it is a number or a flag */
    bool is_flag;
    uint64_t number; /* a flag: 0 or 1 */
};

struct tenure_reply {
    uint64_t index; /* log position and cluster clock that the whole is true of */
    uint32_t place;
    uint64_t clock_ms;
    bool stale;

    const struct tenure_outcome *outcomes; /* take .. release: one per item, in order */
    size_t outcome_count;

    uint64_t count;       /* renew_all, release_all, purge, count */
    uint64_t set_version; /* renew_all: pass it the next time */
    bool list_again;      /* renew_all: what left is not remembered */
    const struct tenure_departure *departures;
    size_t departure_count;

    const struct tenure_lease *leases; /* owner: one per item, in order; list: the page */
    size_t lease_count;
    bool more; /* list: ask again with `after` = the last key */

    const struct tenure_field *fields; /* status, metrics; members: row_len of them per node */
    size_t field_count;
    size_t row_len;

    const void *data; /* snapshot: the part; else NULL */
    size_t data_len;
};

/* NULL is harmless. */
TENURE_API void tenure_reply_free(struct tenure_reply *reply);

/* --- The calls. *out_reply is set only when TENURE_ERROR_NONE is returned; out_failure may be
 * NULL. A refusal (HELD, LOST, ...) is an outcome, not an error. */
#define TENURE_CALL(name)                                                                          \
    TENURE_API enum tenure_error tenure_##name(                                                    \
        struct tenure_client *client, const struct tenure_call *call,                              \
        struct tenure_reply **out_reply, struct tenure_failure *out_failure)

TENURE_CALL(take);
TENURE_CALL(claim);
TENURE_CALL(renew);
TENURE_CALL(heartbeat); /* keeps a teardown marker alive */
TENURE_CALL(release);
TENURE_CALL(renew_all);
TENURE_CALL(release_all);
TENURE_CALL(owner);
TENURE_CALL(list);
TENURE_CALL(count);
TENURE_CALL(status);
TENURE_CALL(metrics);

/* One page of the namespaces that have leases, in byte order: rows of the fields `namespace`,
 * `leases_own` and `leases_del`. While `more` is set, ask again with `after` = the last name. Takes
 * `stale`. INCOMPATIBLE from a node that does not know this call yet. */
TENURE_CALL(namespaces);

/* --- Watching: each change of leases as it happens, in the order of the log.
 *
 *     struct tenure_watch_options options = {.prefix = "sandbox-"};
 *
 *     if (tenure_watch_create(client, &options, &watch, &failure) != TENURE_ERROR_NONE) ...
 *     while (tenure_watch_next(watch, 0, &change, &failure) == TENURE_ERROR_NONE) {
 *         if (change == NULL) ... nothing has happened for 5 s
 *         else if (change->kind == TENURE_CHANGE_LIST_AGAIN) ... tenure_list says what there is
 *         else ...
 *     }
 *
 * Where the connection or the node is lost it goes on where it was, if need be through the node's
 * successor. It begins with LIST_AGAIN, unless it goes on `from` an earlier one, and says that
 * again where changes were missed: whoever lists from then on has missed nothing. A watch has a
 * connection of its own; one thread at a time may use it. In a child process it goes on by itself,
 * as it does in the parent. */
enum tenure_change_kind {
    TENURE_CHANGE_LIST_AGAIN = 0, /* what there is has to be listed */
    TENURE_CHANGE_GRANTED = 1,
    TENURE_CHANGE_TRANSFERRED = 2, /* taken from previous_owner */
    TENURE_CHANGE_REGRANTED = 3,   /* to the same owner, with another token */
    TENURE_CHANGE_REESTABLISHED = 4,
    TENURE_CHANGE_TEARDOWN = 5, /* its owner tears it down */
    TENURE_CHANGE_RELEASED = 6,
    TENURE_CHANGE_EXPIRED = 7,
    TENURE_CHANGE_SETTLED = 8, /* ended, since nobody had heard of the grant */
    TENURE_CHANGE_PURGED = 9,
    TENURE_CHANGE_RESTORED = 10,
};

/* "list", "granted", ... Never NULL. */
TENURE_API const char *tenure_change_name(enum tenure_change_kind kind);

/* Of LIST_AGAIN there is only the kind. */
struct tenure_change {
    enum tenure_change_kind kind;
    const char *ns;
    const char *key;
    const char *owner;          /* who has the lease, or had it last */
    const char *previous_owner; /* TRANSFERRED; else NULL */
    enum tenure_state state;
    uint64_t token;
    uint64_t index; /* its position in the log: a list at this index or a later one has seen it */
    uint32_t place;
};

/* Zero is "not given" for every member; texts are copied. */
struct tenure_watch_options {
    const char *ns;      /* the client's */
    bool all_namespaces; /* instead of one */
    const char *key;     /* this one only; excludes `prefix` */
    const char *prefix;
    const char *owner; /* changes by which this one gains or loses a lease; everybody's */
    const char *from;  /* what tenure_watch_resume has said; from now on */
    int cancel_fd;     /* once this can be read tenure_watch_next returns at once */
};

struct tenure_watch;

/* Never connects. The client must live on. `options` and `out_failure` may be NULL. */
TENURE_API enum tenure_error tenure_watch_create(struct tenure_client *client,
                                                 const struct tenure_watch_options *options,
                                                 struct tenure_watch **out_watch,
                                                 struct tenure_failure *out_failure);

/* The next change, valid until the next call; NULL: there was none within `deadline_ms` (0: the
 * client's). An error says that there are none to be seen: no node has shown any for that long, or
 * it never will. A node that hangs is noticed in 10 s: it is asked whether it is there when it has
 * said nothing for 5 s. The next call goes on all the same. */
TENURE_API enum tenure_error tenure_watch_next(struct tenure_watch *watch, uint64_t deadline_ms,
                                               const struct tenure_change **out_change,
                                               struct tenure_failure *out_failure);

/* What a later watch, also of another process, needs in order to go on behind the last change that
 * was returned. It may repeat some, with the same index and place. NULL: it could not yet.
 * Valid until the next call. */
TENURE_API const char *tenure_watch_resume(struct tenure_watch *watch);

/* NULL is harmless. */
TENURE_API void tenure_watch_destroy(struct tenure_watch *watch);

/* --- Ids that are derived from what they stand for, such as a user and a thread.
 *
 * Equal parts give equal ids in every process and language (docs/protocol.md, part 3). The key is
 * half of a digest, short enough for a container's name; the whole of it goes with the lease as its
 * identity, so that whoever comes to the same key from other parts is answered MISMATCH instead of
 * getting somebody else's sandbox. */
struct tenure_derived_id {
    char id[33];          /* 32 hexadecimal digits */
    uint8_t identity[32]; /* for tenure_item.identity */
};

/* `parts` are texts, none of them NULL. Where one ends and the next begins counts, as does their
 * order. */
TENURE_API void tenure_derive_id(const char *const *parts, size_t part_count,
                                 struct tenure_derived_id *out_derived);

/* --- The keeper: holds leases for as long as this process lives.
 *
 * What is acquired through it is renewed by a thread of its own, each third of the TTL; what a
 * table has lost is established again, with its metadata. Another thread watches, so that it hears
 * of a takeover when that happens. Whoever asks it whether a lease is still held gets an answer
 * without a round trip, and never yes once somebody else can have been granted the key, but for a
 * `take` that the keeper has not heard of yet. Leases of one namespace and TTL share a request, and
 * the requests of all namespaces and TTLs are in flight together.
 *
 *     acquired ──► SAFE ◄──► JEOPARDY (a renewal failed) ──► LOST
 *
 * LOST comes when its deadline has passed, whether the node answers or not, or when the cluster
 * says that somebody else has it. After a deadline alone it may be SAFE again; if it can not, LOST
 * comes once more and is `final`. SAFE comes once more when the lease has another token, by which
 * whatever it guards knows its holder.
 *
 * A child process inherits no lease: there every call is refused. */
enum tenure_event_kind {
    TENURE_EVENT_SAFE = 1,
    TENURE_EVENT_JEOPARDY = 2,
    TENURE_EVENT_LOST = 3,
};

/* What was decided about a lease, and upon which of its acquisitions. Copy what it points to if it
 * is to outlive the event. */
struct tenure_verdict {
    const char *ns;
    const char *key;
    uint64_t token;
    uint64_t epoch;
};

struct tenure_event {
    enum tenure_event_kind kind;
    bool final; /* LOST: it will not be SAFE again */
    struct tenure_verdict verdict;
    /* Final LOST: the later token that the cluster has named for the key, such as a peer's or that
     * of another process under our name; 0: none. */
    uint64_t present_token;
};

/* Events come on a thread of the keeper, one after the other. Anything may be called from there; an
 * event in which the keeper is destroyed or shut down is the last. A lease that was lost for good
 * stays known until it is dropped, released or acquired again; without a listener it is forgotten.
 */
struct tenure_keeper_options {
    void (*on_event)(void *ctx, const struct tenure_event *event); /* NULL: nobody listens */
    void *ctx;
};

struct tenure_keeper;

/* The client must live on. `options` and `out_failure` may be NULL. */
TENURE_API enum tenure_error tenure_keeper_create(struct tenure_client *client,
                                                  const struct tenure_keeper_options *options,
                                                  struct tenure_keeper **out_keeper,
                                                  struct tenure_failure *out_failure);

/* Waits for the keeper's call, if one is under way; no call of yours may be, and no reservation may
 * be left. Releases nothing: leases end with their TTL. NULL is harmless. */
TENURE_API void tenure_keeper_destroy(struct tenure_keeper *keeper);

/* As tenure_take, tenure_claim and tenure_release, for the client's owner. `destroy` is refused:
 * markers are no leases to be kept. A release and an acquire of one key wait for each other, a
 * release until its deadline. A lease is the process's, not a thread's: two threads that acquire
 * one key both have it. Metadata that an acquire does not name is that of the last one here which
 * did.
 *
 * A release without `if_token` releases only the token that this keeper holds. Whatever else the
 * owner has under the key, such as a teardown marker, stays: NOT_OWNER. The keeper gives its lease
 * up even if the call fails, unless that is INVALID. A release that names another token is sent as
 * asked and leaves the keeper's lease alone.
 *
 * These calls are no cancellation points of pthread_cancel: use `cancel_fd`. */
#define TENURE_KEEPER_CALL(name)                                                                   \
    TENURE_API enum tenure_error tenure_keeper_##name(                                             \
        struct tenure_keeper *keeper, const struct tenure_call *call,                              \
        struct tenure_reply **out_reply, struct tenure_failure *out_failure)

TENURE_KEEPER_CALL(take);
TENURE_KEEPER_CALL(claim);
TENURE_KEEPER_CALL(release);

/* Is it ours at this moment? `ns` NULL: the client's. */
TENURE_API bool tenure_keeper_holds(struct tenure_keeper *keeper, const char *ns, const char *key);

/* Until when (tenure_now_ns) it is ours if no renewal comes through any more; 0: it is not. */
TENURE_API uint64_t tenure_keeper_until_ns(struct tenure_keeper *keeper, const char *ns,
                                           const char *key);

/* Act upon a LOST verdict, unless the key was acquired here since: closing the connection to a
 * sandbox that an acquire has just handed out would hurt its new user. While `drop` runs, acquires
 * of the key wait: one that it makes itself ends at its deadline. False: it did not run. */
TENURE_API bool tenure_keeper_drop(struct tenure_keeper *keeper,
                                   const struct tenure_verdict *verdict, void (*drop)(void *ctx),
                                   void *ctx);

/* --- A held teardown: nobody gets the key while its sandbox is being stopped, however long that
 * takes. A thread refreshes the marker each third of its TTL, and releases it when you say so. It
 * dies with the process: then the others may go on when the TTL has passed. */
struct tenure_teardown;

/* Claims the key of the call's one item for its destruction (`destroy` is understood). Where the
 * answer was lost it is asked again until the deadline. *out_teardown is NULL when it was refused,
 * and the outcome in *out_reply says why. UNKNOWN: there may be a marker, which ends with its TTL.
 *
 * Teardowns exclude each other, also under one owner and in different processes: the second is
 * refused with TEARDOWN, or waits for `wait_ms`. So does the marker of one that was killed, until
 * its TTL has passed. For that a marker has a random identity, unless the lease had one; the item's
 * identity is only compared with the lease's. A marker without any identity, which tenure_claim or
 * an older library made, is taken over. */
TENURE_API enum tenure_error tenure_teardown_begin(struct tenure_client *client,
                                                   const struct tenure_call *call,
                                                   struct tenure_teardown **out_teardown,
                                                   struct tenure_reply **out_reply,
                                                   struct tenure_failure *out_failure);

/* Is everybody else still kept out? Answered without a round trip. */
TENURE_API bool tenure_teardown_holds(struct tenure_teardown *teardown);

/* Until when (tenure_now_ns) they are if no refresh comes through any more; 0: they are not. */
TENURE_API uint64_t tenure_teardown_until_ns(struct tenure_teardown *teardown);

/* Let the others in, whether the sandbox is gone or not, and free it. Within `deadline_ms` (0: the
 * client's), behind a refresh that is under way, which is given up then; what can't be done by then
 * the TTL does. UNKNOWN: perhaps only that will. NULL is harmless. */
TENURE_API enum tenure_error tenure_teardown_end(struct tenure_teardown *teardown,
                                                 uint64_t deadline_ms,
                                                 struct tenure_failure *out_failure);

/* --- Reserving: a process against itself.
 *
 * To the cluster a process is one owner. It lets the reaper of a gateway stop what an acquire of
 * the same gateway has just returned. A key that is reserved here can't be acquired through the
 * keeper: that is answered TEARDOWN, by ourselves, and the node is not asked. A key that is being
 * acquired can't be reserved.
 *
 * Whether a sandbox is idle stands in the books of the process. Whoever wants to use one counts
 * itself in there first. Then it asks tenure_keeper_reusable(), and acquires the key where that
 * says no; if it is refused it counts itself out again. The reaper reserves, and `is_idle` looks
 * into the books. So one of the two sees the other, whoever was first.
 *
 *     reservation = tenure_keeper_reserve(keeper, NULL, "sandbox-1", is_idle, &books);
 *     if (reservation == NULL) ... it is in use
 *     tenure_reservation_promote(&reservation, &call, &teardown, &reply, &failure);
 *     if (teardown != NULL) ... stop the sandbox, then tenure_teardown_end(teardown, 0, &failure)
 *     tenure_reservation_end(reservation); */
struct tenure_reservation;

/* NULL: it is not idle, or it is being acquired, or reserved already. Meanwhile acquires of the key
 * wait: `is_idle` must not make one, nor take a lock that somebody holds who does. NULL: it is. */
TENURE_API struct tenure_reservation *tenure_keeper_reserve(struct tenure_keeper *keeper,
                                                            const char *ns, const char *key,
                                                            bool (*is_idle)(void *ctx), void *ctx);

/* Is it ours, and not reserved? Answered without a round trip; waits while an `is_idle` is asked.
 */
TENURE_API bool tenure_keeper_reusable(struct tenure_keeper *keeper, const char *ns,
                                       const char *key);

/* As tenure_teardown_begin, for the key that is reserved; `call` names none. The keeper lets the
 * lease go, if it has it. Where a teardown begins it takes the reservation, which ends with it, and
 * *reservation is NULL. Where it is refused the key stays reserved, and a lease that somebody else
 * has by now is LOST. */
TENURE_API enum tenure_error tenure_reservation_promote(struct tenure_reservation **reservation,
                                                        const struct tenure_call *call,
                                                        struct tenure_teardown **out_teardown,
                                                        struct tenure_reply **out_reply,
                                                        struct tenure_failure *out_failure);

/* The key may be acquired again. NULL is harmless. */
TENURE_API void tenure_reservation_end(struct tenure_reservation *reservation);

/* --- The end of a gateway. */
struct tenure_shutdown {
    uint64_t deadline_ms; /* for everything; 0: the client's */

    /* Stops the sandbox of a key that the keeper held. Nobody else gets it meanwhile, however long
     * that takes; it should be done by `deadline_ns` (tenure_now_ns). NULL: the leases are released
     * and the sandboxes left to others. */
    void (*stop)(void *ctx, const char *ns, const char *key, uint64_t deadline_ns);
    void *ctx;
};

/* Stops the keeper, then stops one sandbox after the other, each under a marker of its teardown,
 * then frees both and sets the pointers to NULL. What a peer has by now is left alone. Returns how
 * many leases or markers had to be left to their TTL: no time or no node for them.
 *
 * Where a call or a listener of the keeper hangs beyond the deadline, nothing is freed and the
 * pointers stay: the process may end, or try again. No other call of the two may be under way, your
 * reaper has ended, and no reservation is left. Not for signal handlers, which set a flag. `keeper`
 * may be NULL or point to NULL. A child process only frees what is its own. */
TENURE_API size_t tenure_client_shutdown(struct tenure_client **client,
                                         struct tenure_keeper **keeper,
                                         const struct tenure_shutdown *how);

#ifdef __cplusplus
}
#endif

#endif
