/* Each copy has memory of its own, reserved once at the largest length that it may reach. Pages
 * that are never written cost nothing. */
#include "raft/replica/table_copy.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/units.h"
#include "fsm/snapshot/snapshot.h"

/* A snapshot is encoded in slices, so that it does not block the event loop. This is the default
 * size of a slice in bytes, about 400 leases. */
#define SLICE_LEN_DEFAULT ((size_t)32 * 1024)
#define SLICE_PERIOD_NS   NS_PER_MS
/* One slice of a snapshot is due per millisecond. After a long event loop iteration, at most this
 * many are encoded at once to catch up. */
#define SLICES_MAX 4u

/* A snapshot that a caller awaits with a deadline is encoded in larger slices: at first the normal
 * size shifted left by this many bits, then doubling every URGENT_DOUBLING_NS. Delaying other
 * callers on a busy machine is better than a backup that misses its deadline of 5 s. */
#define URGENT_SHIFT_MIN   2u
#define URGENT_SHIFT_MAX   7u
#define URGENT_DOUBLING_NS (700 * NS_PER_MS)

/* A key takes about twice as many bytes in a snapshot as in a log entry. So for each byte of
 * entries applied, an unfinished snapshot encodes this many bytes to keep ahead of the changes. */
#define SNAPSHOT_PER_ENTRY_LEN 2u

struct table_copy {
    /* Links this copy into the list of snapshots that are still being encoded. */
    struct list link;
    /* The encoder of the snapshot, owned by this copy; NULL once the encoding is complete. */
    struct snapshot_writer *writer;
    struct buf bytes;
    bool urgent;
    /* For a snapshot with a deadline, when the event loop first continued its encoding; 0 until
     * then. */
    uint64_t begun_ns;
};

static void copies_step(struct table_copies *copies, size_t len);
static size_t urgent_len(const struct table_copies *copies, struct table_copy *copy);
static void copy_step(struct table_copy *copy, size_t len);
static void copy_stop(struct table_copy *copy);

void table_copies_init(struct table_copies *copies, size_t slice_len)
{
    *copies = (struct table_copies){.slice_len = slice_len > 0 ? slice_len : SLICE_LEN_DEFAULT};
    list_init(&copies->writing);
}

struct table_copy *table_copy_create(struct table_copies *copies, const struct fsm *fsm,
                                     bool urgent)
{
    struct table_copy *copy = xcalloc(1, sizeof *copy);
    buf_init(&copy->bytes, snapshot_len_estimate(fsm));
    copy->writer = snapshot_writer_create(fsm, &copy->bytes);
    copy->urgent = urgent;
    list_init(&copy->link);
    list_append(&copies->writing, &copy->link);
    copy_step(copy, SLICES_MAX * copies->slice_len);
    return copy;
}

struct slice table_copy_bytes(const struct table_copy *copy)
{
    return copy->writer == NULL ? buf_slice(&copy->bytes) : slice_from(NULL, 0);
}

void table_copy_destroy(struct table_copy *copy)
{
    if (copy != NULL) {
        copy_stop(copy);
        buf_deinit(&copy->bytes);
        free(copy);
    }
}

void table_copies_note_entry(struct table_copies *copies, size_t len)
{
    copies->applied_len = list_empty(&copies->writing) ? 0 : copies->applied_len + len;
}

void table_copies_turn(struct table_copies *copies, uint64_t now_ns)
{
    if (now_ns < table_copies_timer_ns(copies)) {
        return;
    }
    size_t slices = (size_t)min_u64((now_ns - copies->sliced_ns) / SLICE_PERIOD_NS, SLICES_MAX);
    copies->sliced_ns = now_ns;
    copies_step(copies, (size_t)max_u64(slices * copies->slice_len,
                                        copies->applied_len * SNAPSHOT_PER_ENTRY_LEN));
    copies->applied_len = 0;
}

uint64_t table_copies_timer_ns(const struct table_copies *copies)
{
    return list_empty(&copies->writing) ? UINT64_MAX : copies->sliced_ns + SLICE_PERIOD_NS;
}

void table_copies_complete(struct table_copies *copies)
{
    copies_step(copies, SIZE_MAX);
    CHECK(list_empty(&copies->writing));
}

static void copies_step(struct table_copies *copies, size_t len)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &copies->writing)
    {
        struct table_copy *copy = CONTAINER_OF(link, struct table_copy, link);
        copy_step(copy, copy->urgent ? (size_t)max_u64(len, urgent_len(copies, copy)) : len);
    }
}

static size_t urgent_len(const struct table_copies *copies, struct table_copy *copy)
{
    if (copy->begun_ns == 0) {
        copy->begun_ns = copies->sliced_ns;
    }
    uint64_t doublings = (copies->sliced_ns - copy->begun_ns) / URGENT_DOUBLING_NS;
    return copies->slice_len << min_u64(URGENT_SHIFT_MIN + doublings, URGENT_SHIFT_MAX);
}

static void copy_step(struct table_copy *copy, size_t len)
{
    if (snapshot_writer_step(copy->writer, len)) {
        copy_stop(copy);
    }
}

static void copy_stop(struct table_copy *copy)
{
    if (copy->writer != NULL) {
        list_remove(&copy->link);
        snapshot_writer_destroy(copy->writer);
        copy->writer = NULL;
    }
}
