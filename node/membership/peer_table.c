/* The table is a sorted array, since there are few peers and lookups are rare. The file has a line
 * with the format's version and then one line per peer, so that an operator can read and fix it.
 * `life` is the boot counter, and `wish` the role preference:
 *
 *   tenure-peers 2
 *   life 17
 *   self 10.0.0.1:7420
 *   peer 0123456789abcdef 10.0.0.2:7420 gone=0 wish=0 format_min=1 format_max=2
 *        name=gateway-2 version=0.1.0 zone=       (one line) */
#include "node/membership/peer_table.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/digits.h"
#include "fsm/codec/types.h"

#define FIRST_LINE     "tenure-peers 2"
#define FIRST_LINE_OLD "tenure-peers 1"
#define ID_DIGITS      16u
#define DIGITS_MAX     20u /* most decimal digits of a 64-bit number */

static uint32_t place_of(const struct peer_table *peers, uint64_t id, bool *out_found);
static struct slice line_take(struct slice *text);
static bool line_decode(struct peer_table *peers, struct slice line, bool old);
static bool self_decode(struct peer_table *peers, struct slice address);
static bool peer_decode(struct peer_table *peers, struct slice line, bool old);
static struct slice word_take(struct slice *line);
static bool text_take(struct slice *line, const char *name, size_t len_max, char *out_text);
static bool number_take(struct slice *line, const char *name, uint64_t max, uint64_t *out_number);
static bool number_decode(struct slice digits, uint64_t max, uint64_t *out_number);
static bool id_decode(struct slice digits, uint64_t *out_id);
static bool address_plain(struct slice address);

void peer_table_init(struct peer_table *peers)
{
    *peers = (struct peer_table){0};
    peers->items = xcalloc(PEER_TABLE_MAX, sizeof *peers->items);
}

void peer_table_deinit(struct peer_table *peers)
{
    free(peers->items);
    *peers = (struct peer_table){0};
}

bool peer_table_learn(struct peer_table *peers, uint64_t id, struct slice address,
                      bool self_reported)
{
    if (id == 0 || address.len == 0 || address.len >= PEER_ADDRESS_LEN_MAX ||
        !address_plain(address)) {
        return false;
    }
    bool found = false;
    uint32_t at = place_of(peers, id, &found);
    struct peer *peer = &peers->items[at];
    if (found) {
        bool same = slice_equal(slice_text(peer->address), address);
        if (same) {
            peer->self_reported = peer->self_reported || self_reported;
            return false;
        }
        if (!self_reported) {
            return false;
        }
    } else {
        if (peers->count == PEER_TABLE_MAX) {
            return false;
        }
        memmove(peer + 1, peer, (peers->count - at) * sizeof *peer);
        peers->count++;
    }
    if (!found) {
        *peer = (struct peer){.id = id};
    }
    peer->self_reported = self_reported;
    memcpy(peer->address, address.base, address.len);
    peer->address[address.len] = '\0';
    return true;
}

const struct peer *peer_table_find(const struct peer_table *peers, uint64_t id)
{
    bool found = false;
    uint32_t at = place_of(peers, id, &found);
    return found ? &peers->items[at] : nullptr;
}

void peer_table_describe(struct peer_table *peers, uint64_t id, const struct member_about *about,
                         uint32_t gone_s)
{
    bool found = false;
    struct peer *peer = &peers->items[place_of(peers, id, &found)];
    if (found) {
        memcpy(peer->name, about->name, sizeof peer->name);
        memcpy(peer->version, about->version, sizeof peer->version);
        memcpy(peer->zone, about->zone, sizeof peer->zone);
        peer->preference = about->preference;
        peer->format_min = about->format_min;
        peer->format_max = about->format_max;
        peer->gone_s = gone_s;
    }
}

/* Converts a stored peer into gossip's description of a member. An address that is too long for
 * gossip is left out. */
