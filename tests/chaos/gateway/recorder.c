/* A belief is written in pieces, from look to look. It ends earlier where the gateway lets the key
 * go, which is before that is sent, and where an answer says that a peer has it. Such an answer is
 * seen here a moment before the keeper sees it: for that long a yes of the keeper's does not count.
 */
#include "tests/chaos/gateway/recorder.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "client/rpc/pipeline.h"

#define BELIEFS_MAX 64u
#define TEXT_LEN    256u
#define DIGEST_NS   1000000000u /* a process may have 2 % of a core */

/* Declares on_NAME, which is called in place of that function, and real_NAME, the function. */
#define WRAP(name)                                                                                 \
    __typeof__(name) on_##name __asm__("__wrap_" #name), real_##name __asm__("__real_" #name)

struct belief {
    char key[TEXT_LEN];
    uint64_t token; /* the largest one that was granted here */
    uint64_t from_ns;
    uint64_t until_ns; /* 0: it is not believed to be ours */
    uint64_t refused_ns;
};

/* A call while it runs. */
struct asked {
    const char *op;
    const struct tenure_call *call;
    uint64_t number;
    uint64_t sent_ns;
    uint64_t returned_ns;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* of all that follows */
static FILE *history;
static char owner[TEXT_LEN]; /* of this process */
static struct belief beliefs[BELIEFS_MAX];
static uint64_t call_count;

/* A line is there whole or not at all, whenever the process is killed. */
static void open_history(void)
{
    const char *path = getenv("GATEWAY_HISTORY");
    history = path != NULL ? fopen(path, "ae") : NULL;
    if (history == NULL || setvbuf(history, NULL, _IOLBF, BUFSIZ) != 0) {
        (void)fprintf(stderr, "GATEWAY_HISTORY must name a file that can be written\n");
        _exit(2);
    }
}

/* --- beliefs; the lock is held ---------------------------------------------------------------- */

static struct belief *belief_of(const char *key)
{
    struct belief *belief = beliefs;
    while (belief->key[0] != '\0' && strcmp(belief->key, key) != 0) {
        belief++;
        if (belief == beliefs + BELIEFS_MAX) {
            abort();
        }
    }
    (void)snprintf(belief->key, sizeof belief->key, "%s", key);
    return belief;
}

static void end_belief(struct belief *belief, uint64_t now_ns)
{
    uint64_t until_ns = belief->until_ns < now_ns ? belief->until_ns : now_ns;
    if (until_ns > belief->from_ns) {
        (void)fprintf(history,
                      "{\"kind\":\"belief\",\"owner\":\"%s\",\"key\":\"%s\",\"token\":%" PRIu64
                      ",\"from_ns\":%" PRIu64 ",\"until_ns\":%" PRIu64 "}\n",
                      owner, belief->key, belief->token, belief->from_ns, until_ns);
    }
    belief->until_ns = 0;
}

static void learn(const struct asked *asked, const struct tenure_outcome *outcome)
{
    struct belief *belief = belief_of(outcome->key);
    const struct tenure_holder *holder = &outcome->holder;
    if (outcome->token > belief->token) {
        belief->token = outcome->token;
        belief->refused_ns = 0;
    } else if (holder->owner != NULL && strcmp(holder->owner, owner) != 0 &&
               holder->token > belief->token) {
        end_belief(belief, asked->returned_ns);
        belief->refused_ns = asked->returned_ns;
    }
}

void recorder_look(const char *key, uint64_t (*until_ns)(void *ctx), void *ctx)
{
    (void)pthread_mutex_lock(&lock);
    struct belief *belief = belief_of(key);
    end_belief(belief, tenure_now_ns());
    uint64_t says_ns = until_ns(ctx);
    uint64_t now_ns = tenure_now_ns();
    bool counts = belief->refused_ns == 0 || now_ns > belief->refused_ns + DIGEST_NS;
    if (says_ns > now_ns && counts) {
        belief->from_ns = now_ns;
        belief->until_ns = says_ns;
    }
    (void)pthread_mutex_unlock(&lock);
}

void recorder_told(const char *key, uint64_t token)
{
    (void)pthread_mutex_lock(&lock);
    struct belief *belief = belief_of(key);
    uint64_t now_ns = tenure_now_ns();
    if (belief->token == token) {
        end_belief(belief, now_ns);
        (void)fprintf(history,
                      "{\"kind\":\"told\",\"owner\":\"%s\",\"key\":\"%s\",\"token\":%" PRIu64
                      ",\"at_ns\":%" PRIu64 "}\n",
                      owner, key, token, now_ns);
    }
    (void)pthread_mutex_unlock(&lock);
}

/* --- calls; the lock is held ------------------------------------------------------------------ */

/* The beginning of a line: what was asked about one key. */
static void write_asked(const struct asked *asked, size_t idx)
{
    const struct tenure_call *call = asked->call;
    const struct tenure_item *item = &call->items[idx];
    (void)fprintf(history,
                  "{\"kind\":\"op\",\"call\":\"%" PRIu64 ".%zu\",\"client\":%d,\"owner\":\"%s\""
                  ",\"key\":\"%s\",\"op\":\"%s\",\"call_ns\":%" PRIu64 ",\"return_ns\":%" PRIu64
                  ",\"ttl_ms\":%" PRIu64 ",\"grace_ms\":%" PRIu64 "%s%s%s",
                  asked->number, idx, (int)gettid(), owner, item->key, asked->op, asked->sent_ns,
                  asked->returned_ns, call->ttl_ms, call->grace_ms,
                  call->destroy ? ",\"destroy\":true" : "", call->adopt ? ",\"adopt\":true" : "",
                  call->reestablish ? ",\"reestablish\":true" : "");
    if (item->has_if_token) {
        (void)fprintf(history, ",\"if_token\":%" PRIu64, item->if_token);
    }
}

static void write_outcome(const struct tenure_outcome *outcome)
{
    const struct tenure_holder *holder = &outcome->holder;
    (void)fprintf(history,
                  ",\"outcome\":\"%s\",\"token\":%" PRIu64 ",\"ms_left\":%" PRIu64
                  ",\"grace_ms_left\":%" PRIu64 "%s,\"index\":%" PRIu64
                  ",\"place\":%u,\"clock_ms\":%" PRIu64,
                  tenure_outcome_name(outcome->kind), outcome->token, outcome->ms_left,
                  outcome->grace_ms_left, outcome->held_before ? ",\"held_before\":true" : "",
                  outcome->index, outcome->place, outcome->clock_ms);
    if (holder->owner != NULL) {
        (void)fprintf(history,
                      ",\"holder\":{\"owner\":\"%s\",\"state\":\"%s\",\"token\":%" PRIu64
                      ",\"ms_left\":%" PRIu64 "}",
                      holder->owner, tenure_state_name(holder->state), holder->token,
                      holder->ms_left);
    }
    (void)fputs("}\n", history);
}

static void write_error(enum tenure_error error)
{
    (void)fprintf(history, ",\"error\":\"%s\"}\n", tenure_error_name(error));
}

/* `reply` NULL: there was none, or there is none yet. */
static void write_call(const struct asked *asked, const struct tenure_reply *reply,
                       enum tenure_error error)
{
    for (size_t i = 0; i < asked->call->item_count; i++) {
        write_asked(asked, i);
        if (reply == NULL) {
            write_error(error);
        } else if (reply->outcomes[i].kind == TENURE_OUTCOME_UNKNOWN) {
            write_error(TENURE_ERROR_UNKNOWN);
        } else if (reply->outcomes[i].kind == TENURE_OUTCOME_UNAVAILABLE) {
            write_error(TENURE_ERROR_UNAVAILABLE);
        } else {
            write_outcome(&reply->outcomes[i]);
            learn(asked, &reply->outcomes[i]);
        }
    }
}

static void begin(struct tenure_client *client, struct asked *asked)
{
    const char *name = tenure_client_owner(client);
    (void)pthread_mutex_lock(&lock);
    if (history == NULL) {
        open_history();
        (void)snprintf(owner, sizeof owner, "%s", name);
    }
    asked->number = ++call_count;
    asked->sent_ns = tenure_now_ns();
    bool lets_go = asked->call->destroy || strcmp(asked->op, "release") == 0;
    for (size_t i = 0; lets_go && i < asked->call->item_count; i++) {
        end_belief(belief_of(asked->call->items[i].key), asked->sent_ns);
    }
    write_call(asked, NULL, TENURE_ERROR_UNKNOWN);
    (void)pthread_mutex_unlock(&lock);
}

static void end(struct asked *asked, const struct tenure_reply *reply, enum tenure_error error)
{
    (void)pthread_mutex_lock(&lock);
    asked->returned_ns = tenure_now_ns();
    write_call(asked, reply, error);
    (void)pthread_mutex_unlock(&lock);
}

#define RECORDED(name)                                                                             \
    WRAP(tenure_##name);                                                                           \
    enum tenure_error on_tenure_##name(struct tenure_client *client,                               \
                                       const struct tenure_call *call,                             \
                                       struct tenure_reply **out_reply,                            \
                                       struct tenure_failure *out_failure)                         \
    {                                                                                              \
        struct asked asked = {.op = #name, .call = call};                                          \
        begin(client, &asked);                                                                     \
        enum tenure_error error = real_tenure_##name(client, call, out_reply, out_failure);        \
        end(&asked, error == TENURE_ERROR_NONE ? *out_reply : NULL, error);                        \
        return error;                                                                              \
    }

RECORDED(take)
RECORDED(claim)
RECORDED(renew)
RECORDED(heartbeat)
RECORDED(release)

struct pipelined {
    struct asked *asked; /* one for each call */
    pipeline_done_cb cb;
    void *ctx;
};

static void on_pipelined(void *ctx, size_t idx, enum tenure_error error,
                         const struct tenure_reply *reply)
{
    const struct pipelined *pipelined = ctx;
    end(&pipelined->asked[idx], reply, error);
    pipelined->cb(pipelined->ctx, idx, error, reply);
}

WRAP(pipeline_run);
void on_pipeline_run(struct tenure_client *client, const struct pipeline_call *calls, size_t count,
                     pipeline_done_cb cb, void *ctx)
{
    struct pipelined pipelined = {calloc(count + 1, sizeof *pipelined.asked), cb, ctx};
    CHECK(pipelined.asked != NULL);
    for (size_t i = 0; i < count; i++) {
        pipelined.asked[i] =
            (struct asked){.op = proto_method_name(calls[i].method), .call = &calls[i].call};
        begin(client, &pipelined.asked[i]);
    }
    real_pipeline_run(client, calls, count, on_pipelined, &pipelined);
    free(pipelined.asked);
}
