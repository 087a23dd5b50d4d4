/* Values are chosen to differ from each other, so that two fields that are swapped show. */
#include "tests/fsm/samples.h"

#define NUMBERED     .origin = 7, .sequence = 300, .confirmed = 299
#define CALLER       .ns = TEXT("default"), .owner = TEXT("gw-1:2f1c")
#define COUNT(array) (sizeof(array) / sizeof(array)[0])

static const struct key_item one_key[] = {
    {.key = TEXT("thread/42")},
};
static const struct key_item one_key_full[] = {
    {.key = TEXT("thread/\xc3\xa4"),
     .meta = TEXT("http://10.0.0.7:8080"),
     .identity = TEXT("\x01\x02\x03\x00\xff")},
};
static const struct key_item one_key_guarded[] = {
    {.key = TEXT("thread/42"), .has_if_token = true, .if_token = 1799999999999ull},
};
static const struct key_item three_keys[] = {
    {.key = TEXT("a"), .has_if_token = true, .if_token = 5},
    {.key = TEXT("b"), .meta = TEXT("")},
    {.key = TEXT("c"),
     .has_if_token = true,
     .if_token = UINT64_MAX,
     .meta = TEXT("m"),
     .identity = TEXT("i")},
};
static const struct key_item two_keys_guarded[] = {
    {.key = TEXT("a"), .has_if_token = true, .if_token = 0},
    {.key = TEXT("b")},
};
static const struct permit permits[] = {
    {.key = TEXT("user/alice"), .weight = 2, .limit = 3},
    {.key = TEXT("all"), .weight = 4294967295},
    {.key = TEXT("index"), .weight = 1, .exclusive = true},
};
#define PERMITS .permits = permits, .permit_count = COUNT(permits)
#define ONE_KEY CALLER, .keys = one_key, .key_count = 1

#define IDENTITY                                                                                   \
    .identity = {.id = {0xa0, 0xa1, 0xa2, 0xa3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 0xaf},       \
                 .generation = 3,                                                                  \
                 .generation_random = 0x1122334455667788ull},                                      \
    .token_floor = 1843200000000000ull
#define SETTINGS                                                                                   \
    .settings = {.leases_max = 1000000,                                                            \
                 .leases_per_namespace_max = 0,                                                    \
                 .tombstones_max = 999999,                                                         \
                 .tombstone_retention_ms = 600000,                                                 \
                 .departures_max = 1024,                                                           \
                 .origins_max = 4096,                                                              \
                 .origin_retention_ms = 3600000,                                                   \
                 .removal_slice = 1000,                                                            \
                 .voters_wanted = 5,                                                               \
                 .standbys_wanted = 2,                                                             \
                 .replace_after_ms = 60000,                                                        \
                 .permits_per_key_max = 10000,                                                     \
                 .tickets_per_key_max = 10000,                                                     \
                 .tickets_max = 100000}
#define SECRET_HASH                                                                                \
    "\xb0\xb1\xb2\xb3\xb4\xb5\xb6\xb7"                                                             \
    "12345678abcdefgh87654321"

#define CHANNEL .channel = {0x1122334455667788, 66000}

#define REDIS .redis = true, .ns = TEXT("redis:15"), .owner = TEXT("5f0e"), .key_count = 1

