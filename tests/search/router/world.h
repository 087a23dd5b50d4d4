/* The state of the router's search, and what its files offer each other. router.c says what is
 * searched. Everything that a step may change is in `world` or in the arena. */
#ifndef TESTS_SEARCH_ROUTER_WORLD_H_
#define TESTS_SEARCH_ROUTER_WORLD_H_

#include "fsm/codec/command_codec.h"
#include "fsm/fsm.h"
#include "node/router/router_internal.h"
#include "tests/search/search.h"

#define CALLS_MAX    4u
#define NO_CALL      CALLS_MAX
#define MENU_MAX     4u
#define MESSAGES_MAX 24u
#define LEASE_TTL_MS 30000u

/* A call of one key names the main key. Only that one is contended. */
enum { KEY_OTHER, KEY_MAIN, KEY_COUNT };

enum call_kind {
    CALL_KIND_NONE,
    CALL_KIND_CLAIM,
    CALL_KIND_CLAIM_BOTH, /* A call of both keys is split into two commands. */
    CALL_KIND_CLAIM_WAITING,
    CALL_KIND_TAKE,
    CALL_KIND_ACQUIRE, /* Each acquire waits. */
    CALL_KIND_ACQUIRE_STAYING,
    CALL_KIND_RENEW,
    CALL_KIND_REESTABLISH,
    CALL_KIND_RENEW_ALL,
    CALL_KIND_RELEASE,
    CALL_KIND_RELEASE_BOTH,
    CALL_KIND_OWNER,
    CALL_KIND_LIST, /* It names no key, and shows both. */
};

enum fault {
    FAULT_LOSS = 1 << 0,        /* of a forward or an answer */
    FAULT_REFUSAL = 1 << 1,     /* The leader does not accept a command. */
    FAULT_EARLY_TIMER = 1 << 2, /* A command is resent although its first copy is under way. */
    FAULT_BROKEN_LINK = 1 << 3,
    FAULT_ELECTION = 1 << 4,
    FAULT_FORGOTTEN_ORIGIN = 1 << 5,
    FAULT_RESTART = 1 << 6,
    FAULT_UNREAD_GRANT = 1 << 7, /* Alice lets a deadline pass, and does not read the reply. */
};

enum role {
    ROLE_SIDECAR, /* It has no table, and sends its reads to the leader. */
    ROLE_FOLLOWER,
    ROLE_LEADER,
};

struct bounds {
    enum call_kind menu[MENU_MAX]; /* what Alice may call */
    unsigned calls;
    unsigned fault_kinds; /* a set of enum fault */
    unsigned faults;
    unsigned timers;      /* how often the node's timers may fire while nothing is under way */
    enum role role;       /* at the start. Elections move a voter between the last two roles. */
    unsigned rival_moves; /* Unless it is 0, Bob has the main key at the start. */
    unsigned clock_jumps; /* A ticket expires after one of them, and a lease after two. */
    bool has_tiny_window; /* One unread grant fills it, so the router parks its origin. */
};

enum stage {
    STAGE_SENT, /* The node has not read the call yet. */
    STAGE_SUBMITTED,
    STAGE_UNWRITTEN, /* Its reply has a grant, and waits for room in the socket. */
    STAGE_OVER,
};

/* What a reply says about one key. */
enum verdict {
    VERDICT_NONE, /* There is no reply, or it says UNKNOWN. */
    VERDICT_UNAVAILABLE,
    VERDICT_REFUSED,
    VERDICT_DONE,
    VERDICT_SEEN, /* the result of a read or of renew_all */
};

/* What has become of one key of a call. */
struct fate {
    uint8_t verdict;
    bool is_served; /* The state machine has executed it or refused it, or the key was read. */
    bool has_changed;
    bool is_undone;     /* Since then, a settle or an earlier call has changed the key. */
    bool wrote_current; /* It has written the lease that Alice has now. */
    bool began_current; /* It was the take, claim or acquire that began this lease. */
};