void peer_about(const struct peer *peer, struct member_about *out_about)
{
    *out_about = (struct member_about){
        .preference = peer->preference,
        .format_min = peer->format_min,
        .format_max = peer->format_max,
    };
    size_t address_len = strlen(peer->address);
    if (address_len < sizeof out_about->address) {
        memcpy(out_about->address, peer->address, address_len);
    }
    memcpy(out_about->name, peer->name, sizeof out_about->name);
    memcpy(out_about->version, peer->version, sizeof out_about->version);
    memcpy(out_about->zone, peer->zone, sizeof out_about->zone);
}

void peer_table_note_missed(struct peer_table *peers, uint64_t id)
{
    bool found = false;
    uint32_t at = place_of(peers, id, &found);
    if (found) {
        peers->items[at].missed = true;
    }
}

void peer_table_forget(struct peer_table *peers, uint64_t id)
{
    bool found = false;
    uint32_t at = place_of(peers, id, &found);
    if (found) {
        peers->count--;
        memmove(&peers->items[at], &peers->items[at + 1],
                (peers->count - at) * sizeof peers->items[0]);
    }
}

void peer_table_encode(const struct peer_table *peers, struct buf *out)
{
    char line[sizeof(struct peer) + 128];
    int len = snprintf(line, sizeof line, FIRST_LINE "\nlife %" PRIu64 "\n", peers->boot_counter);
    buf_append(out, line, (size_t)len);
    if (peers->self_address[0] != '\0') {
        len = snprintf(line, sizeof line, "self %s\n", peers->self_address);
        buf_append(out, line, (size_t)len);
    }
    for (uint32_t i = 0; i < peers->count; i++) {
        const struct peer *peer = &peers->items[i];
        if (node_id_is_ephemeral(peer->id)) {
            continue;
        }
        len = snprintf(line, sizeof line,
                       "peer %016" PRIx64 " %s gone=%" PRIu32
                       " wish=%u format_min=%u format_max=%u name=%s version=%s zone=%s\n",
                       peer->id, peer->address, peer->gone_s, (unsigned)peer->preference,
                       (unsigned)peer->format_min, (unsigned)peer->format_max, peer->name,
                       peer->version, peer->zone);
        buf_append(out, line, (size_t)len);
    }
    CHECK(!buf_overflown(out));
}

enum status peer_table_decode(struct peer_table *peers, struct slice text)
{
    struct peer_table fresh;
    peer_table_init(&fresh);
    struct slice first = line_take(&text);
    bool old = slice_equal(first, slice_text(FIRST_LINE_OLD));
    bool healthy = old || slice_equal(first, slice_text(FIRST_LINE));
    while (healthy && text.len > 0) {
        healthy = line_decode(&fresh, line_take(&text), old);
    }
    if (!healthy) {
        peer_table_deinit(&fresh);
        return STATUS_MALFORMED;
    }
    peer_table_deinit(peers);
    *peers = fresh;
    return STATUS_OK;
}

/* Returns the index at which `id` is in the sorted table, or would be inserted. Sets *out_found if
 * it is there. */
static uint32_t place_of(const struct peer_table *peers, uint64_t id, bool *out_found)
{
    uint32_t low = 0;
    uint32_t high = peers->count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (peers->items[middle].id < id) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    *out_found = low < peers->count && peers->items[low].id == id;
    return low;
}

static struct slice line_take(struct slice *text)
{
    const uint8_t *end = text->len == 0 ? nullptr : memchr(text->base, '\n', text->len);
    size_t len = end == nullptr ? text->len : (size_t)(end - text->base);
    struct slice line = slice_from(text->base, len);
    size_t taken = end == nullptr ? len : len + 1;
    *text = slice_from(text->base + taken, text->len - taken);
    return line;
}

static bool line_decode(struct peer_table *peers, struct slice line, bool old)
{
    struct slice kind = word_take(&line);
    if (slice_equal(kind, slice_text("self"))) {
        return self_decode(peers, line);
    }
    if (slice_equal(kind, slice_text("life")) && !old) {
        return number_decode(line, PEER_TABLE_BOOT_COUNTER_MAX, &peers->boot_counter);
    }
    return slice_equal(kind, slice_text("peer")) && peer_decode(peers, line, old);
}

