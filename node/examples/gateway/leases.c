/* The gateway's calls to Tenure. Leases are acquired through a keeper, which renews them. */
#include "leases.h"

#include <inttypes.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <tenure.h>
#include <tenure_node.h>

#include "timing.h"

#define TTL_MS       5000u  /* how long the leases of a dead gateway block the others */
#define GRACE_MS     5000u  /* how long a sandbox without an owner waits for it to come back */
#define STOP_WAIT_MS 10000u /* how long a turn waits for a stop of its sandbox to end */

#define OWNER_PREFIX   "owner/"
#define GATEWAY_PREFIX "gateway/"

struct leases {
    struct tenure_client *client;
    struct tenure_keeper *keeper;
    _Atomic uint64_t turn_count;
};

struct key {
    char text[320]; /* holds a prefix, an owner name of 255 bytes and a number */
};

static struct key owner_key(const char *name)
{
    struct key key;
    snprintf(key.text, sizeof key.text, OWNER_PREFIX "%s", name);
    return key;
}

static struct key sandbox_key(const char *name)
{
    struct key key;
    snprintf(key.text, sizeof key.text, "sandbox/%s", name);
    return key;
}

static struct key turn_key(const struct leases *leases, uint64_t turn)
{
    const char *id = tenure_client_owner(leases->client);
    struct key key;
    snprintf(key.text, sizeof key.text, "turn/%s/%" PRIu64, id, turn);
    return key;
}

static struct key gateway_key(const struct leases *leases)
{
    const char *id = tenure_client_owner(leases->client);
    struct key key;
    snprintf(key.text, sizeof key.text, GATEWAY_PREFIX "%s", id);
    return key;
}

/* A call that gets no reply fails with an error, such as a lost quorum. A refusal is no error: it
 * is an outcome in the reply. The next two functions turn each into a message. */
static void set_call_error(const struct tenure_failure *failure, const char *action,
                           struct error *error)
{
    error_set(error, "cannot %s: %s", action, failure->message);
}

static bool require_grant(const struct tenure_outcome *outcome, const char *action,
                          struct error *error)
{
    if (outcome->kind == TENURE_OUTCOME_GRANTED) {
        return true;
    }
    if (outcome->kind == TENURE_OUTCOME_UNAVAILABLE && outcome->limit != NULL) {
        error_set(error, "cannot %s: the cluster has reached the limit %s", action, outcome->limit);
    } else {
        error_set(error, "cannot %s: the outcome is %s", action,
                  tenure_outcome_name(outcome->kind));
    }
    return false;
}

/* Returns true for the refusals that gateways cause each other in ordinary work. */
static bool is_contended(const struct tenure_outcome *outcome)
{
    return outcome->kind == TENURE_OUTCOME_HELD || outcome->kind == TENURE_OUTCOME_FULL ||
           outcome->kind == TENURE_OUTCOME_TEARDOWN || outcome->kind == TENURE_OUTCOME_GRACE;
}

