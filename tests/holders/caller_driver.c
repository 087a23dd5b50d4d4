/* The C library's callers that give up; see callers_bed.py. The argument is an address.
 * With the arguments of tenured instead, the program embeds that node and calls it in process. */
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <sys/un.h>
#include <unistd.h>

#include "client/tenure.h"
#include "node/tenure_node.h"

#define US_PER_S  1000000
#define NS_PER_US 1000

struct caller {
    struct tenure_client *client;
    struct tenure_keeper *keeper; /* NULL until the first order that needs it */
    int orders_fd;
    int timer_fd;
};

static void require(bool condition)
{
    if (!condition) {
        abort();
    }
}

static struct tenure_keeper *keeper_of(struct caller *caller)
{
    if (caller->keeper == nullptr) {
        require(tenure_keeper_create(caller->client, nullptr, &caller->keeper, nullptr) ==
                TENURE_ERROR_NONE);
    }
    return caller->keeper;
}

static enum tenure_error call_verb(struct caller *caller, const char *verb, struct tenure_call call,
                                   struct tenure_reply **out_reply)
{
    if (strcmp(verb, "keep") == 0) {
        return tenure_keeper_claim(keeper_of(caller), &call, out_reply, nullptr);
    }
    if (strcmp(verb, "unkeep") == 0) {
        return tenure_keeper_release(keeper_of(caller), &call, out_reply, nullptr);
    }
    if (strcmp(verb, "owner") == 0) {
        return tenure_owner(caller->client, &call, out_reply, nullptr);
    }
    call.owner = call.items->key;
    if (strcmp(verb, "claim") == 0) {
        return tenure_claim(caller->client, &call, out_reply, nullptr);
    }
    if (strcmp(verb, "renew") == 0) {
        return tenure_renew(caller->client, &call, out_reply, nullptr);
    }
    if (strcmp(verb, "release") == 0) {
        return tenure_release(caller->client, &call, out_reply, nullptr);
    }
    require(strcmp(verb, "renew_all") == 0);
    call.items = nullptr;
    call.item_count = 0;
    return tenure_renew_all(caller->client, &call, out_reply, nullptr);
}

static bool says_held(const struct tenure_reply *reply, const char *owner)
{
    if (reply->outcome_count > 0) {
        return reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED ||
               reply->outcomes[0].kind == TENURE_OUTCOME_RENEWED;
    }
    if (reply->lease_count > 0) {
        return reply->leases[0].key != nullptr && strcmp(reply->leases[0].owner, owner) == 0;
    }
    return reply->count > 0;
}

static const char *obey(struct caller *caller, const char *order)
{
    char verb[16];
    char key[64];
    int len = 0;
    require(sscanf(order, "%15s %63s%n", verb, key, &len) == 2);
    if (strcmp(verb, "holds") == 0) {
        return tenure_keeper_holds(keeper_of(caller), nullptr, key) ? "yes" : "no";
    }
    const struct tenure_item item = {.key = key};
    struct tenure_call call = {.items = &item, .item_count = 1};
    char *rest = nullptr;
    call.ttl_ms = strtoull(order + len, &rest, 10);
    call.deadline_ms = strtoull(rest, &rest, 10);
    long cancel_us = strtol(rest, nullptr, 10);
    const struct itimerspec timer = {
        .it_value = {.tv_sec = cancel_us / US_PER_S, .tv_nsec = cancel_us % US_PER_S * NS_PER_US}};
    require(timerfd_settime(caller->timer_fd, 0, &timer, nullptr) == 0);
    call.cancel_fd = cancel_us > 0 ? caller->timer_fd : 0;

    struct tenure_reply *reply = nullptr;
    enum tenure_error error = call_verb(caller, verb, call, &reply);
    if (error == TENURE_ERROR_UNKNOWN) {
        return "unknown";
    }
    if (error != TENURE_ERROR_NONE) {
        return error == TENURE_ERROR_UNAVAILABLE ? "failed" : tenure_error_name(error);
    }
    bool is_held = says_held(reply, key);
    tenure_reply_free(reply);
    return is_held ? "yes" : "no";
}

static void *serve(void *ctx)
{
    struct caller *caller = ctx;
    FILE *orders = fdopen(caller->orders_fd, "r");
    require(orders != nullptr);
    char order[256];
    while (fgets(order, sizeof order, orders) != nullptr) {
        (void)dprintf(caller->orders_fd, "%s\n", obey(caller, order));
    }
    _exit(0); /* the test is over */
}

static struct tenure_client *create_client(struct tenure_node *node, const char *address)
{
    struct tenure_client *client = nullptr;
    if (node != nullptr) {
        client = tenure_node_client(node, nullptr, nullptr);
    } else {
        (void)tenure_client_create(&(struct tenure_options){.socket = address}, &client, nullptr);
    }
    require(client != nullptr);
    return client;
}

static int listen_for_callers(void)
{
    const char *path = getenv("CALLERS_SOCKET");
    require(path != nullptr);
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    (void)snprintf(address.sun_path, sizeof address.sun_path, "%s", path);
    (void)unlink(path);
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    require(fd >= 0 && bind(fd, (const struct sockaddr *)&address, sizeof address) == 0);
    require(listen(fd, SOMAXCONN) == 0);
    return fd;
}

int main(int argc, char **argv)
{
    struct tenure_node *node = nullptr;
    if (argc != 2) {
        const struct tenure_node_options options = {.arguments = (const char *const *)argv + 1};
        node = tenure_node_start(&options, nullptr);
        require(node != nullptr);
    }
    int listener = listen_for_callers();
    struct tenure_client *shared = create_client(node, argv[1]);
    for (unsigned count = 0;; count++) {
        struct caller *caller = calloc(1, sizeof *caller);
        require(caller != nullptr);
        caller->orders_fd = accept(listener, nullptr, nullptr);
        caller->timer_fd = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC);
        caller->client = count % 4 == 0 ? shared : create_client(node, argv[1]);
        pthread_t thread;
        require(pthread_create(&thread, nullptr, serve, caller) == 0);
    }
}