static const struct sample_command commands[] = {
    {"take",
     {NUMBERED,
      .op = {.kind = OP_KIND_TAKE, CALLER, .ttl_ms = 90000, .keys = one_key, .key_count = 1}}},
    {"take_full",
     {NUMBERED,
      .op = {.kind = OP_KIND_TAKE, CALLER, .ttl_ms = 10, .keys = one_key_full, .key_count = 1}}},
    {"claim",
     {NUMBERED, .op = {.kind = OP_KIND_CLAIM,
                       CALLER,
                       .ttl_ms = 86400000,
                       .keys = one_key_full,
                       .key_count = 1}}},
    {"claim_destroy",
     {NUMBERED, .op = {.kind = OP_KIND_CLAIM,
                       CALLER,
                       .ttl_ms = 30000,
                       .destroy = true,
                       .keys = three_keys,
                       .key_count = 3}}},
    {"claim_adopt",
     {NUMBERED, .op = {.kind = OP_KIND_CLAIM,
                       CALLER,
                       .ttl_ms = 30000,
                       .adopt = true,
                       .grace_ms = 120000,
                       .keys = one_key,
                       .key_count = 1}}},
    {"claim_adopt_zero_destroy",
     {NUMBERED, .op = {.kind = OP_KIND_CLAIM,
                       CALLER,
                       .ttl_ms = 30000,
                       .adopt = true,
                       .destroy = true,
                       .keys = one_key,
                       .key_count = 1}}},
    {"renew",
     {NUMBERED, .op = {.kind = OP_KIND_RENEW,
                       CALLER,
                       .ttl_ms = 90001,
                       .keys = two_keys_guarded,
                       .key_count = 2}}},
    {"renew_reestablish",
     {NUMBERED, .op = {.kind = OP_KIND_RENEW,
                       CALLER,
                       .ttl_ms = 90000,
                       .reestablish = true,
                       .keys = three_keys,
                       .key_count = 3}}},
    {"heartbeat",
     {NUMBERED,
      .op = {.kind = OP_KIND_HEARTBEAT, CALLER, .ttl_ms = 500, .keys = one_key, .key_count = 1}}},
    {"heartbeat_guarded",
     {NUMBERED, .op = {.kind = OP_KIND_HEARTBEAT,
                       CALLER,
                       .ttl_ms = 500,
                       .keys = one_key_guarded,
                       .key_count = 1}}},
    {"release",
     {NUMBERED, .op = {.kind = OP_KIND_RELEASE, CALLER, .keys = two_keys_guarded, .key_count = 2}}},
    {"renew_all", {NUMBERED, .op = {.kind = OP_KIND_RENEW_ALL, CALLER, .ttl_ms = 90000}}},
    {"renew_all_version",
     {NUMBERED, .op = {.kind = OP_KIND_RENEW_ALL,
                       CALLER,
                       .ttl_ms = 90000,
                       .has_set_version = true,
                       .set_version = 77}}},
    {"release_all", {NUMBERED, .op = {.kind = OP_KIND_RELEASE_ALL, CALLER}}},
    {"purge", {NUMBERED, .op = {.kind = OP_KIND_PURGE, .ns = TEXT("tenant:eu-1._x")}}},
    {"open_origin",
     {.op = {.kind = OP_KIND_OPEN_ORIGIN, .node_id = 0xfedcba9876543210ull, .nonce = 12345}}},
    {"settle", {.op = {.kind = OP_KIND_SETTLE, .target_origin = 7, .target_sequence = 301}}},
    {"birth", {.op = {.kind = OP_KIND_BOOTSTRAP, IDENTITY, SETTINGS}}},
    {"configure",
     {NUMBERED, .op = {.kind = OP_KIND_CONFIGURE,
                       .settings_given = 0x601,
                       .settings = {.leases_max = 1000,
                                    .standbys_wanted = 0,
                                    .replace_after_ms = 86400000}}}},
    {"restore", {.op = {.kind = OP_KIND_RESTORE, IDENTITY}}},
    {"recover", {.op = {.kind = OP_KIND_RECOVER, IDENTITY}}},
    {"invite",
     {NUMBERED, .op = {.kind = OP_KIND_INVITE,
                       .invite = TEXT(SECRET_HASH),
                       .now_s = 1800000000,
                       .until_s = 1800003600,
                       .uses = 3}}},
    {"admit",
     {NUMBERED, .op = {.kind = OP_KIND_ADMIT,
                       .invite = TEXT(SECRET_HASH),
                       .now_s = 1800000001,
                       .node_id = 0xfedcba9876543210ull}}},
    {"revoke",
     {NUMBERED, .op = {.kind = OP_KIND_REVOKE,
                       .now_s = 1800000002,
                       .invite = TEXT("\xb0\xb1\xb2\xb3\xb4\xb5\xb6\xb7")}}},
    {"loss", {NUMBERED, .op = {.kind = OP_KIND_LOSS, .token_floor = 1843200000000000}}},
    {"redis_claim",
     {NUMBERED, .op = {.kind = OP_KIND_CLAIM, REDIS, .ttl_ms = 30000, .keys = one_key_full}}},
    {"redis_renew_add",
     {NUMBERED, .op = {.kind = OP_KIND_RENEW, REDIS, .add = true, .ttl_ms = 1, .keys = one_key}}},
    {"redis_release", {NUMBERED, .op = {.kind = OP_KIND_RELEASE, REDIS, .keys = one_key_guarded}}},
    {"redis_take",
     {NUMBERED, .op = {.kind = OP_KIND_TAKE, REDIS, .ttl_ms = 90000, .keys = one_key}}},
    {"invite_ephemeral",
     {NUMBERED, .op = {.kind = OP_KIND_INVITE,
                       .ephemeral = true,
                       .invite = TEXT(SECRET_HASH),
                       .now_s = 1800000000}}},
    {"take_permits", {NUMBERED, .op = {.kind = OP_KIND_TAKE, ONE_KEY, .ttl_ms = 90000, PERMITS}}},
    {"acquire", {NUMBERED, .op = {.kind = OP_KIND_ACQUIRE, ONE_KEY, .ttl_ms = 90000}}},
    {"acquire_ticket_permits",
     {NUMBERED, .op = {.kind = OP_KIND_ACQUIRE, ONE_KEY, .ttl_ms = 10, .ticket = true, PERMITS}}},
    {"withdraw", {NUMBERED, .op = {.kind = OP_KIND_WITHDRAW, ONE_KEY}}},
    {"swap_create",
     {NUMBERED, .op = {.kind = OP_KIND_SWAP, REDIS, .ttl_ms = 30000, .keys = one_key_full}}},
    {"swap_delete",
     {NUMBERED,
      .op = {.kind = OP_KIND_SWAP, REDIS, .if_expiry_ms = 77000, .keys = one_key_guarded}}},
    {"claim_channel",
     {NUMBERED, .op = {.kind = OP_KIND_CLAIM, ONE_KEY, .ttl_ms = 90000, .remote = true, CHANNEL}}},
    {"close_channel", {NUMBERED, .op = {.kind = OP_KIND_CLOSE_CHANNEL, CHANNEL}}},
    {"configure_tickets",
     {NUMBERED, .op = {.kind = OP_KIND_CONFIGURE,
                       .settings_given = 0x2001,
                       .settings = {.leases_max = 1000, .tickets_max = 500}}}},
    {"access_grant",
     {NUMBERED, .op = {.kind = OP_KIND_ACCESS,
                       .access = TEXT("\x92\xc2\x95\x04\xc4\x02gw\xc4\x01*\xc4\x00\x03")}}},
    {"acquire_late",
     {NUMBERED, .op = {.kind = OP_KIND_ACQUIRE,
                       ONE_KEY,
                       .ttl_ms = 10,
                       .remote = true,
                       .may_be_late = true,
                       PERMITS}}},
    {"renew_late",
     {NUMBERED,
      .op =
          {.kind = OP_KIND_RENEW, ONE_KEY, .ttl_ms = 90000, .remote = true, .may_be_late = true}}},
    {"acquire_ordered",
     {NUMBERED, .op = {.kind = OP_KIND_ACQUIRE,
                       ONE_KEY,
                       .ttl_ms = 10,
                       .remote = true,
                       .may_be_late = true,
                       .fence_permits = true,
                       .ordered = true,
                       .seen = {70000, 3},
                       PERMITS}}},
    {"release_ordered",
     {NUMBERED, .op = {.kind = OP_KIND_RELEASE,
                       ONE_KEY,
                       .remote = true,
                       .ordered = true,
                       .seen = {0, POSITION_PLACE_END}}}},
    {"acquire_extending",
     {NUMBERED, .op = {.kind = OP_KIND_ACQUIRE,
                       ONE_KEY,
                       .ttl_ms = 10,
                       .ticket = true,
                       .remote = true,
                       .may_be_late = true,
                       .ordered = true,
                       .may_extend = true,
                       .may_share_ticket = true,
                       .seen = {70000, 3}}}},
    {"claim_destroy_fence_permits",
     {NUMBERED, .op = {.kind = OP_KIND_CLAIM,
                       ONE_KEY,
                       .ttl_ms = 10,
                       .destroy = true,
                       .fence_permits = true,
                       PERMITS}}},
};

