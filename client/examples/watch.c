/* Track the owner of each sandbox without polling.
 *
 *     cc watch.c -o watch $(pkg-config --cflags --libs tenure)
 *     ./watch sandbox-
 *
 * Prints the owner of each key that begins with the given prefix, and then every change. */
#include <stdio.h>
#include <stdlib.h>

#include <tenure.h>

static int fail(const struct tenure_failure *failure)
{
    fprintf(stderr, "%s: %s\n", tenure_error_name(failure->error), failure->message);
    return 1;
}

/* Prints all current leases. Needed when the watch begins, and whenever it has missed changes. */
static int list(struct tenure_client *client, const char *prefix)
{
    char after[513] = "";
    struct tenure_call call = {.prefix = prefix};
    struct tenure_failure failure;
    bool more = true;
    printf("all of them:\n");
    while (more) {
        struct tenure_reply *reply = NULL;
        if (tenure_list(client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
            return fail(&failure);
        }
        for (size_t i = 0; i < reply->lease_count; i++) {
            printf("%s: %s\n", reply->leases[i].key, reply->leases[i].owner);
            snprintf(after, sizeof after, "%s", reply->leases[i].key);
        }
        call.after = after;
        more = reply->more;
        tenure_reply_free(reply);
    }
    return 0;
}

static void show(const struct tenure_change *change)
{
    switch (change->kind) {
    case TENURE_CHANGE_RELEASED:
    case TENURE_CHANGE_EXPIRED:
    case TENURE_CHANGE_SETTLED:
    case TENURE_CHANGE_PURGED:
    case TENURE_CHANGE_RESTORED:
        printf("%s: nobody, %s\n", change->key, tenure_change_name(change->kind));
        break;
    default:
        printf("%s: %s\n", change->key, change->owner);
        break;
    }
}

int main(int argc, char **argv)
{
    const char *prefix = argc > 1 ? argv[1] : "sandbox-";
    struct tenure_options options = {.socket = getenv("TENURE_SOCKET")};
    struct tenure_watch_options wanted = {.prefix = prefix};
    struct tenure_client *client = NULL;
    struct tenure_watch *watch = NULL;
    struct tenure_failure failure;
    setvbuf(stdout, NULL, _IOLBF, 0);
    if (tenure_client_create(&options, &client, &failure) != TENURE_ERROR_NONE ||
        tenure_watch_create(client, &wanted, &watch, &failure) != TENURE_ERROR_NONE) {
        return fail(&failure);
    }
    for (;;) {
        const struct tenure_change *change = NULL;
        if (tenure_watch_next(watch, 0, &change, &failure) != TENURE_ERROR_NONE) {
            fail(&failure); /* changes are not arriving now; the next call tries again */
        } else if (change != NULL && change->kind == TENURE_CHANGE_LIST_AGAIN) {
            if (list(client, prefix) != 0) {
                return 1;
            }
        } else if (change != NULL) {
            show(change);
        }
    }
}
