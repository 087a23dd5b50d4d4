/* A ring is two buffers of records. When the newer one is full, the older is emptied and takes its
 * place. Times are this node's own, since the cluster clock stops while no lease needs it. */
#include "node/why/ends.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "node/why/routine.h"

#define RELEASED_SLOTS 16384u
#define EXPIRY_SLOTS   4096u
#define SHOWN_MAX      5u /* ends of one key from each ring */

enum name { NAME_NS, NAME_KEY, NAME_OWNER, NAME_TAKER, NAME_COUNT };

/* Each record follows its names in the buffer, so that a search can begin with the newest. */
struct record {
    struct ended_lease lease;
    uint64_t at_ns;
    uint16_t lens[NAME_COUNT];
};

struct ends {
    struct ring {
        struct buf halves[2]; /* the newer first */
        uint64_t turned_ns;   /* when the newer half was begun */
        uint64_t known_ns;    /* no end since this time is missing */
    } losses, releases;
    /* Indexed by the token modulo the size. A later release overwrites the slot. */
    uint64_t released_tokens[RELEASED_SLOTS];
    /* Indexed by owner_tag() modulo the size. A later expiry overwrites the slot. */
    struct expiry {
        uint64_t owner_tag, at_ns;
    } expiries[EXPIRY_SLOTS];
    struct routine routine;
};

struct ends *ends_create(uint64_t now_ns)
{
    struct ends *ends = xcalloc(1, sizeof *ends);
    for (unsigned i = 0; i < 2; i++) {
        buf_init(&ends->losses.halves[i], MIB);
        buf_init(&ends->releases.halves[i], MIB);
    }
    ends_add(ends, nullptr, nullptr, now_ns);
    return ends;
}

void ends_destroy(struct ends *ends)
{
    for (unsigned i = 0; ends != nullptr && i < 2; i++) {
        buf_deinit(&ends->losses.halves[i]);
        buf_deinit(&ends->releases.halves[i]);
    }
    free(ends);
}

static struct why_row row_of(const struct record *record, const struct slice *names,
                             uint64_t now_ns)
{
    return (struct why_row){WHY_LIST_ENDED,
                            names[NAME_KEY],
                            names[NAME_OWNER],
                            .cause = slice_text(end_reason_name(record->lease.reason)),
                            .taker = names[NAME_TAKER],
                            .token = record->lease.token,
                            .for_ms = max_u64(record->lease.held_ms, 1),
                            .ago_ms = ns_to_ms_floor(now_ns - record->at_ns)};
}

static void ring_add(struct ring *ring, struct record *record, const struct slice *names)
{
    if (ring->halves[0].len + sizeof *record + NAME_COUNT * KEY_LEN_MAX > MIB) {
        *ring = (struct ring){{ring->halves[1], ring->halves[0]},
                              record->at_ns,
                              max_u64(ring->known_ns, ring->turned_ns)};
        ring->halves[0].len = 0;
    }
    for (unsigned i = 0; i < NAME_COUNT; i++) {
        record->lens[i] = (uint16_t)names[i].len;
        buf_append(&ring->halves[0], names[i].base, names[i].len);
    }
    buf_append(&ring->halves[0], record, sizeof *record);
}

void ends_add(struct ends *ends, const struct changes *changes, struct lease_log *log,
              uint64_t now_ns)
{
    if (changes == nullptr) {
        ends->losses.known_ns = ends->releases.known_ns = now_ns;
        return;
    }
    for (uint32_t i = 0; i < changes_count(changes); i++) {
        const struct change change = changes_get(changes, i);
        routine_see(&ends->routine, &change);
        enum end_reason reason = change.ended.reason;
        if (reason == 0) {
            continue;
        }
        bool is_taken = reason == END_REASON_TAKEN;
        bool is_loss = reason != END_REASON_RELEASED;
        const struct slice names[NAME_COUNT] = {change.ns, change.key,
                                                is_taken ? change.previous_owner : change.owner,
                                                is_taken ? change.owner : slice_text("")};
        struct record record = {.lease = change.ended, .at_ns = now_ns};
        if (reason == END_REASON_EXPIRED) {
            uint64_t tag = owner_tag(change.ns, change.owner);
            ends->expiries[tag % EXPIRY_SLOTS] = (struct expiry){tag, now_ns};
        } else if (!is_loss) {
            ends->released_tokens[change.ended.token % RELEASED_SLOTS] = change.ended.token;
        }
        ring_add(is_loss ? &ends->losses : &ends->releases, &record, names);
        bool is_notable = (is_loss || change.ended.held_ms >= LEASE_LOG_LONG_MS) &&
                          !routine_explains_end(&ends->routine, &change);
        if (log != nullptr && (is_notable || log->mode == LEASE_LOG_MODE_ALL) &&
            lease_log_admit(log, reason)) {
            lease_log_write(log, reason, change.ns, slice_text(""), row_of(&record, names, now_ns));
        }
    }
}

bool ends_saw_release(const struct ends *ends, uint64_t token)
{
    return ends != nullptr && ends->released_tokens[token % RELEASED_SLOTS] == token;
}

bool ends_saw_expiry(const struct ends *ends, struct slice ns, struct slice owner,
                     uint64_t since_ns)
{
    if (ends == nullptr) {
        return false;
    }
    uint64_t tag = owner_tag(ns, owner);
    const struct expiry *expiry = &ends->expiries[tag % EXPIRY_SLOTS];
    return expiry->owner_tag == tag && expiry->at_ns > since_ns;
}

static void ring_report(const struct ring *ring, const char *note, struct answer *answer)
{
    const struct proto_request *asked = answer->asked;
    struct slice key = asked->op.keys[0].key;
    uint32_t tag = permit_tag(key);
    unsigned left = asked->why_token != 0 ? 1 : SHOWN_MAX;
    for (const struct buf *half = ring->halves; half < ring->halves + 2; half++) {
        for (size_t at = half->len; at > 0 && left > 0;) {
            struct record record;
            struct slice names[NAME_COUNT];
            at -= sizeof record;
            memcpy(&record, half->base + at, sizeof record);
            for (unsigned i = NAME_COUNT; i-- > 0;) {
                at -= record.lens[i];
                names[i] = slice_from(half->base + at, record.lens[i]);
            }
            if ((asked->why_token == 0 || asked->why_token == record.lease.token) &&
                (slice_equal(names[NAME_KEY], key) ||
                 permit_tags_have(record.lease.permit_tags, tag)) &&
                slice_equal(names[NAME_NS], asked->op.ns)) {
                const struct why_row row = row_of(&record, names, answer->now_ns);
                answer_add(answer, &row);
                left--;
            }
        }
    }
    answer_note(answer, note,
                (struct why_row){.ago_ms = ns_to_ms_floor(answer->now_ns - ring->known_ns)});
}

void ends_report(const struct ends *ends, struct answer *answer)
{
    ring_report(&ends->losses, "losses_known", answer);
    ring_report(&ends->releases, "releases_known", answer);
}
