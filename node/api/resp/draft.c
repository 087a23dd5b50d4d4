/* The commands have recorded in the copy what they did to it, which decides the kind of swap. */
#include "node/api/resp/draft.h"

void resp_draft_init(struct resp_draft *draft)
{
    buf_init(&draft->replies.bytes, SIZE_MAX / 2);
}

void resp_draft_deinit(struct resp_draft *draft)
{
    buf_deinit(&draft->replies.bytes);
}

struct resp_version resp_version_of(const struct lease_view *lease)
{
    return lease == nullptr ? (struct resp_version){0}
                            : (struct resp_version){lease->token, lease->expiry_ms};
}

void resp_draft_begin(struct resp_draft *draft, const struct lease_view *lease, uint64_t clock_ms,
                      uint64_t unix_ms, bool resp3)
{
    struct string_key *key = &draft->key;
    *key = (struct string_key){.unix_ms = unix_ms};
    draft->version = resp_version_of(lease);
    draft->refused = false;
    draft->replies.resp3 = resp3;
    buf_clear(&draft->replies.bytes);
    if (lease == nullptr) {
        return;
    }
    /* The lease may be a peer's reply, whose lengths nothing has checked. */
    struct slice value = resp_lease_value(lease);
    key->exists = key->has_ttl = true;
    key->ttl_ms = (int64_t)min_u64(sub_or_zero_u64(lease->expiry_ms, clock_ms), TTL_MS_MAX);
    key->value_len = (uint32_t)min_u64(value.len, sizeof key->value);
    memcpy(key->value, value.base, key->value_len);
    draft->owner_len = min_u64(lease->owner.len, sizeof draft->owner);
    memcpy(draft->owner, lease->owner.base, draft->owner_len);
}

const char *resp_draft_refusal(const struct resp_draft *draft)
{
    const struct string_key *key = &draft->key;
    if (key->overflown) {
        return "INVALID the value " RULE_META;
    }
    if (key->exists && !key->has_ttl) {
        return RESP_ERROR_NO_TTL;
    }
    return key->exists && key->ttl_ms > (int64_t)TTL_MS_MAX ? RESP_ERROR_TTL : nullptr;
}

bool resp_draft_swap(struct resp_draft *draft, struct op *op, struct key_item *item)
{
    const struct string_key *key = &draft->key;
    item->has_if_token = draft->version.token != 0;
    item->if_token = draft->version.token;
    op->if_expiry_ms = draft->version.expiry_ms;
    op->owner = slice_from(draft->owner, draft->owner_len);
    if (!key->exists) {
        return item->has_if_token;
    }
    op->ttl_ms = key->ttl_set ? max_u64((uint64_t)key->ttl_ms, TTL_MS_MIN) : 0;
    if (key->replaced) {
        item->meta = slice_from(key->value, key->value_len);
        item->identity = slice_from(&draft->identity, sizeof draft->identity);
        op->owner = resp_value_owner(item->meta, draft->owner);
    }
    return key->ttl_set || key->replaced;
}
