/* Run a command while at most LIMIT processes in the cluster do so, in order of arrival.
 *
 *     cc semaphore.c -o semaphore $(pkg-config --cflags --libs tenure)
 *     ./semaphore deploys 3 './deploy'
 *
 * If the process dies, its place is free again after the TTL. Real work would check
 * tenure_lock_holds() as it goes. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <tenure.h>

static int fail(const struct tenure_failure *failure)
{
    fprintf(stderr, "%s\n", failure->message);
    return strcmp(failure->status, "REFUSED") == 0 ? 1 : 2;
}

int main(int argc, char **argv)
{
    if (argc != 4) {
        fputs("usage: semaphore KEY LIMIT COMMAND\n", stderr);
        return 2;
    }
    struct tenure_options options = {.socket = getenv("TENURE_SOCKET")};
    struct tenure_client *client = NULL;
    struct tenure_failure failure;
    if (tenure_client_create(&options, &client, &failure) != TENURE_ERROR_NONE) {
        return fail(&failure);
    }

    struct tenure_lock_options semaphore = {
        .ttl_ms = 10000, .wait_ms = 2000, .limit = strtoull(argv[2], NULL, 10)};
    struct tenure_lock *lock = NULL;
    int code = 0;
    if (tenure_lock_acquire(client, argv[1], &semaphore, &lock, &failure) != TENURE_ERROR_NONE) {
        code = fail(&failure);
    } else {
        code = system(argv[3]) == 0 ? 0 : 1;
        if (tenure_lock_release(lock, &failure) != TENURE_ERROR_NONE) {
            code = fail(&failure); /* for example, the place was lost while the command ran */
        }
    }
    tenure_client_destroy(client);
    return code;
}
