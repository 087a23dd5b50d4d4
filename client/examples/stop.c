/* Stop a sandbox while no other owner can acquire it, however long that takes.
 *
 *     cc stop.c -o stop $(pkg-config --cflags --libs tenure)
 *     ./stop sandbox-1 'docker stop sandbox-1'
 *
 * A plain lease is not enough: if it expired during a slow stop, the next user would get a dying
 * sandbox. A thread refreshes the teardown marker for as long as the command runs. If this process
 * dies, the marker expires with its TTL. */
#include <stdio.h>
#include <stdlib.h>

#include <tenure.h>

static int fail(const struct tenure_failure *failure)
{
    fprintf(stderr, "%s: %s\n", tenure_error_name(failure->error), failure->message);
    return 1;
}

int main(int argc, char **argv)
{
    if (argc != 3) {
        fprintf(stderr, "usage: %s SANDBOX COMMAND\n", argv[0]);
        return 2;
    }
    struct tenure_options options = {.socket = getenv("TENURE_SOCKET")};
    struct tenure_item item = {.key = argv[1]};
    struct tenure_call call = {.ttl_ms = 3000, .items = &item, .item_count = 1};
    struct tenure_client *client = NULL;
    struct tenure_teardown *teardown = NULL;
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (tenure_client_create(&options, &client, &failure) != TENURE_ERROR_NONE ||
        tenure_teardown_begin(client, &call, &teardown, &reply, &failure) != TENURE_ERROR_NONE) {
        return fail(&failure);
    }
    if (teardown == NULL) { /* refused: the sandbox is in use, or is already being stopped */
        const struct tenure_outcome *outcome = &reply->outcomes[0];
        printf("%s: left alone, %s by %s\n", argv[1], tenure_outcome_name(outcome->kind),
               outcome->holder.owner != NULL ? outcome->holder.owner : "nobody");
        tenure_reply_free(reply);
        tenure_client_destroy(client);
        return 1;
    }
    tenure_reply_free(reply);

    int status = system(argv[2]);
    if (!tenure_teardown_holds(teardown)) { /* no refresh succeeded for a whole TTL */
        printf("%s: somebody may have got it before it was stopped\n", argv[1]);
    }
    printf("%s: %s\n", argv[1], status == 0 ? "stopped" : "the command failed");

    /* Release the marker even if the command failed; the next owner checks what is left. */
    if (tenure_teardown_end(teardown, 0, &failure) != TENURE_ERROR_NONE) {
        return fail(&failure); /* the marker then expires with its TTL */
    }
    tenure_client_destroy(client);
    return status == 0 ? 0 : 1;
}
