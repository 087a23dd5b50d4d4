/* The sample requests, and the formats that the manual gives them. */
#include "tests/search/formats/requests.h"

#include "fsm/base/check.h"

#define TEXT(text)                                                                                 \
    {                                                                                              \
        (const uint8_t *)(text), sizeof(text) - 1                                                  \
    }
#define ON(space, number)                                                                          \
    .ns = TEXT(space), .owner = TEXT("a"), .keys = &keys[number], .key_count = 1
#define GRANT(number) ON("n", number), .ttl_ms = 1000
#define HTTP          .remote = true, .may_be_late = true
#define PERMIT        .permits = &permit, .permit_count = 1
#define INVITATION    .kind = OP_KIND_INVITE, .invite = {hash, sizeof hash}, .now_s = 1

static const struct key_item keys[] = {{.key = TEXT("k")}, {.key = TEXT("l")}};
static const struct permit permit = {.key = TEXT("pool"), .weight = 1, .limit = 1};
static const uint8_t hash[INVITE_HASH_LEN] = {1};

static const struct sample_request requests[REQUEST_COUNT] = {
    {"a claim", 1, {.kind = OP_KIND_CLAIM, GRANT(0)}},
    {"a new leases_max",
     2,
     {.kind = OP_KIND_CONFIGURE, .settings_given = 1, .settings = {.leases_max = 1000}}},
    {"a join token", 2, {INVITATION, .until_s = 2, .uses = 1}},
    {"a join token for ephemeral nodes", 3, {INVITATION, .ephemeral = true}},
    {"a Redis lock", 3, {.kind = OP_KIND_CLAIM, ON("redis:0", 0), .ttl_ms = 1000, .redis = true}},
    {"a new permits_per_key_max",
     4,
     {.kind = OP_KIND_CONFIGURE,
      .settings_given = 1u << FORMAT_2_SETTINGS_COUNT,
      .settings = {.permits_per_key_max = 10}}},
    {"a remote claim", 4, {.kind = OP_KIND_CLAIM, GRANT(0), .remote = true}},
    {"a claim on a channel", 4, {.kind = OP_KIND_CLAIM, GRANT(0), .channel = {.id = 1}}},
    {"the close of a channel", 4, {.kind = OP_KIND_CLOSE_CHANNEL, .channel = {.id = 2}}},
    {"a wait", 4, {.kind = OP_KIND_ACQUIRE, GRANT(1), PERMIT, .ticket = true}},
    {"a claim with a permit", 4, {.kind = OP_KIND_CLAIM, GRANT(0), PERMIT, .fence_permits = true}},
    {"a renewal over HTTP", 4, {.kind = OP_KIND_RENEW, GRANT(0), HTTP}},
    {"a release over HTTP",
     4,
     {.kind = OP_KIND_RELEASE, ON("n", 0), .remote = true, .ordered = true}},
    {"a claim over HTTP",
     4,
     {.kind = OP_KIND_CLAIM, GRANT(0), HTTP, .ordered = true, .may_extend = true}},
    {"a shared wait over HTTP",
     4,
     {.kind = OP_KIND_ACQUIRE,
      GRANT(1),
      PERMIT,
      HTTP,
      .ticket = true,
      .ordered = true,
      .may_share_ticket = true}},
};

struct sample_request request_at(unsigned idx)
{
    CHECK(idx < REQUEST_COUNT);
    return requests[idx];
}

struct op request_of_rival(void)
{
    struct op op = {.kind = OP_KIND_CLAIM, GRANT(1)};
    op.owner = slice_text("rival");
    return op;
}

uint32_t request_optional_format(const struct op *op)
{
    if (op->may_extend || op->may_share_ticket) {
        return 7;
    }
    if (op->ordered || op->fence_permits) {
        return 6;
    }
    return op->may_be_late ? 5 : 0;
}

bool request_is_fitted(const struct op *asked, const struct op *sent, uint32_t format)
{
    return sent->may_be_late == (asked->may_be_late && format >= 5) &&
           sent->ordered == (asked->ordered && format >= 6) &&
           sent->fence_permits == (asked->fence_permits && format >= 6) &&
           sent->may_extend == (asked->may_extend && format >= 7) &&
           sent->may_share_ticket == (asked->may_share_ticket && format >= 7);
}
