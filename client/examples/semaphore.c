/* Run a command while at most LIMIT processes in the cluster do so, in order of arrival.
 *
 *     cc semaphore.c -o semaphore $(pkg-config --cflags --libs tenure)
 *     ./semaphore deploys 3 './deploy'
 *
 * The process acquires a key of its own, with a permit on the semaphore's key. If it dies, the
 * permit ends with the lease. Real work would check tenure_keeper_holds() as it goes. */
#include <stdio.h>
#include <stdlib.h>

#include <tenure.h>

static int fail(const struct tenure_failure *failure)
{
    fprintf(stderr, "%s: %s\n", tenure_error_name(failure->error), failure->message);
    return 2;
}

int main(int argc, char **argv)
{
    if (argc != 4) {
        fputs("usage: semaphore KEY LIMIT COMMAND\n", stderr);
        return 2;
    }
    struct tenure_options options = {.socket = getenv("TENURE_SOCKET")};
    struct tenure_client *client = NULL;
    struct tenure_keeper *keeper = NULL;
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (tenure_client_create(&options, &client, &failure) != TENURE_ERROR_NONE ||
        tenure_keeper_create(client, NULL, &keeper, &failure) != TENURE_ERROR_NONE) {
        return fail(&failure);
    }

    /* No other process has our owner name, so it serves as our key. */
    struct tenure_item item = {.key = tenure_client_owner(client)};
    struct tenure_permit permit = {.key = argv[1], .limit = strtoull(argv[2], NULL, 10)};
    struct tenure_permit_call ask = {
        .call = {.ttl_ms = 10000, .wait_ms = 2000, .items = &item, .item_count = 1},
        .permits = &permit,
        .permit_count = 1,
        .never_reestablish = true, /* after a purge, others may have our room */
    };
    int code = 1;
    struct tenure_blocked blocked;
    if (tenure_keeper_acquire(keeper, &ask, &reply, &failure) != TENURE_ERROR_NONE) {
        code = fail(&failure);
    } else if (reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED) {
        code = system(argv[3]) == 0 ? 0 : 1;
    } else if (tenure_reply_blocked(reply, &blocked)) {
        printf("%s: %ju of %ju in use, %ju ahead of us\n", blocked.key, (uintmax_t)blocked.used,
               (uintmax_t)blocked.limit, (uintmax_t)blocked.waiting);
    } else {
        printf("%s: %s\n", argv[1], tenure_outcome_name(reply->outcomes[0].kind));
    }
    tenure_reply_free(reply);

    /* Releases the lease, and with it the permit. */
    tenure_client_shutdown(&client, &keeper, &(struct tenure_shutdown){0});
    return code;
}
