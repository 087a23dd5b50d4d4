/* The steps and the state of the search that leases.c describes. */
#ifndef TESTS_SEARCH_LEASES_WORLD_H_
#define TESTS_SEARCH_LEASES_WORLD_H_

#include "fsm/fsm.h"
#include "node/dispatch/reestablish_gate.h"
#include "tests/search/search.h"

/* After one tick, a short lease has been over for 1 ms, and a long one is in its last millisecond.
 * The retention of tombstones and the grace of an adoption are short too. */
#define TICK_MS  2000u
#define SHORT_MS 1999u
#define LONG_MS  2000u

#define NAMESPACE   "n"
#define KEY_NAMES   "klmst"
#define OWNER_NAMES "ABC"
#define CALLERS     3u
#define OWNERS      3u
#define NEEDS_MAX   2u

enum key { KEY_K, KEY_L, KEY_M, KEY_S, KEY_T, KEYS };

enum step_kind {
    STEP_CALL,        /* a call is applied, and its caller gets the answer */
    STEP_UNANSWERED,  /* a call is applied, and its caller gets no answer */
    STEP_RESEND,      /* its node sends that command again */
    STEP_SETTLE,      /* its node settles it */
    STEP_VOID,        /* a command arrives after its settle */
    STEP_GIVE_UP,     /* caller 0 sends a call, and gives it up before it is applied */
    STEP_ARRIVE,      /* that late call is applied; a refused wait may be applied again */
    STEP_END_WAIT,    /* the node withdraws the ticket of that wait */
    STEP_CLOSE,       /* caller 0 closes the channel of that call */
    STEP_FALL_BEHIND, /* caller 0's next re-establishment is checked against the present table */
    STEP_TICK,        /* time passes, and nothing is removed */
    STEP_REMOVE,      /* the state machine removes one record of each kind that is due */
};

enum guard {
    GUARD_NONE,
    GUARD_GRANTED, /* `if_token` is that of the caller's last answered grant of KEY_K */
    GUARD_NAMED,   /* it is the one that its last MISMATCH named, as in teardown_claim.c */
};

/* A permit. Weight and limit are PERMIT_ALL if it is exclusive. A weight of 0 ends the list. */
struct need {
    enum key key;
    uint64_t weight;
    uint64_t limit;
};

struct step {
    enum step_kind kind;
    unsigned caller;
    enum op_kind op;
    uint64_t ttl_ms;
    enum key key;
    enum guard guard;
    bool destroy;
    bool adopt;
    bool reestablish;
    bool waits;
    char meta;     /* one byte; 0: none */
    char identity; /* likewise */
    struct need needs[NEEDS_MAX];
    bool is_extra; /* only the rows of the tier `release` take this step */
};

/* How caller 0 reaches the cluster. The others use a socket. */
enum port { PORT_SOCKET, PORT_HTTP, PORT_NETWORK };

struct bounds {
    const struct step *steps;
    unsigned step_count;
    unsigned owner_of[CALLERS];
    enum port port;
    bool reads_ends; /* some step's outcome depends on tombstones */
    bool has_extras;
};

/* --- What reads show. These structs have no padding, and are all zeros for what is absent. */

struct seen_lease {
    uint64_t state;
    uint64_t owner;
    uint64_t token;
    uint64_t expiry_ms;
    uint64_t meta;
    uint64_t identity;
    uint64_t weights[KEYS]; /* of its permits, by key */
};

struct seen_ticket {
    uint64_t number;
    uint64_t expiry_ms;
    uint64_t asked[KEYS];   /* the weights of all permits that it names */
    uint64_t weights[KEYS]; /* its weight in each queue in which it stands */
    uint64_t limits[KEYS];
};

struct table {
    struct seen_lease leases[KEYS];
    struct seen_ticket tickets[KEYS][OWNERS];
    uint64_t clock_ms;
    uint64_t last_token;
};

/* One command, as the rules see it. */
struct attempt {
    const struct step *step;
    unsigned owner;
    uint64_t if_token;
    bool is_late;
    bool is_remote;
    bool never_weakens;       /* it came over HTTP */
    bool is_closed;           /* its channel has been closed */
    bool remembers_end;       /* beforehand, the key had a tombstone */
    uint64_t forgotten_token; /* and this was the largest token of a forgotten one */
    enum status status;
    uint64_t count;
    struct outcome outcome;
};

/* --- What has happened, and what the callers have been told. rules.c keeps it. */

/* What has happened to KEY_K since caller 0's last answered grant. */
enum history {
    HISTORY_RELEASED = 1,
    HISTORY_OTHER_OWNER = 2,
    HISTORY_TORN_DOWN = 4,
    HISTORY_HAD_AGAIN = 8, /* This alone forbids nothing. */
    HISTORY_UNKNOWN = 16,  /* Its owner got it again when its tombstone may have been forgotten. */
};

struct knowledge {
    struct seen_lease beliefs[CALLERS][KEYS];
    struct seen_ticket ticket; /* the one for KEY_K on which caller 0 relies */
    uint64_t granted[CALLERS]; /* GUARD_GRANTED */
    uint64_t named[CALLERS];   /* GUARD_NAMED */
    uint64_t history;
    uint64_t owned_until_ms; /* when KEY_K last had a lease, or its namespace was purged */
    bool
        is_revocable[KEYS]; /* the unanswered call granted this lease, and nothing wrote it since */
    bool has_grant_under_way; /* caller 0's owner has asked for KEY_K since STEP_FALL_BEHIND */
};

/* --- The whole state. It lies in the arena. */

struct world {
    const struct bounds *bounds;
    struct fsm *fsm;
    struct table table;
    struct knowledge knowledge;
    struct reestablish_gate gate;
    struct fsm *leader_table;      /* a copy from STEP_FALL_BEHIND, or NULL */
    const struct step *unanswered; /* NULL once it is settled */
    struct {
        const struct step *step; /* NULL if no call is late */
        uint64_t if_token;
        uint64_t seen_index;
        uint64_t channel;
        bool was_refused;
        bool is_closed;
    } late;
    uint64_t sequences[2]; /* of the origins of answered and of unanswered commands */
};

#define UNANSWERED_ORIGIN 2u

static inline struct slice key_name(unsigned key)
{
    return slice_from((const uint8_t *)KEY_NAMES + key, 1);
}

static inline struct slice owner_name_of(unsigned owner)
{
    return slice_from((const uint8_t *)OWNER_NAMES + owner, 1);
}

/* --- world.c */

extern const struct search_world lease_world;

/* --- fingerprint.c */

void world_fingerprint(const struct world *world);

/* --- rules.c. Each check gets the table from before the step; world->table is the present one. */

void rules_note_sent(struct world *world, const struct step *step);
void rules_check_command(struct world *world, const struct attempt *attempt,
                         const struct table *before);
void rules_check_settle(struct world *world, const struct table *before);
/* For a step that may only let time pass. */
void rules_check_idle(const struct world *world, const struct table *before);
void rules_check_state(struct world *world);

#endif
