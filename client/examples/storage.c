/* A storage service that refuses writes from a former owner.
 *
 *     cc storage.c -o storage $(pkg-config --cflags --libs tenure)
 *     ./storage sandbox-1
 *
 * No lease can stop a write that is already on its way: the sender may have been paused between
 * checking its lease and writing. So each grant carries a fencing token that is greater than all
 * earlier ones, and the storage itself checks the token of each write. */
#include <stdio.h>
#include <stdlib.h>

#include <tenure.h>

/* The token is stored with the data, and must be compared and replaced atomically with it. A
 * database does that in the write's transaction. */
struct storage {
    uint64_t token; /* the greatest token of any write so far */
    char text[64];
};

static bool storage_write(struct storage *storage, uint64_t token, const char *text)
{
    if (token < storage->token) {
        return false;
    }
    storage->token = token;
    snprintf(storage->text, sizeof storage->text, "%s", text);
    return true;
}

/* Makes `gateway` the owner of `key`, and returns its fencing token. */
static uint64_t take(const char *gateway, const char *key)
{
    struct tenure_options options = {.socket = getenv("TENURE_SOCKET"), .owner = gateway};
    struct tenure_item item = {.key = key};
    struct tenure_call call = {.ttl_ms = 30000, .items = &item, .item_count = 1};
    struct tenure_client *client = NULL;
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (tenure_client_create(&options, &client, &failure) != TENURE_ERROR_NONE ||
        tenure_take(client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        fprintf(stderr, "%s: %s\n", tenure_error_name(failure.error), failure.message);
        exit(1);
    }
    if (reply->outcomes[0].kind != TENURE_OUTCOME_GRANTED) {
        fprintf(stderr, "%s: %s\n", key, tenure_outcome_name(reply->outcomes[0].kind));
        exit(1);
    }
    uint64_t token = reply->outcomes[0].token;
    tenure_reply_free(reply);
    tenure_client_destroy(client);
    return token;
}

static void write_as(const char *gateway, struct storage *storage, uint64_t token)
{
    bool written = storage_write(storage, token, gateway);
    printf("%s writes with token %ju: %s\n", gateway, (uintmax_t)token,
           written ? "stored" : "refused, the token is old");
}

int main(int argc, char **argv)
{
    const char *key = argc > 1 ? argv[1] : "sandbox-1";
    struct storage storage = {0};

    uint64_t token_a = take("gateway-a", key);
    write_as("gateway-a", &storage, token_a);

    /* Now gateway-a is paused, and the user's next request reaches another gateway. */
    uint64_t token_b = take("gateway-b", key);
    write_as("gateway-b", &storage, token_b);

    /* gateway-a resumes in the middle of a write, unaware that it has lost the key. */
    write_as("gateway-a", &storage, token_a);
    printf("stored: %s\n", storage.text);
    return 0;
}
