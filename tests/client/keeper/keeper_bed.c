/* The node's program is named by a variable, since cmocka hands nothing to a set-up. */
#include "tests/client/keeper/keeper_bed.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include "tests/unit.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "client/tenure_admin.h"
#include "tests/client/fake_node.h"

/* --- a node, a gateway, another one ----------------------------------------------------------- */

static void on_event(void *ctx, const struct tenure_event *event)
{
    struct fixture *fixture = ctx;
    pthread_mutex_lock(&fixture->lock);
    struct told *told = &fixture->told[fixture->told_count++ % EVENTS_MAX];
    *told = (struct told){.kind = event->kind,
                          .final = event->final,
                          .token = event->verdict.token,
                          .present_token = event->present_token,
                          .epoch = event->verdict.epoch,
                          .cause = tenure_event_cause(event, nullptr)};
    (void)snprintf(told->key, sizeof told->key, "%s", event->verdict.key);
    (void)pthread_cond_signal(&fixture->more);
    pthread_mutex_unlock(&fixture->lock);
}

struct told next_event(struct fixture *fixture)
{
    struct timespec until;
    (void)clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += WAIT_MS / 1000;
    pthread_mutex_lock(&fixture->lock);
    int code = 0;
    while (fixture->seen == fixture->told_count && code == 0) {
        code = pthread_cond_timedwait(&fixture->more, &fixture->lock, &until);
    }
    pthread_mutex_unlock(&fixture->lock);
    assert_int_equal(code, 0);
    return fixture->told[fixture->seen++ % EVENTS_MAX];
}

void expect_event(struct fixture *fixture, enum tenure_event_kind kind, const char *key)
{
    struct told told = next_event(fixture);
    assert_int_equal(told.kind, kind);
    assert_string_equal(told.key, key);
}

struct tenure_client *gateway_connect(const struct fixture *fixture, const char *owner)
{
    struct tenure_client *client = nullptr;
    const struct tenure_options options = {.socket = fixture->socket, .owner = owner};
    assert_int_equal(tenure_client_create(&options, &client, nullptr), TENURE_ERROR_NONE);
    return client;
}

void gateway_start_node(struct fixture *fixture)
{
    char data[160];
    (void)snprintf(data, sizeof data, "%s/data", fixture->folder);
    fixture->node = fork();
    if (fixture->node == 0) {
        (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
#ifdef __SANITIZE_THREAD__ /* tenured lacks tests/node/thread_sanitizer.c */
        (void)setenv("TSAN_OPTIONS", "report_bugs=0", 1);
#endif
        (void)execl(unit_build_path("tenured"), "tenured", "--data", data, "--socket",
                    fixture->socket, "--listen", "127.0.0.1:0", "--reserve", "1MiB",
                    "--connections-max",
                    fixture->connections_max != nullptr ? fixture->connections_max : "0",
                    (char *)nullptr);
        _exit(127);
    }
}

int gateway_set_up(void **state)
{
    struct fixture *fixture = calloc(1, sizeof *fixture);
    fake_folder_make(fixture->folder, sizeof fixture->folder);
    (void)snprintf(fixture->socket, sizeof fixture->socket, "%s/api.sock", fixture->folder);
    gateway_start_node(fixture);
    (void)pthread_mutex_init(&fixture->lock, nullptr);
    (void)pthread_cond_init(&fixture->more, nullptr);
    fixture->client = gateway_connect(fixture, "gateway-a");
    fixture->other = gateway_connect(fixture, "gateway-b");
    const struct tenure_cluster_call found = {.voters = 1, .deadline_ms = WAIT_MS};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (tenure_cluster_init(fixture->client, &found, &reply, &failure) != TENURE_ERROR_NONE) {
        fail_msg("%s", failure.message);
    }
    tenure_reply_free(reply);
    const struct tenure_keeper_options options = {.on_event = on_event, .ctx = fixture};
    *state = fixture;
    return tenure_keeper_create(fixture->client, &options, &fixture->keeper, nullptr) ==
                   TENURE_ERROR_NONE
               ? 0
               : -1;
}

int gateway_tear_down(void **state)
{
    struct fixture *fixture = *state;
    tenure_keeper_destroy(fixture->keeper);
    tenure_client_destroy(fixture->client);
    tenure_client_destroy(fixture->other);
    (void)kill(fixture->node, SIGCONT);
    (void)kill(fixture->node, SIGKILL);
    (void)waitpid(fixture->node, nullptr, 0);
    char command[192];
    (void)snprintf(command, sizeof command, "rm -rf %s/data", fixture->folder);
    int code = system(command);
    fake_folder_remove(fixture->folder);
    free(fixture);
    return code;
}

/* --- what they do ----------------------------------------------------------------------------- */

void sleep_ms(unsigned ms)
{
    const struct timespec time = {.tv_sec = ms / 1000, .tv_nsec = (long)(ms % 1000) * 1000000};
    (void)nanosleep(&time, nullptr);
}

uint64_t claim(struct fixture *fixture, const char *key)
{
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = key, .meta = "url", .meta_len = 3};
    const struct tenure_call call = {.ttl_ms = TTL_MS, .items = &item, .item_count = 1};
    assert_int_equal(tenure_keeper_claim(fixture->keeper, &call, &reply, nullptr),
                     TENURE_ERROR_NONE);
    assert_int_equal(reply->outcomes[0].kind, TENURE_OUTCOME_GRANTED);
    uint64_t token = reply->outcomes[0].token;
    tenure_reply_free(reply);
    return token;
}

bool holds(struct fixture *fixture, const char *key)
{
    return tenure_keeper_holds(fixture->keeper, nullptr, key);
}

typedef enum tenure_error (*call_fn)(struct tenure_client *client, const struct tenure_call *call,
                                     struct tenure_reply **out_reply,
                                     struct tenure_failure *out_failure);

static enum tenure_outcome_kind ask_as_other(struct fixture *fixture, call_fn ask, const char *key,
                                             uint64_t ttl_ms)
{
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = key};
    const struct tenure_call call = {.ttl_ms = ttl_ms, .items = &item, .item_count = 1};
    assert_int_equal(ask(fixture->other, &call, &reply, nullptr), TENURE_ERROR_NONE);
    enum tenure_outcome_kind kind = reply->outcomes[0].kind;
    tenure_reply_free(reply);
    return kind;
}

void take_away(struct fixture *fixture, const char *key)
{
    assert_int_equal(ask_as_other(fixture, tenure_take, key, TTL_MS), TENURE_OUTCOME_GRANTED);
}

enum tenure_outcome_kind claimed_by_other(struct fixture *fixture, const char *key)
{
    return ask_as_other(fixture, tenure_claim, key, TTL_MS);
}

void released_by_other(struct fixture *fixture, const char *key)
{
    assert_int_equal(ask_as_other(fixture, tenure_release, key, 0), TENURE_OUTCOME_RELEASED);
}