/* It has only bytes, so that the fingerprint can take it whole. */
struct call {
    uint8_t kind;
    uint8_t stage;
    bool is_over_for_alice; /* She has read its reply, or has given it up. */
    bool has_hung_up;
    bool is_reply_read;
    bool follows[CALLS_MAX]; /* the calls that were over for Alice when she sent this one */
    struct fate fates[KEY_COUNT];
};

/* A command on its way into the log, or the answer to it. */
struct message {
    struct router_ticket ticket;
    uint64_t term;
    unsigned call; /* NO_CALL for the router's own commands */
    enum status status;
    bool is_proposal;  /* The node has proposed it as the leader, and has not forwarded it. */
    bool is_submitted; /* Raft has the proposal, so the router cannot withdraw it. */
    bool is_awaited;   /* The node can still get an answer to the command. */
    size_t len;
    uint8_t bytes[];
};

struct messages {
    unsigned count;
    struct message *items[MESSAGES_MAX]; /* owned; the oldest is first */
};

struct world {
    const struct bounds *bounds;
    unsigned fault_count;
    unsigned rival_move_count;
    unsigned clock_jump_count;
    unsigned timer_count;

    unsigned call_count;
    struct call calls[CALLS_MAX];
    struct proto_request *asked; /* owned: one for each call */
    struct request *requests[CALLS_MAX];
    uint64_t arrived_ns[CALLS_MAX];
    uint64_t waited_ms_max[CALLS_MAX]; /* from a wait's arrival until it was granted */
    bool has_lost_settles; /* A restart, or a forgotten origin, may have ended the cleanup. */
    bool may_ticket_stay;  /* Alice has read the reply to an acquire with `stay`. */

    struct router *router;
    enum role role;
    bool knows_leader;
    uint64_t term; /* It also grows when the node restarts. */
    uint64_t now_ns;
    struct messages commands;
    struct messages answers;

    struct fsm *fsm;
    uint64_t clock_ms; /* the stamp of the next entry */
    uint64_t rival_sequence;
    struct buf encoded;
    struct command_decoder *command_decoder;
    struct result_decoder *result_decoder;
};

extern struct world world;
extern const struct key_item world_keys[KEY_COUNT];

/* --- steps.c */

unsigned steps_count(void);
bool steps_take(unsigned number);
void steps_describe(unsigned number);

/* --- rules.c */

#define RULE_ORDER "P3, P13: nothing undoes what a call was told"

enum party { PARTY_NOBODY, PARTY_ALICE, PARTY_BOB };
enum party holder_of(unsigned key);
/* Returns true if Alice has read an answer about the key that is no error. */
bool call_is_told(const struct call *call, unsigned key);

/* The state machine has applied a command of the node. `had` says which keys were Alice's. */
void rules_on_command(unsigned call, const struct op *op, const struct result *result,
                      const bool had[KEY_COUNT]);
void rules_on_sending(const struct router_effect *effect);
void rules_on_reply(unsigned call, const struct proto_reply *reply);
void rules_on_read(unsigned call);
void rules_on_delivery(unsigned call, bool wholly);
/* Call after each step. */
void rules_check(void);

/* --- node.c */

/* Creates the cluster and the node, which has an origin when this returns. */
void node_begin(void);
void node_restart(void);
/* Begins a new term, whose leader the node does not know yet. */
void node_lose_leader(void);
void node_learn_leader(enum role role);
/* One turn of the node's loop. */
void node_turn(void);
/* The part of a turn that sends commands and replies. It runs no timer. */
void node_carry_out_effects(void);
void node_deliver(unsigned call, bool wholly);
void node_receive(unsigned answer_idx);
/* Returns false if no read waits for the leader. */
bool node_serve_read(unsigned idx);
bool node_has_due_timer(void);
unsigned call_of(const struct request *request);

void log_commit_first(void);
void log_refuse_first(enum status status);
/* Commits an entry without commands, which removes what has expired. */
void log_tick(void);
/* Bob releases the main key if he has it, and otherwise takes it. */
void log_commit_rival(void);
void messages_drop(struct messages *messages, unsigned idx);

/* Longer than every pause of the router, and than the time between the renewals of a ticket. */
#define TIMER_STEP_NS (5 * NS_PER_S)

/* --- fingerprint.c */

void world_fingerprint(void);

#endif
