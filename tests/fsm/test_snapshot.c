/* Snapshots: round trips with everything in them, every byte damaged, every length cut, other
 * versions, and contents that a correct checksum does not excuse. */
#include <stdio.h>
#include <stdlib.h>

#include "fsm/base/bytes.h"
#include "fsm/base/hash.h"
#include "fsm/base/rng.h"
#include "fsm/fsm_state.h"
#include "fsm/snapshot/invariants.h"
#include "fsm/snapshot/snapshot.h"
#include "tests/fsm/permit_verbs.h"
#include "tests/golden/golden.h"
#include "tests/unit.h"

#define HEADER_LEN 24u

static const struct hash_key no_hash_key = {{0}};

/* Something of every section, a mark of each scope among it. */
static struct driver *full(void)
{
    struct settings settings = settings_default();
    settings.removal_slice = 1;
    settings.voters_wanted = 5;
    struct driver *driver = driver_create(&settings);
    driver->clock_ms = 3;
    driver_fill(driver, &(struct ask){.owner = "A", .key = "a"}, 4);
    driver_fill(driver, &(struct ask){.owner = "B", .key = "b", .ns = "other"}, 3);
    (void)TAKE(driver, .owner = "C", .key = "k", .meta = slice_text("meta"),
               .identity = slice_text("identity"));
    (void)CLAIM(driver, .owner = "C", .key = "l", .destroy = true, .meta = slice_from("", 0));
    (void)TAKE(driver, .owner = "C", .key = "m");
    (void)RELEASE(driver, .owner = "C", .key = "m");
    (void)CLAIM(driver, .owner = "D", .key = "n", .adopt = true, .grace_ms = 500);
    (void)driver_settle(driver, driver->sequence + 7);
    (void)driver_run(driver, &(struct op){.kind = OP_KIND_OPEN_ORIGIN});
    driver->clock_ms = 10;
    (void)RELEASE_ALL(driver, .owner = "A");
    (void)PURGE(driver, .ns = "other");
    return driver;
}

/* What only the second format has room for. */
static struct driver *invited(void)
{
    static const uint8_t hash[INVITE_HASH_LEN] = {7, 8, 9};
    struct driver *driver = driver_create(nullptr);
    struct settings settings = settings_default();
    settings.standbys_wanted = 0;
    settings.replace_after_ms = 5000;
    struct op configure = driver_configure(&settings);
    (void)driver_run(driver, &configure);
    struct op op = {.kind = OP_KIND_INVITE,
                    .invite = slice_from(hash, sizeof hash),
                    .now_s = 1800000000,
                    .until_s = 1800003600,
                    .uses = 3};
    assert_int_equal(driver_run(driver, &op).status, STATUS_OK);
    op = (struct op){.kind = OP_KIND_ADMIT, .invite = op.invite, .node_id = 77};
    assert_int_equal(driver_run(driver, &op).status, STATUS_OK);
    return driver;
}

static struct driver *invited_ephemeral(void)
{
    static const uint8_t hash[INVITE_HASH_LEN] = {10, 11};
    struct driver *driver = invited();
    struct op op = {
        .kind = OP_KIND_INVITE, .ephemeral = true, .invite = slice_from(hash, sizeof hash)};
    assert_int_equal(driver_run(driver, &op).status, STATUS_OK);
    assert_int_equal(fsm_format(driver->fsm), 3);
    return driver;
}

/* Permits and tickets, which need the fourth format. */
static struct driver *queued(void)
{
    struct driver *driver = driver_create(nullptr);
    driver->clock_ms = 3;
    (void)CLAIM(driver, PRIVATE("a"), .meta = slice_text("meta"),
                WITH(PERMIT("pool", 2, 3), EXCLUSIVE("lock")));
    (void)CLAIM(driver, PRIVATE("b"), WITH(PERMIT("pool", 1, 0)));
    (void)WAIT(driver, .owner = "c", .key = "lock");
    driver->confirmed = driver->sequence;
    (void)WAIT(driver, PRIVATE("d"),
               WITH(PERMIT("d1", 1, 1), EXCLUSIVE("lock"), PERMIT("d2", 1, 0)));
    return driver;
}

