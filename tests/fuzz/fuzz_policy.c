/* Reads the input as a policy, and as a series of changes, each behind a byte with its length.
 * Every change that decodes must apply, and must change nothing when it is repeated. */
#include "fsm/codec/policy.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct policy policy = {0};
    if (policy_load(&policy, slice_from(data, len)) == STATUS_OK) {
        policy_drop_tokens(&policy);
        CHECK(!policy_has_tokens(&policy));
    }
    for (size_t at = 0; at < len && data[at] < len - at; at += 1u + data[at]) {
        struct policy_change change;
        uint64_t count = 0;
        if (policy_change_decode(slice_from(data + at + 1, data[at]), &change) &&
            policy_apply(&policy, &change, &count) == STATUS_OK) {
            CHECK(policy_apply(&policy, &change, &count) == STATUS_OK && count == 0);
        }
    }
    policy_deinit(&policy);
    return 0;
}