static bool self_decode(struct peer_table *peers, struct slice address)
{
    if (address.len >= PEER_ADDRESS_LEN_MAX || !address_plain(address)) {
        return false;
    }
    memcpy(peers->self_address, address.base, address.len);
    peers->self_address[address.len] = '\0';
    return true;
}

static bool peer_decode(struct peer_table *peers, struct slice line, bool old)
{
    struct slice digits = word_take(&line);
    uint64_t id = 0;
    if (digits.len != ID_DIGITS || !id_decode(digits, &id) ||
        !peer_table_learn(peers, id, word_take(&line), false)) {
        return false;
    }
    if (old) {
        return line.len == 0;
    }
    struct member_about about = {0};
    uint64_t gone_s = 0;
    uint64_t preference = 0;
    uint64_t format_min = 0;
    uint64_t format_max = 0;
    if (!number_take(&line, "gone=", UINT32_MAX, &gone_s) ||
        !number_take(&line, "wish=", MEMBER_PREFERENCE_LEAVE, &preference) ||
        !number_take(&line, "format_min=", UINT16_MAX, &format_min) ||
        !number_take(&line, "format_max=", UINT16_MAX, &format_max) ||
        !text_take(&line, "name=", MEMBER_NAME_LEN_MAX, about.name) ||
        !text_take(&line, "version=", MEMBER_VERSION_LEN_MAX, about.version) ||
        !text_take(&line, "zone=", MEMBER_ZONE_LEN_MAX, about.zone) || line.len > 0) {
        return false;
    }
    about.preference = (enum member_preference)preference;
    about.format_min = (uint16_t)format_min;
    about.format_max = (uint16_t)format_max;
    peer_table_describe(peers, id, &about, (uint32_t)gone_s);
    return true;
}

/* Returns the next word of `line`, and removes it and the space after it from the line. */
static struct slice word_take(struct slice *line)
{
    const uint8_t *end = line->len == 0 ? nullptr : memchr(line->base, ' ', line->len);
    size_t len = end == nullptr ? line->len : (size_t)(end - line->base);
    struct slice word = slice_from(line->base, len);
    size_t taken = end == nullptr ? len : len + 1;
    *line = slice_from(line->base + taken, line->len - taken);
    return word;
}

/* Consumes the next word of `line`, which must be `name` followed by a printable string of at most
 * `len_max` bytes, possibly empty. Stores that string, and returns false if the word does not
 * match. */
static bool text_take(struct slice *line, const char *name, size_t len_max, char *out_text)
{
    struct slice word = word_take(line);
    struct slice start = slice_text(name);
    if (!slice_starts_with(word, start) || word.len - start.len > len_max) {
        return false;
    }
    struct slice text = slice_from(word.base + start.len, word.len - start.len);
    memcpy(out_text, text.base, text.len);
    out_text[text.len] = '\0';
    return address_plain(text);
}

static bool number_take(struct slice *line, const char *name, uint64_t max, uint64_t *out_number)
{
    char digits[DIGITS_MAX + 1];
    return text_take(line, name, DIGITS_MAX, digits) &&
           number_decode(slice_text(digits), max, out_number);
}

static bool number_decode(struct slice digits, uint64_t max, uint64_t *out_number)
{
    return decimal_parse(digits, out_number) && *out_number <= max;
}

static bool id_decode(struct slice digits, uint64_t *out_id)
{
    uint64_t id = 0;
    for (size_t i = 0; i < digits.len; i++) {
        uint8_t c = digits.base[i];
        unsigned digit;
        if (c >= '0' && c <= '9') {
            digit = c - (unsigned)'0';
        } else if (c >= 'a' && c <= 'f') {
            digit = c - (unsigned)'a' + 10;
        } else {
            return false;
        }
        id = id << 4 | digit;
    }
    *out_id = id;
    return true;
}

/* Returns true if `address` is printable ASCII without spaces, so that it stays one word on one
 * line of the file. */
static bool address_plain(struct slice address)
{
    for (size_t i = 0; i < address.len; i++) {
        if (address.base[i] <= 0x20 || address.base[i] >= 0x7f) {
            return false;
        }
    }
    return true;
}