/* Tickets from before the sixth format, and one with the position that it adds. */
static struct driver *ordered(void)
{
    struct driver *driver = queued();
    (void)WAIT(driver, .owner = "e", .key = "lock", .seen = &(struct position){0});
    assert_int_equal(fsm_format(driver->fsm), 6);
    return driver;
}

static void encode(const struct driver *driver, struct buf *out)
{
    buf_init(out, 64 * MIB);
    snapshot_encode(driver->fsm, out);
}

static enum status decode(struct slice bytes, const char **out_why)
{
    struct fsm *fsm = nullptr;
    uint32_t version = 0;
    enum status st = snapshot_decode(bytes, &no_hash_key, &fsm, &version, out_why);
    if (st == STATUS_OK) {
        fsm_destroy(fsm);
    }
    return st;
}

UNIT(test_snapshot__of_an_empty_machine_round_trips)
{
    struct driver *driver = driver_create(nullptr);
    fsm_destroy(driver_round_trip(driver));
    driver_destroy(driver);
}

UNIT(test_snapshot__carries_everything)
{
    struct driver *driver = full();
    struct fsm *loaded = driver_round_trip(driver);
    struct fsm_stats before;
    struct fsm_stats after;
    fsm_stats(driver->fsm, &before);
    fsm_stats(loaded, &after);
    assert_true(before.leases_own > 2 && before.leases_del == 1 && before.tombstones > 1 &&
                before.outcomes > 2 && before.origins == 2 && before.namespaces == 2);
    assert_memory_equal(&before, &after, sizeof before);
    assert_null(invariants_check(loaded));
    assert_true(fsm_timed(loaded));
    /* And both go on the same way. */
    struct fsm *original = driver->fsm;
    uint64_t index = driver->index;
    for (unsigned i = 0; i < 10; i++) {
        driver->fsm = original;
        driver->index = index + i;
        driver_pass(driver, 100);
        driver->fsm = loaded;
        driver->index = index + i;
        driver_pass(driver, 0);
        assert_true(fsm_digest(original) == fsm_digest(loaded));
    }
    driver->fsm = original;
    fsm_destroy(loaded);
    driver_destroy(driver);
}

static void damage_every_byte(struct driver *driver)
{
    struct buf bytes;
    encode(driver, &bytes);
    for (size_t i = 0; i < bytes.len; i++) {
        for (unsigned bit = 0; bit < 8; bit++) {
            bytes.base[i] ^= (uint8_t)(1u << bit);
            const char *why = nullptr;
            enum status st = decode(buf_slice(&bytes), &why);
            uint32_t version = bytes_load_u32(bytes.base + 4);
            bool of_version = version < FORMAT_FIRST || version > FORMAT_VERSION;
            assert_int_equal(st, of_version ? STATUS_INCOMPATIBLE : STATUS_CORRUPT);
            assert_true(of_version || why != nullptr);
            bytes.base[i] ^= (uint8_t)(1u << bit);
        }
    }
    const char *why = nullptr;
    assert_int_equal(decode(buf_slice(&bytes), &why), STATUS_OK);
    buf_deinit(&bytes);
    driver_destroy(driver);
}

UNIT(test_snapshot__damage_to_any_byte_is_detected)
{
    damage_every_byte(full());
    damage_every_byte(invited());
    damage_every_byte(invited_ephemeral());
}

UNIT(test_snapshot__any_other_length_is_detected)
{
    struct driver *driver = full();
    struct buf bytes;
    encode(driver, &bytes);
    const char *why = nullptr;
    for (size_t len = 0; len < bytes.len; len++) {
        assert_int_equal(decode(slice_from(bytes.base, len), &why), STATUS_CORRUPT);
    }
    buf_append_zeros(&bytes, 8);
    assert_int_equal(decode(buf_slice(&bytes), &why), STATUS_CORRUPT);
    buf_deinit(&bytes);
    driver_destroy(driver);
}

UNIT(test_snapshot__another_version_is_named)
{
    struct driver *driver = full();
    struct buf bytes;
    encode(driver, &bytes);
    bytes.base[4] = 9;
    struct fsm *fsm = nullptr;
    uint32_t version = 0;
    const char *why = nullptr;
    assert_int_equal(snapshot_decode(buf_slice(&bytes), &no_hash_key, &fsm, &version, &why),
                     STATUS_INCOMPATIBLE);
    assert_int_equal(version, 9);
    buf_deinit(&bytes);
    driver_destroy(driver);
}