#define HOLDER                                                                                     \
    .holder = {                                                                                    \
        .owner = TEXT("gw-2:77aa"), .state = LEASE_STATE_OWN, .token = 1001, .ms_left = 59999}
#define MARKER                                                                                     \
    .holder = {.owner = TEXT("gw-2:77aa"), .state = LEASE_STATE_DEL, .token = 1002, .ms_left = 0}
#define AT .position = {.index = 123456, .place = 2}, .clock_ms = 987654

static const struct outcome granted[] = {
    {.kind = OUTCOME_KIND_GRANTED, .token = 1003, .expiry_ms = 1077654},
};
static const struct outcome granted_before[] = {
    {.kind = OUTCOME_KIND_GRANTED, .token = 1003, .expiry_ms = 1077654, .held_before = true},
};
static const struct outcome granted_takeover[] = {
    {.kind = OUTCOME_KIND_GRANTED, .token = 1003, .expiry_ms = 1077654, HOLDER},
};
static const struct outcome every_outcome[] = {
    {.kind = OUTCOME_KIND_GRANTED, .token = UINT64_MAX, .expiry_ms = UINT64_MAX, MARKER},
    {.kind = OUTCOME_KIND_HELD, HOLDER},
    {.kind = OUTCOME_KIND_TEARDOWN, MARKER},
    {.kind = OUTCOME_KIND_GRACE, .grace_ms_left = 4321},
    {.kind = OUTCOME_KIND_RENEWED, .token = 1004, .expiry_ms = 1077655},
    {.kind = OUTCOME_KIND_LAPSED},
    {.kind = OUTCOME_KIND_LOST, HOLDER},
    {.kind = OUTCOME_KIND_REESTABLISHED, .token = 1005, .expiry_ms = 1077656},
    {.kind = OUTCOME_KIND_RELEASED},
    {.kind = OUTCOME_KIND_NOT_OWNER},
    {.kind = OUTCOME_KIND_NOT_OWNER, HOLDER},
    {.kind = OUTCOME_KIND_STALE, HOLDER},
    {.kind = OUTCOME_KIND_MISMATCH, MARKER},
    {.kind = OUTCOME_KIND_UNAVAILABLE, .limit = LIMIT_KIND_LEASES},
    {.kind = OUTCOME_KIND_UNAVAILABLE, .limit = LIMIT_KIND_LEASES_PER_NAMESPACE},
    {.kind = OUTCOME_KIND_UNKNOWN},
};
#define BLOCKED .blocked = {.key = TEXT("all"), .used = 99, .limit = PERMIT_ALL, .waiting = 7}
static const struct outcome without_room[] = {
    {.kind = OUTCOME_KIND_FULL, BLOCKED},
    {.kind = OUTCOME_KIND_FULL, BLOCKED, .queued = true},
    {.kind = OUTCOME_KIND_UNAVAILABLE, .limit = LIMIT_KIND_TICKETS},
};
static const struct departure departures[] = {
    {.key = TEXT("a"), .token = 900, .reason = END_REASON_RELEASED},
    {.key = TEXT("bb"), .token = 901, .reason = END_REASON_TEARDOWN},
    {.key = TEXT("a"), .token = 902, .reason = END_REASON_TAKEN},
};

