/* See the header. */
#include "tests/disk/own_files.h"

#include "tests/disk/reference.h"
#include "tests/disk/world.h"

static const enum disk_mark marks[] = {DISK_MARK_QUARANTINED, DISK_MARK_DISPUTED};

#define MARK_COUNT (sizeof marks / sizeof marks[0])

enum mark_state {
    MARK_STATE_CERTAIN,  /* The disk has the wanted value. */
    MARK_STATE_CHANGING, /* This life stores the wanted value. */
    MARK_STATE_UNKNOWN,  /* An earlier life ended while it did. */
};

static struct stored {
    bool has_identity;
    bool is_wanted[MARK_COUNT];
    enum mark_state states[MARK_COUNT];
} * stored;

void own_files_init(void)
{
    stored = world_share(sizeof *stored);
}

void own_files_reset(void)
{
    *stored = (struct stored){0};
}

enum status own_files_start(struct disk *disk, struct disk_detail *out_detail)
{
    for (size_t idx = 0; idx < MARK_COUNT; idx++) {
        if (stored->states[idx] == MARK_STATE_CERTAIN) {
            expect(disk_marked(disk, marks[idx]) == stored->is_wanted[idx],
                   "mark %u is not as it was stored", marks[idx]);
        } else {
            stored->states[idx] = MARK_STATE_UNKNOWN;
        }
    }
    struct disk_identity identity = {.cluster = {.generation = 1}, .node_id = NODE_ID};
    enum status status = disk_identity_load(disk, &identity, out_detail);
    if (status == STATUS_UNINITIALISED) {
        expect(!stored->has_identity, "the identity is lost");
        status = disk_identity_store(disk, &identity, out_detail);
        status = status == STATUS_UNKNOWN ? STATUS_IO : status; /* the node stops for both */
        stored->has_identity = status == STATUS_OK;
    }
    expect(identity.node_id == NODE_ID, "the identity has changed");
    return status;
}

void own_files_change_mark(struct disk *disk)
{
    size_t idx = between(0, MARK_COUNT - 1);
    stored->is_wanted[idx] = chance(500);
    stored->states[idx] = MARK_STATE_CHANGING;
    say("%s mark %u", stored->is_wanted[idx] ? "sets" : "clears", marks[idx]);
    disk_note_mark(disk, marks[idx], stored->is_wanted[idx]);
}

void own_files_note(struct disk *disk)
{
    for (size_t idx = 0; idx < MARK_COUNT && !disk_is_marking(disk); idx++) {
        if (stored->states[idx] == MARK_STATE_CHANGING) {
            stored->states[idx] = MARK_STATE_CERTAIN;
            world->events[EVENT_MARK_STORED]++;
        }
    }
}