static void release_key(struct leases *leases, const struct key *key)
{
    struct tenure_item item = {.key = key->text};
    struct tenure_call call = {.items = &item, .item_count = 1};
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (tenure_keeper_release(leases->keeper, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        struct error error;
        error_set(&error, "%s is left to expire: %s", key->text, failure.message);
        error_log(&error);
        return;
    }
    tenure_reply_free(reply);
}

struct leases *leases_create(struct tenure_node *node, struct error *error)
{
    struct leases *leases = calloc(1, sizeof *leases);
    if (leases == NULL) {
        error_set(error, "out of memory");
        return NULL;
    }

    struct tenure_failure failure;
    leases->client = tenure_node_client(node, NULL, &failure);
    if (leases->client == NULL) {
        set_call_error(&failure, "create a client", error);
        free(leases);
        return NULL;
    }
    if (tenure_keeper_create(leases->client, NULL, &leases->keeper, &failure) !=
        TENURE_ERROR_NONE) {
        set_call_error(&failure, "create a keeper", error);
        tenure_client_destroy(leases->client);
        free(leases);
        return NULL;
    }
    return leases;
}

void leases_destroy(struct leases *leases)
{
    struct tenure_shutdown release_only = {.stop = NULL};
    size_t left = tenure_client_shutdown(&leases->client, &leases->keeper, &release_only);
    if (left > 0) {
        struct error error;
        error_set(&error, "%zu leases are left to expire: the cluster does not answer", left);
        error_log(&error);
    }
    free(leases);
}

bool leases_begin_turn(struct leases *leases, const char *name, uint64_t *out_turn,
                       struct error *error)
{
    uint64_t turn = atomic_fetch_add(&leases->turn_count, 1);
    struct key key = turn_key(leases, turn);
    struct key sandbox = sandbox_key(name);
    struct tenure_item item = {.key = key.text};
    struct tenure_permit permit = {.key = sandbox.text};
    struct tenure_permit_call call = {
        .call = {.items = &item, .item_count = 1, .ttl_ms = TTL_MS, .wait_ms = STOP_WAIT_MS},
        .permits = &permit,
        .permit_count = 1,
        /* A lapsed lease stays lost, so a turn that holds it at its end has held it throughout. */
        .never_reestablish = true,
    };
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (tenure_keeper_acquire(leases->keeper, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        set_call_error(&failure, "protect the turn", error);
        return false;
    }

    bool is_protected = require_grant(&reply->outcomes[0], "protect the turn", error);
    if (is_protected) {
        *out_turn = turn;
    }
    tenure_reply_free(reply);
    return is_protected;
}

bool leases_is_protected(struct leases *leases, uint64_t turn)
{
    struct key key = turn_key(leases, turn);
    return tenure_keeper_holds(leases->keeper, NULL, key.text);
}

void leases_end_turn(struct leases *leases, uint64_t turn)
{
    struct key key = turn_key(leases, turn);
    release_key(leases, &key);
}

bool leases_take_sandbox(struct leases *leases, const char *name, uint64_t *out_token,
                         struct error *error)
{
    /* Only the owner reads this time back, so the gateways' clocks need not agree. */
    uint64_t now_ns = tenure_now_ns();
    struct key key = owner_key(name);
    struct tenure_item item = {.key = key.text, .meta = &now_ns, .meta_len = sizeof now_ns};
    struct tenure_call call = {.items = &item, .item_count = 1, .ttl_ms = TTL_MS};
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (tenure_keeper_take(leases->keeper, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        set_call_error(&failure, "take the sandbox", error);
        return false;
    }

    bool is_taken = require_grant(&reply->outcomes[0], "take the sandbox", error);
    if (is_taken) {
        *out_token = reply->outcomes[0].token;
    }
    tenure_reply_free(reply);
    return is_taken;
}

bool leases_adopt_sandbox(struct leases *leases, const char *name, struct error *error)
{
    /* A claim on a sandbox of our own would be granted, and would restart its idle time. */
    uint64_t token = 0;
    if (!leases_read_token(leases, name, &token, error)) {
        return false;
    }
    if (token != 0) {
        return true;
    }

    uint64_t now_ns = tenure_now_ns();
    struct key key = owner_key(name);
    struct tenure_item item = {.key = key.text, .meta = &now_ns, .meta_len = sizeof now_ns};
    struct tenure_call call = {
        .items = &item,
        .item_count = 1,
        .ttl_ms = TTL_MS,
        .adopt = true,
        .grace_ms = GRACE_MS,
    };
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (tenure_keeper_claim(leases->keeper, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        set_call_error(&failure, "claim the sandbox", error);
        return false;
    }

    const struct tenure_outcome *outcome = &reply->outcomes[0];
    bool is_decided = is_contended(outcome) || require_grant(outcome, "claim the sandbox", error);
    tenure_reply_free(reply);
    return is_decided;
}

void leases_release_sandbox(struct leases *leases, const char *name)
{
    struct key key = owner_key(name);
    release_key(leases, &key);
}

bool leases_read_token(struct leases *leases, const char *name, uint64_t *out_token,
                       struct error *error)
{
    struct key key = owner_key(name);
    struct tenure_item item = {.key = key.text};
    struct tenure_call call = {.items = &item, .item_count = 1};
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (tenure_owner(leases->client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        set_call_error(&failure, "read the sandbox's owner", error);
        return false;
    }

    const struct tenure_lease *lease = &reply->leases[0];
    *out_token = lease->key == NULL ? 0 : lease->token;
    tenure_reply_free(reply);
    return true;
}

/* Returns the time since the use that the metadata of an owner's lease records. */
static uint64_t idle_ms_of(const struct tenure_lease *lease)
{
    uint64_t used_ns = 0;
    if (lease->meta_len == sizeof used_ns) {
        memcpy(&used_ns, lease->meta, sizeof used_ns);
    }
    return (tenure_now_ns() - used_ns) / NS_PER_MS;
}

bool leases_each_owned(struct leases *leases, leases_visit_cb *visit, void *ctx,
                       struct error *error)
{
    struct key last = {OWNER_PREFIX};
    struct tenure_call call = {
        .owner = tenure_client_owner(leases->client),
        .prefix = OWNER_PREFIX,
        .after = last.text,
    };
    bool has_more = true;
    while (has_more) {
        struct tenure_reply *page = NULL;
        struct tenure_failure failure;
        if (tenure_list(leases->client, &call, &page, &failure) != TENURE_ERROR_NONE) {
            set_call_error(&failure, "list this gateway's sandboxes", error);
            return false;
        }
        for (size_t i = 0; i < page->lease_count; i++) {
            const struct tenure_lease *lease = &page->leases[i];
            visit(ctx, lease->key + strlen(OWNER_PREFIX), lease->token, idle_ms_of(lease));
            snprintf(last.text, sizeof last.text, "%s", lease->key);
        }
        has_more = page->more;
        tenure_reply_free(page);
    }
    return true;
}

bool leases_begin_stop(struct leases *leases, const char *name,
                       struct tenure_teardown **out_teardown, struct error *error)
{
    struct key key = sandbox_key(name);
    struct tenure_item item = {.key = key.text};
    struct tenure_call call = {.items = &item, .item_count = 1, .ttl_ms = TTL_MS};
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (tenure_teardown_begin(leases->client, &call, out_teardown, &reply, &failure) !=
        TENURE_ERROR_NONE) {
        set_call_error(&failure, "get a teardown marker", error);
        return false;
    }

    const struct tenure_outcome *outcome = &reply->outcomes[0];
    bool is_decided =
        is_contended(outcome) || require_grant(outcome, "get a teardown marker", error);
    tenure_reply_free(reply);
    return is_decided;
}

void leases_end_stop(struct tenure_teardown *teardown)
{
    struct tenure_failure failure;
    if (tenure_teardown_end(teardown, 0, &failure) != TENURE_ERROR_NONE) {
        struct error error;
        error_set(&error, "a teardown marker is left to expire: %s", failure.message);
        error_log(&error);
    }
}

bool leases_register_gateway(struct leases *leases, struct error *error)
{
    struct key key = gateway_key(leases);
    if (tenure_keeper_holds(leases->keeper, NULL, key.text)) {
        return true;
    }

    struct tenure_item item = {.key = key.text};
    struct tenure_call call = {.items = &item, .item_count = 1, .ttl_ms = TTL_MS};
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (tenure_keeper_claim(leases->keeper, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        set_call_error(&failure, "register this gateway", error);
        return false;
    }

    bool is_registered = require_grant(&reply->outcomes[0], "register this gateway", error);
    tenure_reply_free(reply);
    return is_registered;
}

void leases_unregister_gateway(struct leases *leases)
{
    struct key key = gateway_key(leases);
    release_key(leases, &key);
}

bool leases_read_gateway_expiry(struct leases *leases, uint64_t *out_expiry_ms, struct error *error)
{
    struct tenure_call call = {.prefix = GATEWAY_PREFIX}; /* one page holds 1,000 gateways */
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    if (tenure_list(leases->client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        set_call_error(&failure, "list the gateways", error);
        return false;
    }

    uint64_t latest_ms = 0;
    for (size_t i = 0; i < reply->lease_count; i++) {
        uint64_t expiry_ms = reply->clock_ms + reply->leases[i].ms_left;
        if (expiry_ms > latest_ms) {
            latest_ms = expiry_ms;
        }
    }
    tenure_reply_free(reply);
    *out_expiry_ms = latest_ms;
    return true;
}
