/* Asks for a lease in the cluster of TENURE_SOCKET, and prints the error.
 *
 *     first_day_caller NAMESPACE TTL_MS
 *
 * test_first_day.py explains FILL_FILES. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>

#include "client/tenure.h"

int main(int argc, char **argv)
{
    if (argc != 3) {
        return 2;
    }
    struct tenure_options options = {.socket = getenv("TENURE_SOCKET")};
    struct tenure_item item = {.key = "c"};
    struct tenure_permit_call ask = {.call = {.ns = argv[1],
                                              .items = &item,
                                              .item_count = 1,
                                              .ttl_ms = strtoull(argv[2], nullptr, 10)}};
    struct tenure_client *client = nullptr;
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    bool has_failed = tenure_client_create(&options, &client, &failure) != TENURE_ERROR_NONE;
    struct rlimit files;
    (void)getrlimit(RLIMIT_NOFILE, &files);
    const char *fill = getenv("FILL_FILES");
    if (!has_failed && fill != nullptr && fill[0] != '\0') {
        if (strcmp(fill, "after a try") == 0) {
            (void)tenure_acquire(client, &ask, &reply, nullptr);
        }
        (void)setrlimit(RLIMIT_NOFILE, &(struct rlimit){3, files.rlim_max});
    }
    has_failed = has_failed || tenure_acquire(client, &ask, &reply, &failure) != TENURE_ERROR_NONE;
    (void)setrlimit(RLIMIT_NOFILE, &files); /* The leak sanitizer opens files at the exit. */
    if (has_failed) {
        fprintf(stderr, "%s: %s\n", tenure_error_name(failure.error), failure.message);
    }
    tenure_reply_free(reply);
    tenure_client_destroy(client);
    return has_failed ? 1 : 0;
}