/* A checksum that fits whatever the body says. */
static void reseal(struct buf *bytes)
{
    uint64_t body_len = 0;
    for (unsigned i = 0; i < 8; i++) {
        body_len |= (uint64_t)bytes->base[8 + i] << (8 * i);
    }
    uint32_t crc = crc32c(crc32c(0, bytes->base + HEADER_LEN, body_len), bytes->base, 16);
    for (unsigned i = 0; i < 4; i++) {
        bytes->base[16 + i] = (uint8_t)(crc >> (8 * i));
    }
}

/* What is loaded in spite of damage is sound: nothing crashes, nothing breaks an invariant. */
static void damage_and_reseal(struct driver *driver)
{
    struct buf bytes;
    encode(driver, &bytes);
    unsigned refused = 0;
    unsigned tries = 0;
    for (size_t i = HEADER_LEN; i < bytes.len; i++) {
        uint8_t right = bytes.base[i];
        const uint8_t wrong[] = {(uint8_t)(right + 1), (uint8_t)(right - 1),
                                 (uint8_t)(right ^ 0x80u), 0x00, 0x7f, 0xc0, 0xcf, 0xdd, 0xff};
        for (size_t w = 0; w < sizeof wrong; w++) {
            bytes.base[i] = wrong[w];
            reseal(&bytes);
            const char *why = nullptr;
            struct fsm *fsm = nullptr;
            uint32_t version = 0;
            enum status st = snapshot_decode(buf_slice(&bytes), &no_hash_key, &fsm, &version, &why);
            tries++;
            refused += st == STATUS_CORRUPT;
            if (st == STATUS_OK) {
                assert_null(invariants_check(fsm));
                fsm_destroy(fsm);
            }
        }
        bytes.base[i] = right;
    }
    assert_true(refused > tries / 3);
    buf_deinit(&bytes);
    driver_destroy(driver);
}

UNIT(test_snapshot__nothing_is_trusted_even_with_a_fitting_checksum)
{
    damage_and_reseal(full());
    damage_and_reseal(queued());
}

/* Replaces the first occurrence of some bytes behind the header. */
static void swap_bytes(struct buf *bytes, const char *from, const char *to, size_t len)
{
    for (size_t i = HEADER_LEN; i + len <= bytes->len; i++) {
        if (memcmp(bytes->base + i, from, len) == 0) {
            memcpy(bytes->base + i, to, len);
            reseal(bytes);
            return;
        }
    }
    fail_msg("%s is not in the snapshot", from);
}

static void check_refused(const char *from, const char *to, const char *why_expected)
{
    struct driver *driver = driver_create(nullptr);
    (void)TAKE(driver, .owner = "owner-1", .key = "key-a1");
    (void)TAKE(driver, .owner = "owner-2", .key = "key-a2");
    driver->confirmed = driver->sequence;
    (void)RENEW(driver, .owner = "A", .key = "x");
    struct buf bytes;
    encode(driver, &bytes);
    swap_bytes(&bytes, from, to, strlen(from));
    const char *why = nullptr;
    assert_int_equal(decode(buf_slice(&bytes), &why), STATUS_CORRUPT);
    assert_string_equal(why, why_expected);
    buf_deinit(&bytes);
    driver_destroy(driver);
}

UNIT(test_snapshot__validates_what_it_loads)
{
    /* P1: a key twice in a namespace. */
    check_refused("key-a2", "key-a1", "the leases are not in order");
    check_refused("key-a1", "key-\x01" "1", "a lease is malformed");
    check_refused("key-a1", "key-\xff" "1", "a lease is malformed");
    check_refused("owner-2", "owner-1", "the owners are not in order");
    check_refused("owner-2", "owner\n2", "an owner is malformed");
    check_refused("default", "defAult", "a namespace is malformed");
}

/* A counter at its end would stop the node at its next grant. */
UNIT(test_snapshot__counters_near_their_end_are_refused)
{
    struct driver *driver = full();
    struct buf bytes;
    const char *why = nullptr;
    driver->fsm->token = 1ull << 63;
    encode(driver, &bytes);
    assert_int_equal(decode(buf_slice(&bytes), &why), STATUS_OK);
    buf_deinit(&bytes);
    driver->fsm->token++;
    encode(driver, &bytes);
    assert_int_equal(decode(buf_slice(&bytes), &why), STATUS_CORRUPT);
    assert_string_equal(why, "the header is malformed");
    buf_deinit(&bytes);
    driver_destroy(driver);
}

