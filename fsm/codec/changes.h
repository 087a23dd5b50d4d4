/* The list of lease changes that one applied log entry caused. Watch streams and waiting requests
 * are driven by it.
 *
 * The state machine refills the list for every entry, so a caller that wants to keep a change must
 * copy it before the next fsm_apply. Changes are listed in the order in which they happened. */
#ifndef FSM_CODEC_CHANGES_H_
#define FSM_CODEC_CHANGES_H_

#include "fsm/base/hash.h"
#include "fsm/codec/types.h"

/* The list of lease changes that one log entry caused. The state machine owns it. */
struct changes;

struct changes *changes_create(void);
void changes_destroy(struct changes *changes);
void changes_clear(struct changes *changes);

/* Appends a change to the list, and copies the bytes that its slices point to. */
void changes_add(struct changes *changes, const struct change *change);

uint32_t changes_count(const struct changes *changes);

/* Returns change number `idx`. Its slices are valid until the next changes_clear or changes_add. */
struct change changes_get(const struct changes *changes, uint32_t idx);

/* A tag stands for a permit's key in records that only inform, where a collision does no harm. */
static inline uint32_t permit_tag(struct slice key)
{
    return (uint32_t)hash64(0, key.base, key.len) | 1u;
}

static inline bool permit_tags_have(const uint32_t *tags, uint32_t tag)
{
    unsigned i = 0;
    while (i + 1 < PERMITS_MAX && tags[i] != 0 && tags[i] != tag) {
        i++;
    }
    return tags[i] == tag;
}

#endif
