/* A read comes first, because a claim would extend the lease and change its token. Of two claims
 * that both find the key free, the later one is granted with `held_before`, and reported as HELD.
 */
#include "client/cli/hold/inherited_claim.h"

#include <stdlib.h>
#include <string.h>

#include "client/cli/interrupt.h"

static void refuse_own(const struct cli *cli, struct tenure_outcome *outcome);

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
    const struct tenure_call read = {.items = items, .item_count = count};
    enum tenure_error error = tenure_owner(cli->client, &read, &out_claim->read, out_failure);
    ask.call.items = items;
    ask.call.item_count = 0;
    for (size_t i = 0; error == TENURE_ERROR_NONE && i < count; i++) {
        const struct tenure_lease *lease = &out_claim->read->leases[i];
        if (lease->key != NULL && lease->state == TENURE_STATE_OWN &&
            strcmp(lease->owner, tenure_client_owner(cli->client)) == 0) {
            outcomes[i] = (struct tenure_outcome){.key = asked[i].key,
                                                  .token = lease->token,
                                                  .ms_left = lease->ms_left,
                                                  .index = out_claim->read->index,
                                                  .place = out_claim->read->place,
                                                  .clock_ms = out_claim->read->clock_ms};
            refuse_own(cli, &outcomes[i]);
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
                refuse_own(cli, &outcomes[i]);
                out_claim->is_own = true;
            }
        }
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

/* Turns an outcome that describes the owner's lease into the refusal that another owner gets. */
static void refuse_own(const struct cli *cli, struct tenure_outcome *outcome)
{
    outcome->kind = TENURE_OUTCOME_HELD;
    outcome->holder = (struct tenure_holder){.owner = tenure_client_owner(cli->client),
                                             .state = TENURE_STATE_OWN,
                                             .token = outcome->token,
                                             .ms_left = outcome->ms_left};
}
