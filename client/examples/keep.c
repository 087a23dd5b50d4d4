/* Own a sandbox, and stop using it as soon as another owner may have it.
 *
 *     cc keep.c -o keep $(pkg-config --cflags --libs tenure)
 *     ./keep sandbox-1
 *
 * Each line of standard input stands for a request to the sandbox. The keeper renews the lease on
 * its own thread. The application decides in on_event() what to do about a loss. */
#include <stdio.h>
#include <stdlib.h>

#include <tenure.h>

struct sandbox {
    const char *key;
    struct tenure_keeper *keeper;
};

static void close_connection(void *ctx)
{
    struct sandbox *sandbox = ctx;
    printf("%s: lost, connection closed\n", sandbox->key);
}

/* Runs on a thread of the keeper. */
static void on_event(void *ctx, const struct tenure_event *event)
{
    struct sandbox *sandbox = ctx;
    switch (event->kind) {
    case TENURE_EVENT_SAFE:
        printf("%s: ours, fencing token %ju\n", sandbox->key, (uintmax_t)event->verdict.token);
        break;
    case TENURE_EVENT_JEOPARDY: /* still held, but a renewal failed: start no long work now */
        printf("%s: in danger\n", sandbox->key);
        break;
    case TENURE_EVENT_LOST: /* does nothing if we have acquired the key again in the meantime */
        tenure_keeper_drop(sandbox->keeper, &event->verdict, close_connection, sandbox);
        break;
    }
}

static int fail(const struct tenure_failure *failure)
{
    fprintf(stderr, "%s: %s\n", tenure_error_name(failure->error), failure->message);
    return 1;
}

int main(int argc, char **argv)
{
    struct sandbox sandbox = {.key = argc > 1 ? argv[1] : "sandbox-1"};
    struct tenure_options options = {.socket = getenv("TENURE_SOCKET")};
    struct tenure_keeper_options events = {.on_event = on_event, .ctx = &sandbox};
    struct tenure_client *client = NULL;
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    setvbuf(stdout, NULL, _IOLBF, 0);
    if (tenure_client_create(&options, &client, &failure) != TENURE_ERROR_NONE ||
        tenure_keeper_create(client, &events, &sandbox.keeper, &failure) != TENURE_ERROR_NONE) {
        return fail(&failure);
    }

    /* If this process dies, others can claim the key once the TTL has passed. */
    struct tenure_item item = {.key = sandbox.key};
    struct tenure_call take = {.ttl_ms = 3000, .items = &item, .item_count = 1};
    if (tenure_keeper_take(sandbox.keeper, &take, &reply, &failure) != TENURE_ERROR_NONE) {
        return fail(&failure);
    }
    if (reply->outcomes[0].kind != TENURE_OUTCOME_GRANTED) {
        printf("%s: %s\n", sandbox.key, tenure_outcome_name(reply->outcomes[0].kind));
        return 1;
    }
    tenure_reply_free(reply);

    char request[256];
    while (fgets(request, sizeof request, stdin) != NULL) {
        /* This needs no round trip, so check it before every action that needs ownership. */
        bool ours = tenure_keeper_holds(sandbox.keeper, NULL, sandbox.key);
        printf("%s: %s: %s", sandbox.key, ours ? "done" : "not ours", request);
    }

    struct tenure_call release = {.items = &item, .item_count = 1};
    if (tenure_keeper_release(sandbox.keeper, &release, &reply, &failure) != TENURE_ERROR_NONE) {
        return fail(&failure); /* the lease then expires with its TTL */
    }
    tenure_reply_free(reply);
    tenure_keeper_destroy(sandbox.keeper);
    tenure_client_destroy(client);
    return 0;
}
