/* What tests of the keeper stand on: a real node of their own, a gateway that keeps leases there,
 * and another one that is after them. */
#ifndef TESTS_CLIENT_KEEPER_KEEPER_BED_H_
#define TESTS_CLIENT_KEEPER_KEEPER_BED_H_

#include <pthread.h>
#include <sys/types.h>

#include "client/tenure.h"

#define TTL_MS          1500u  /* a machine that is busy may stand still for a second */
#define WAIT_MS         20000u /* for hangs */
#define EVENTS_MAX      64u

struct told {
    enum tenure_event_kind kind;
    bool final;
    char key[32];
    uint64_t token;
    uint64_t present_token;
    uint64_t epoch;
    const char *cause;
};

struct fixture {
    char folder[128];
    char socket[160];
    pid_t node;
    const char *connections_max; /* for the next start of the node; NULL: its default */
    struct tenure_client *client;
    struct tenure_keeper *keeper;
    struct tenure_client *other; /* another owner */
    pthread_mutex_t lock;
    pthread_cond_t more;
    struct told told[EVENTS_MAX];
    unsigned told_count;
    unsigned seen;
};

/* For cmocka: they make and free *state, a struct fixture. */
int gateway_set_up(void **state);
int gateway_tear_down(void **state);

/* Start the node, again after it was killed. */
void gateway_start_node(struct fixture *fixture);

struct tenure_client *gateway_connect(const struct fixture *fixture, const char *owner);

/* The next event; it has to come. */
struct told next_event(struct fixture *fixture);
void expect_event(struct fixture *fixture, enum tenure_event_kind kind, const char *key);

/* By the keeper; returns the token. */
uint64_t claim(struct fixture *fixture, const char *key);
bool holds(struct fixture *fixture, const char *key);

/* By the other one. */
void take_away(struct fixture *fixture, const char *key);
enum tenure_outcome_kind claimed_by_other(struct fixture *fixture, const char *key);
void released_by_other(struct fixture *fixture, const char *key);

void sleep_ms(unsigned ms);

#endif