static const struct sample_result results[] = {
    {"take_granted", {AT, .kind = OP_KIND_TAKE, .outcomes = granted, .outcome_count = 1}},
    {"take_granted_before",
     {AT, .kind = OP_KIND_TAKE, .outcomes = granted_before, .outcome_count = 1}},
    {"take_granted_takeover",
     {AT, .kind = OP_KIND_TAKE, .outcomes = granted_takeover, .outcome_count = 1}},
    {"claim_every_outcome",
     {AT, .kind = OP_KIND_CLAIM, .outcomes = every_outcome, .outcome_count = COUNT(every_outcome)}},
    {"renew_outcomes",
     {AT, .kind = OP_KIND_RENEW, .outcomes = every_outcome + 4, .outcome_count = 4}},
    {"heartbeat_lapsed",
     {AT, .kind = OP_KIND_HEARTBEAT, .outcomes = every_outcome + 5, .outcome_count = 1}},
    {"release_released",
     {AT, .kind = OP_KIND_RELEASE, .outcomes = every_outcome + 8, .outcome_count = 1}},
    {"renew_all", {AT, .kind = OP_KIND_RENEW_ALL, .count = 12, .set_version = 1006}},
    {"renew_all_departures",
     {AT, .kind = OP_KIND_RENEW_ALL, .count = 9, .set_version = 1007, .departures = departures,
      .departure_count = COUNT(departures)}},
    {"renew_all_list_again",
     {AT, .kind = OP_KIND_RENEW_ALL, .count = 0, .set_version = 1008, .list_again = true}},
    {"release_all", {AT, .kind = OP_KIND_RELEASE_ALL, .count = 100000}},
    {"purge", {AT, .kind = OP_KIND_PURGE, .count = 3}},
    {"open_origin", {AT, .kind = OP_KIND_OPEN_ORIGIN, .origin = 8}},
    {"settle_void", {AT, .kind = OP_KIND_SETTLE}},
    {"settle_kept", {AT, .kind = OP_KIND_SETTLE, .settled_applied = true}},
    {"settle_ended", {AT, .kind = OP_KIND_SETTLE, .settled_applied = true, .settled_ended = true}},
    {"birth", {AT, .kind = OP_KIND_BOOTSTRAP}},
    {"configure", {AT, .kind = OP_KIND_CONFIGURE}},
    {"restore", {AT, .kind = OP_KIND_RESTORE}},
    {"recover", {AT, .kind = OP_KIND_RECOVER}},
    {"invite", {AT, .kind = OP_KIND_INVITE}},
    {"invite_limit", {AT, .status = STATUS_LIMIT, .kind = OP_KIND_INVITE}},
    {"admit", {AT, .kind = OP_KIND_ADMIT}},
    {"admit_denied", {AT, .status = STATUS_DENIED, .kind = OP_KIND_ADMIT}},
    {"revoke", {AT, .kind = OP_KIND_REVOKE, .count = 1}},
    {"overtaken", {AT, .status = STATUS_OVERTAKEN, .kind = OP_KIND_RELEASE}},
    {"loss", {AT, .kind = OP_KIND_LOSS}},
    {"take_full", {AT, .kind = OP_KIND_TAKE, .outcomes = without_room, .outcome_count = 1}},
    {"acquire_granted", {AT, .kind = OP_KIND_ACQUIRE, .outcomes = granted, .outcome_count = 1}},
    {"acquire_queued",
     {AT, .kind = OP_KIND_ACQUIRE, .outcomes = without_room + 1, .outcome_count = 1}},
    {"acquire_limit",
     {AT, .kind = OP_KIND_ACQUIRE, .outcomes = without_room + 2, .outcome_count = 1}},
    {"withdraw", {AT, .kind = OP_KIND_WITHDRAW, .count = 1}},
    {"void", {AT, .status = STATUS_VOID, .kind = OP_KIND_TAKE}},
    {"forgotten", {AT, .status = STATUS_FORGOTTEN, .kind = OP_KIND_CLAIM}},
    {"origin_unknown", {AT, .status = STATUS_ORIGIN_UNKNOWN, .kind = OP_KIND_RENEW_ALL}},
    {"invalid", {AT, .status = STATUS_INVALID, .kind = OP_KIND_CLAIM}},
    {"overloaded", {AT, .status = STATUS_OVERLOADED, .kind = OP_KIND_TAKE}},
    {"uninitialised", {AT, .status = STATUS_UNINITIALISED, .kind = OP_KIND_OPEN_ORIGIN}},
};

const struct sample_command *sample_commands(size_t *out_count)
{
    *out_count = COUNT(commands);
    return commands;
}

const struct sample_result *sample_results(size_t *out_count)
{
    *out_count = COUNT(results);
    return results;
}
