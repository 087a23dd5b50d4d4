/* The list of lease changes that one applied log entry caused. Watch streams and waiting requests
 * are driven by it.
 *
 * The state machine refills the list for every entry, so a caller that wants to keep a change must
 * copy it before the next fsm_apply. Changes are listed in the order in which they happened. */
#ifndef FSM_CODEC_CHANGES_H_
#define FSM_CODEC_CHANGES_H_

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

#endif
