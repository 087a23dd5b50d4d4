/* Senders are kept in a small table that is searched linearly. That is fast enough, since packets
 * arrive at most every few hundred microseconds. */
#include "node/net/gossip/seal.h"

#include <sodium.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/bytes.h"

#define SEAL_VERSION 1u
#define MARK_LEN     4u
#define NONCE_LEN    crypto_aead_xchacha20poly1305_ietf_NPUBBYTES
#define TAG_LEN      crypto_aead_xchacha20poly1305_ietf_ABYTES
#define HEAD_LEN     (1u + MARK_LEN + NONCE_LEN)

/* The bytes of a packet's encrypted header: the sender's id, its boot counter and the packet's
 * number. */
#define INNER_LEN 24u

#define BOUND_LEN (1u + CLUSTER_ID_LEN + 24u)

/* The offset of the receiver's node id within the associated data that is authenticated with each
 * packet. */
#define BOUND_TO_AT (BOUND_LEN - 8u)

#define WINDOW 64u

static_assert(HEAD_LEN + INNER_LEN + TAG_LEN == SEAL_OVERHEAD, "as the header says");
static_assert(SEAL_KEY_LEN == crypto_aead_xchacha20poly1305_ietf_KEYBYTES, "likewise");

struct sender {
    uint64_t id; /* the sender's node id; 0: the slot is free */
    uint64_t boot_counter;
    uint64_t newest;
    /* The replay window: bit n is set if the packet numbered n below this sender's newest one has
     * arrived. */
    uint64_t seen;
    /* This node's total count of received packets when this sender's last one arrived. The sender
     * with the lowest value is evicted first. */
    uint64_t received;
};

struct seal {
    /* The associated data that each packet's authentication tag covers: version, cluster identity
     * and receiver's id. */
    uint8_t bound[BOUND_LEN];
    uint64_t self_id;
    uint64_t boot_counter;
    uint64_t counter;
    struct seal_key keys[SEAL_KEYS_MAX];
    uint32_t marks[SEAL_KEYS_MAX];
    unsigned key_count;
    struct sender senders[SEAL_SENDERS_MAX];
    uint64_t received;
    struct buf plain;
};

static bool is_new(struct seal *seal, uint64_t id, uint64_t boot_counter, uint64_t counter);
static struct sender *sender_of(struct seal *seal, uint64_t id);

struct seal *seal_create(const struct cluster_identity *identity, uint64_t self_id,
                         uint64_t boot_counter)
{
    if (sodium_init() < 0) {
        return nullptr;
    }
    struct seal *seal = xcalloc(1, sizeof *seal);
    seal->self_id = self_id;
    seal->boot_counter = boot_counter;
    seal->bound[0] = SEAL_VERSION;
    seal_set_identity(seal, identity);
    buf_init(&seal->plain, 2048);
    return seal;
}

void seal_set_identity(struct seal *seal, const struct cluster_identity *identity)
{
    memcpy(&seal->bound[1], identity->id, CLUSTER_ID_LEN);
    bytes_store_u64(&seal->bound[1 + CLUSTER_ID_LEN], identity->generation);
    bytes_store_u64(&seal->bound[9 + CLUSTER_ID_LEN], identity->generation_random);
}

void seal_raise_boot_counter(struct seal *seal, uint64_t boot_counter)
{
    if (boot_counter > seal->boot_counter) {
        seal->boot_counter = boot_counter + 1;
    }
}

void seal_destroy(struct seal *seal)
{
    if (seal == nullptr) {
        return;
    }
    buf_deinit(&seal->plain);
    sodium_memzero(seal->keys, sizeof seal->keys);
    free(seal);
}

void seal_set_keys(struct seal *seal, const struct seal_key *keys, unsigned count)
{
    CHECK(count <= SEAL_KEYS_MAX);
    for (unsigned i = 0; i < count; i++) {
        seal->keys[i] = keys[i];
        seal->marks[i] = seal_key_mark(&keys[i]);
    }
    seal->key_count = count;
}

void seal_draw_key(struct seal_key *out_key)
{
    CHECK(sodium_init() >= 0);
    randombytes_buf(out_key->bytes, sizeof out_key->bytes);
}

void seal_open_key(const struct cluster_identity *identity, struct seal_key *out_key)
{
    static const char purpose[] = "tenure: gossip without a secret";
    CHECK(crypto_generichash(out_key->bytes, sizeof out_key->bytes, identity->id,
                             sizeof identity->id, (const uint8_t *)purpose,
                             sizeof purpose - 1) == 0);
}

uint32_t seal_key_mark(const struct seal_key *key)
{
    uint8_t hash[crypto_generichash_BYTES];
    CHECK(crypto_generichash(hash, sizeof hash, key->bytes, sizeof key->bytes, nullptr, 0) == 0);
    return (uint32_t)bytes_load_u64(hash);
}

