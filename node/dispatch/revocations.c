/* Rules only allow. So a caller can lose a right only if a record is removed or replaced, or if the
 * mode changes. */
#include "node/dispatch/revocations.h"

#include "fsm/base/hash.h"

static bool has_record(const struct policy *policy, const struct policy_record *record);

uint16_t caller_group_of(struct slice principal)
{
    const unsigned first = CALLER_GROUP_NO_TOKEN + 1;
    uint64_t hash = hash64(0, principal.base, principal.len);
    return (uint16_t)(first + hash % (CALLER_GROUP_COUNT - first));
}

void revocations_note(struct revocations *revocations, const struct policy *old,
                      const struct policy *next)
{
    if (next->version != old->version + 1) {
        *revocations = (struct revocations){.version = next->version, .known_from = next->version};
        return;
    }
    revocations->version = next->version;
    if (next->mode != old->mode) {
        revocations->last[CALLER_GROUP_NO_TOKEN] = next->version;
    }
    for (uint32_t i = 0; i < old->count; i++) {
        const struct policy_record *record = &old->records[i];
        if (record->kind == POLICY_KIND_QUOTA || has_record(next, record)) {
            continue;
        }
        revocations->last[caller_group_of(record->principal)] = next->version;
        /* A caller without a token needs a rule only under `enforce`, or for a purge. */
        bool may_allow_purge =
            record->kind != POLICY_KIND_RULE || record->number == ACCESS_ROLE_MANAGE;
        if (record->kind != POLICY_KIND_TOKEN &&
            (next->mode == POLICY_MODE_ENFORCE || may_allow_purge)) {
            revocations->last[CALLER_GROUP_NO_TOKEN] = next->version;
        }
    }
}

bool revocations_since(const struct revocations *revocations, uint16_t group, uint64_t version)
{
    return group != CALLER_GROUP_NONE &&
           (group >= CALLER_GROUP_COUNT || version > revocations->version ||
            version < max_u64(revocations->known_from, revocations->last[group]));
}

static bool has_record(const struct policy *policy, const struct policy_record *record)
{
    const struct policy_record *found = policy_seek(policy, record);
    return found != policy_end(policy) && found->kind == record->kind &&
           found->number == record->number && slice_equal(found->principal, record->principal) &&
           slice_equal(found->subject, record->subject) &&
           slice_equal(found->owner_prefix, record->owner_prefix);
}