UNIT(test_snapshot__garbage_is_refused)
{
    struct rng rng;
    rng_init(&rng, 42);
    uint8_t bytes[256];
    for (unsigned round = 0; round < 2000; round++) {
        size_t len = rng_below(&rng, sizeof bytes);
        for (size_t i = 0; i < len; i++) {
            bytes[i] = (uint8_t)rng_next(&rng);
        }
        const char *why = nullptr;
        assert_int_equal(decode(slice_from(bytes, len), &why), STATUS_CORRUPT);
    }
}

UNIT(test_snapshot__is_appended)
{
    struct driver *driver = full();
    struct buf bytes;
    buf_init(&bytes, MIB);
    buf_append_u64(&bytes, 7);
    snapshot_encode(driver->fsm, &bytes);
    const char *why = nullptr;
    assert_int_equal(decode(slice_from(bytes.base + 8, bytes.len - 8), &why), STATUS_OK);
    buf_deinit(&bytes);
    driver_destroy(driver);
}

/* Bytes and digests are compared between nodes of different releases: they change only together
 * with the format version. */
UNIT(test_snapshot__has_its_bytes_and_its_digest)
{
    struct golden *golden = golden_open("snapshots.hex");
    struct driver *drivers[] = {driver_create(nullptr), full(), invited(), invited_ephemeral(),
                                queued(), ordered()};
    static const char *const names[][2] = {{"born", "born_digest"},
                                           {"full", "full_digest"},
                                           {"invited", "invited_digest"},
                                           {"ephemeral", "ephemeral_digest"},
                                           {"queued", "queued_digest"},
                                           {"ordered", "ordered_digest"}};
    bool fine = true;
    for (size_t i = 0; i < sizeof drivers / sizeof drivers[0]; i++) {
        struct buf bytes;
        encode(drivers[i], &bytes);
        fine = golden_matches(golden, names[i][0], buf_slice(&bytes)) && fine;
        buf_clear(&bytes);
        buf_append_u64(&bytes, fsm_digest(drivers[i]->fsm));
        fine = golden_matches(golden, names[i][1], buf_slice(&bytes)) && fine;
        buf_deinit(&bytes);
        driver_destroy(drivers[i]);
    }
    assert_true(golden_close(golden));
    assert_true(fine);
}

static void expect_hash_key(const struct fsm *fsm, const struct hash_key *hash_key)
{
    assert_true(fsm->table.namespaces.count > 1);
    for (struct tree_node *node = tree_first(&fsm->table.namespaces); node != nullptr;
         node = tree_next(node)) {
        const struct lease_namespace *space = CONTAINER_OF(node, struct lease_namespace, node);
        assert_memory_equal(&space->keys.hash_key, hash_key, sizeof *hash_key);
    }
}

/* And not under one that follows from the identity, which peers know. */
UNIT(test_snapshot__is_loaded_under_the_hash_key_of_the_process)
{
    static const struct hash_key hash_keys[] = {{{0, 0}}, {{5, 6}}};
    struct driver *driver = full();
    expect_hash_key(driver->fsm, &no_hash_key);
    struct buf bytes;
    encode(driver, &bytes);
    for (unsigned i = 0; i < 2; i++) {
        struct fsm *fsm = nullptr;
        uint32_t version = 0;
        const char *why = "";
        assert_int_equal(
            snapshot_decode(buf_slice(&bytes), &hash_keys[i], &fsm, &version, &why), STATUS_OK);
        expect_hash_key(fsm, &hash_keys[i]);
        struct buf again;
        buf_init(&again, 64 * MIB);
        snapshot_encode(fsm, &again);
        assert_int_equal(again.len, bytes.len);
        assert_memory_equal(again.base, bytes.base, bytes.len);
        assert_int_equal(fsm_digest(fsm), fsm_digest(driver->fsm));
        buf_deinit(&again);
        fsm_destroy(fsm);
    }
    buf_deinit(&bytes);
    driver_destroy(driver);
}