void seal_write(struct seal *seal, uint64_t to_id, struct slice packet, struct buf *out)
{
    CHECK(seal->key_count > 0);
    buf_clear(&seal->plain);
    buf_append_u64(&seal->plain, seal->self_id);
    buf_append_u64(&seal->plain, seal->boot_counter);
    buf_append_u64(&seal->plain, ++seal->counter);
    buf_append(&seal->plain, packet.base, packet.len);
    CHECK(!buf_overflown(&seal->plain));

    bytes_store_u64(&seal->bound[BOUND_TO_AT], to_id);
    uint8_t nonce[NONCE_LEN];
    randombytes_buf(nonce, sizeof nonce);
    buf_append_u8(out, SEAL_VERSION);
    buf_append_u32(out, seal->marks[0]);
    buf_append(out, nonce, sizeof nonce);
    uint8_t *ciphertext = buf_reserve(out, seal->plain.len + TAG_LEN);
    CHECK(ciphertext != nullptr);
    unsigned long long len = 0;
    CHECK(crypto_aead_xchacha20poly1305_ietf_encrypt(
              ciphertext, &len, seal->plain.base, seal->plain.len, seal->bound, sizeof seal->bound,
              nullptr, nonce, seal->keys[0].bytes) == 0);
    buf_commit(out, (size_t)len);
}

enum seal_verdict seal_read(struct seal *seal, struct slice datagram, uint64_t *out_sender_id,
                            struct slice *out_packet, uint32_t *out_mark)
{
    *out_mark = 0;
    if (datagram.len < SEAL_OVERHEAD || datagram.base[0] != SEAL_VERSION) {
        return SEAL_VERDICT_FOREIGN;
    }
    *out_mark = bytes_load_u32(&datagram.base[1]);
    unsigned which = 0;
    while (which < seal->key_count && seal->marks[which] != *out_mark) {
        which++;
    }
    if (which == seal->key_count) {
        return SEAL_VERDICT_FOREIGN;
    }
    bytes_store_u64(&seal->bound[BOUND_TO_AT], seal->self_id);
    buf_clear(&seal->plain);
    size_t ciphertext_len = datagram.len - HEAD_LEN;
    uint8_t *plain = buf_reserve(&seal->plain, ciphertext_len);
    unsigned long long len = 0;
    if (plain == nullptr ||
        crypto_aead_xchacha20poly1305_ietf_decrypt(
            plain, &len, nullptr, &datagram.base[HEAD_LEN], ciphertext_len, seal->bound,
            sizeof seal->bound, &datagram.base[1 + MARK_LEN], seal->keys[which].bytes) != 0) {
        return SEAL_VERDICT_FORGED;
    }
    uint64_t id = bytes_load_u64(plain);
    if (!is_new(seal, id, bytes_load_u64(plain + 8), bytes_load_u64(plain + 16))) {
        return SEAL_VERDICT_REPLAYED;
    }
    *out_sender_id = id;
    *out_packet = slice_from(plain + INNER_LEN, (size_t)len - INNER_LEN);
    return SEAL_VERDICT_OK;
}

static bool is_new(struct seal *seal, uint64_t id, uint64_t boot_counter, uint64_t counter)
{
    if (id == 0 || id == seal->self_id || counter == 0) {
        return false;
    }
    struct sender *sender = sender_of(seal, id);
    if (boot_counter < sender->boot_counter) {
        return false;
    }
    if (boot_counter > sender->boot_counter) {
        sender->boot_counter = boot_counter;
        sender->newest = 0;
        sender->seen = 0;
    }
    if (counter > sender->newest) {
        uint64_t step = counter - sender->newest;
        sender->seen = step < WINDOW ? sender->seen << step | 1 : 1;
        sender->newest = counter;
    } else {
        uint64_t age = sender->newest - counter;
        if (age >= WINDOW || (sender->seen >> age & 1) != 0) {
            return false;
        }
        sender->seen |= 1ull << age;
    }
    sender->received = ++seal->received;
    return true;
}

/* Returns the record of which packets have arrived from node `id`, for detecting replays. A new
 * sender takes the slot of the one that has been silent longest. */
static struct sender *sender_of(struct seal *seal, uint64_t id)
{
    struct sender *oldest = &seal->senders[0];
    for (size_t i = 0; i < SEAL_SENDERS_MAX; i++) {
        struct sender *sender = &seal->senders[i];
        if (sender->id == id) {
            return sender;
        }
        if (sender->received < oldest->received) {
            oldest = sender;
        }
    }
    *oldest = (struct sender){.id = id};
    return oldest;
}
