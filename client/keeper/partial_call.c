/* Like every reply (reply.c), the merged one is a single allocation: the struct, the outcomes, then
 * their strings. */
#include "client/keeper/partial_call.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"

static size_t text_size(const char *text)
{
    return text != nullptr ? strlen(text) + 1 : 0;
}

static const char *copy_text(char **at, const char *text)
{
    size_t size = text_size(text);
    if (size == 0) {
        return nullptr;
    }
    char *copy = memcpy(*at, text, size);
    *at += size;
    return copy;
}

/* Builds one reply for all keys of the call. Keys that were not sent (`partial->reserved`) get a
 * refusal made here, and the others get the outcomes of the node's reply `answered`, in order. */
static struct tenure_reply *join(const struct partial_call *partial,
                                 const struct tenure_reply *answered)
{
    const struct tenure_call *call = partial->call;
    const char *owner = tenure_client_owner(partial->client);
    size_t len = sizeof(struct tenure_reply) + call->item_count * sizeof(struct tenure_outcome);
    for (size_t i = 0; i < call->item_count; i++) {
        len += text_size(call->items[i].key);
    }
    for (size_t i = 0; i < answered->outcome_count; i++) {
        len += text_size(answered->outcomes[i].holder.owner);
    }
    struct tenure_reply *reply = xcalloc(1, len + text_size(owner));
    struct tenure_outcome *outcomes = (struct tenure_outcome *)(reply + 1);
    char *at = (char *)(outcomes + call->item_count);
    const char *own = copy_text(&at, owner);
    const struct tenure_outcome *next = answered->outcomes;
    for (size_t i = 0; i < call->item_count; i++) {
        if (partial->reserved[i]) {
            outcomes[i].kind = partial->refusal;
            outcomes[i].holder = (struct tenure_holder){.owner = own, .state = TENURE_STATE_DEL};
        } else {
            outcomes[i] = *next++;
            outcomes[i].holder.owner = copy_text(&at, outcomes[i].holder.owner);
        }
        outcomes[i].key = copy_text(&at, call->items[i].key);
    }
    reply->index = answered->index;
    reply->place = answered->place;
    reply->clock_ms = answered->clock_ms;
    reply->outcomes = outcomes;
    reply->outcome_count = call->item_count;
    return reply;
}

enum tenure_error partial_call_ask(const struct partial_call *partial,
                                   struct tenure_reply **out_reply,
                                   struct tenure_failure *out_failure)
{
    const struct tenure_call *call = partial->call;
    struct tenure_item *items = xcalloc(call->item_count + 1, sizeof *items);
    struct tenure_call rest = *call;
    rest.items = items;
    rest.item_count = 0;
    for (size_t i = 0; i < call->item_count; i++) {
        if (!partial->reserved[i]) {
            items[rest.item_count++] = call->items[i];
        }
    }
    static const struct tenure_reply nothing;
    struct tenure_reply *answered = nullptr;
    enum tenure_error error = TENURE_ERROR_NONE;
    if (rest.item_count > 0 || call->item_count == 0) {
        struct tenure_permit_call ask =
            partial->options != nullptr ? *partial->options : (struct tenure_permit_call){0};
        ask.call = rest;
        error = partial->ask(partial->client, &ask, &answered, out_failure);
    } else if (out_failure != nullptr) {
        *out_failure = (struct tenure_failure){.error = TENURE_ERROR_NONE};
    }
    free(items);
    if (error != TENURE_ERROR_NONE) {
        return error;
    }
    if (rest.item_count == call->item_count) {
        *out_reply = answered;
        return TENURE_ERROR_NONE;
    }
    *out_reply = join(partial, answered != nullptr ? answered : &nothing);
    tenure_reply_free(answered);
    return TENURE_ERROR_NONE;
}
