/* A read comes first, because a claim would extend the lease and change its token.
 *
 * The processes under one `hold` take turns at a single key, by a lock on this host, so that a
 * loser does not change the winner's lease. Not every sibling has that lock: a claim of several
 * keys has none. So a grant with `held_before` may be a sibling's, and is reported as HELD. */
#include "client/cli/hold/inherited_claim.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "client/cli/interrupt.h"

static int lock_key(const struct cli *cli, const char *key);
static void refuse(struct tenure_outcome *outcome, const char *owner, enum tenure_state state);

bool inherited_claim_applies(const struct cli *cli)
{
    const char *generated = getenv(GENERATED_OWNER_VARIABLE);
    return generated != NULL && cli->options.owner == NULL && !cli->options.destroy &&
           strcmp(generated, tenure_client_owner(cli->client)) == 0;
}

enum tenure_error inherited_claim_run(const struct cli *cli, lease_verb verb,
                                      struct tenure_permit_call ask,
                                      struct inherited_claim *out_claim,
                                      struct tenure_failure *out_failure)
{
    const struct tenure_item *asked = ask.call.items;
    size_t count = ask.call.item_count;
    struct tenure_item *items = calloc(count, sizeof *items);
    struct tenure_outcome *outcomes = calloc(count, sizeof *outcomes);
    *out_claim = (struct inherited_claim){.outcomes = outcomes};
    if (items == NULL || outcomes == NULL) {
        free(items);
        *out_failure = (struct tenure_failure){
            .error = TENURE_ERROR_INTERNAL, .status = "NO_MEMORY", .message = "out of memory"};
        return out_failure->error;
    }
    for (size_t i = 0; i < count; i++) {
        items[i].key = asked[i].key; /* a read takes no metadata */
    }
    int lock_fd = count == 1 ? lock_key(cli, asked->key) : -EINVAL;
    const char *owner = tenure_client_owner(cli->client);
    const struct tenure_call read = {.items = items, .item_count = count};
    enum tenure_error error = tenure_owner(cli->client, &read, &out_claim->read, out_failure);
    ask.call.items = items;
    ask.call.item_count = 0;
    for (size_t i = 0; error == TENURE_ERROR_NONE && i < count; i++) {
        const struct tenure_lease *lease = &out_claim->read->leases[i];
        bool is_held = lease->key != NULL;
        if (lock_fd == -EADDRINUSE ||
            (is_held && lease->state == TENURE_STATE_OWN && strcmp(lease->owner, owner) == 0)) {
            outcomes[i] = (struct tenure_outcome){.key = asked[i].key,
                                                  .token = lease->token,
                                                  .ms_left = lease->ms_left,
                                                  .index = out_claim->read->index,
                                                  .place = out_claim->read->place,
                                                  .clock_ms = out_claim->read->clock_ms};
            refuse(&outcomes[i], is_held ? lease->owner : owner,
                   is_held ? lease->state : TENURE_STATE_OWN);
            out_claim->is_own = true;
        } else {
            items[ask.call.item_count++] = asked[i];
        }
    }
    if (ask.call.item_count > 0) {
        error = call_interruptibly(cli, verb, ask, &out_claim->reply, out_failure);
    }
    for (size_t i = 0, next = 0; error == TENURE_ERROR_NONE && i < count; i++) {
        if (outcomes[i].key == NULL) {
            outcomes[i] = out_claim->reply->outcomes[next++];
            if (outcomes[i].held_before) {
                refuse(&outcomes[i], owner, TENURE_STATE_OWN);
                out_claim->is_own = true;
            }
        }
    }
    if (lock_fd >= 0) {
        (void)close(lock_fd);
    }
    free(items);
    return error;
}

void inherited_claim_deinit(struct inherited_claim *claim)
{
    tenure_reply_free(claim->reply);
    tenure_reply_free(claim->read);
    free(claim->outcomes);
}

/* Returns a descriptor that holds the lock, or a negative errno: EADDRINUSE if a sibling has it.
 * The lock is the name of an abstract socket, which the kernel frees when its process dies. */
static int lock_key(const struct cli *cli, const char *key)
{
    const char *ns = cli->options.ns != NULL ? cli->options.ns : TENURE_NAMESPACE_DEFAULT;
    struct tenure_derived_id name;
    tenure_derive_id((const char *const[]){ns, key, tenure_client_owner(cli->client)}, 3, &name);
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    memcpy(address.sun_path + 1, name.id, sizeof name.id);
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd >= 0 && bind(fd, (const struct sockaddr *)&address, sizeof address) == 0) {
        return fd;
    }
    int error = errno;
    (void)close(fd);
    return -error;
}

/* Turns an outcome that describes a lease into the refusal that another owner gets. */
static void refuse(struct tenure_outcome *outcome, const char *owner, enum tenure_state state)
{
    outcome->kind = state == TENURE_STATE_OWN ? TENURE_OUTCOME_HELD : TENURE_OUTCOME_TEARDOWN;
    outcome->holder = (struct tenure_holder){
        .owner = owner, .state = state, .token = outcome->token, .ms_left = outcome->ms_left};
}
