/* A gateway with an embedded node, which the harness runs in place of tenured. It holds $SANDBOXES
 * keys, and each takes $STOP_MS to stop after SIGTERM. Without sandboxes it has no client. With
 * $DRAIN_MS it first announces its shutdown and waits that long. SIGUSR1 stops only the sandboxes.
 */
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include "client/tenure.h"
#include "fsm/base/check.h"
#include "node/tenure_node.h"

static int setting(const char *name)
{
    const char *text = getenv(name);
    return text == nullptr ? 0 : (int)strtol(text, nullptr, 10);
}

static void on_stop(void *, const char *, const char *key, uint64_t)
{
    (void)poll(nullptr, 0, setting("STOP_MS"));
    (void)fprintf(stderr, "torn down %s\n", key);
}

static void take_sandbox(struct tenure_keeper *keeper, const char *gateway, int number)
{
    char key[256];
    (void)snprintf(key, sizeof key, "%s/%d", gateway, number);
    const struct tenure_item item = {.key = key};
    const struct tenure_call call = {
        .ttl_ms = 30000, .deadline_ms = 20000, .items = &item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    CHECK(tenure_keeper_take(keeper, &call, &reply, nullptr) == TENURE_ERROR_NONE);
    tenure_reply_free(reply);
}

int main(int, char **argv)
{
    sigset_t signals;
    CHECK(sigemptyset(&signals) == 0 && sigaddset(&signals, SIGTERM) == 0 &&
          sigaddset(&signals, SIGUSR1) == 0 && pthread_sigmask(SIG_BLOCK, &signals, nullptr) == 0);
    const struct tenure_node_options options = {.arguments = (const char *const *)argv + 1};
    struct tenure_node *node = tenure_node_start(&options, nullptr);
    CHECK(node != nullptr && tenure_node_ready(node, 60000));
    struct tenure_client *client = nullptr;
    struct tenure_keeper *keeper = nullptr;
    if (setting("SANDBOXES") > 0) {
        const struct tenure_keeper_options events = {0};
        client = tenure_node_client(node, nullptr, nullptr);
        CHECK(tenure_keeper_create(client, &events, &keeper, nullptr) == TENURE_ERROR_NONE);
    }
    for (int i = 0; i < setting("SANDBOXES"); i++) {
        take_sandbox(keeper, tenure_client_owner(client), i);
    }
    (void)fprintf(stderr, "started\n");

    int number = 0;
    while (number != SIGTERM) {
        CHECK(sigwait(&signals, &number) == 0);
        if (setting("DRAIN_MS") > 0) {
            tenure_node_announce_stop(node);
            (void)poll(nullptr, 0, setting("DRAIN_MS"));
        }
        const struct tenure_shutdown how = {.deadline_ms = 15000, .stop = on_stop};
        if (client != nullptr) {
            (void)tenure_client_shutdown(&client, &keeper, &how);
        }
    }
    return tenure_node_stop(node) ? 0 : TENURE_NODE_END_FAILED;
}
