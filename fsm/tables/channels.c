/* A tree finds a closed channel by its id, and a list keeps the order in which they are forgotten.
 */
#include "fsm/tables/channels.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/bytes.h"
#include "fsm/base/limit.h"
#include "fsm/codec/digest.h"

/* The most records that one close forgets for their age, so that it takes bounded time. */
#define FORGET_MAX 16u

struct closed_channel {
    struct tree_node node; /* in channels.by_id, under `key` */
    struct list link;      /* in channels.by_age */
    uint8_t key[sizeof(uint64_t)];
    uint64_t opened_ms;
    uint64_t closed_ms;
};

static bool is_recorded(const struct channels *channels, uint64_t id);
static void record(struct channels *channels, struct client_channel channel, uint64_t closed_ms);
static void forget(struct channels *channels, struct closed_channel *closed);
static struct closed_channel *oldest(const struct channels *channels);
static uint64_t digest_of(const struct closed_channel *closed);

void channels_init(struct channels *channels)
{
    *channels = (struct channels){0};
    tree_init(&channels->by_id);
    list_init(&channels->by_age);
}

void channels_deinit(struct channels *channels)
{
    while (channels->by_id.count > 0) {
        forget(channels, oldest(channels));
    }
}

bool channels_is_open(const struct channels *channels, struct client_channel channel,
                      uint64_t now_ms)
{
    return channel.opened_ms >= channels->floor_ms && channel.opened_ms <= now_ms &&
           !is_recorded(channels, channel.id);
}

void channels_close(struct channels *channels, struct client_channel channel, uint64_t now_ms)
{
    if (channel.opened_ms >= channels->floor_ms && !is_recorded(channels, channel.id)) {
        /* Forgetting a date in the future would close every client's channels until then. */
        channel.opened_ms = min_u64(channel.opened_ms, now_ms);
        record(channels, channel, now_ms);
    }
    for (unsigned i = 0; i < FORGET_MAX && channels->by_id.count > 0; i++) {
        struct closed_channel *closed = oldest(channels);
        if (channels->by_id.count <= LIMIT(CHANNELS_MAX) &&
            now_ms - closed->closed_ms <= CHANNEL_RETENTION_MS) {
            break;
        }
        forget(channels, closed);
    }
}

void channels_close_all(struct channels *channels, uint64_t now_ms)
{
    channels_deinit(channels);
    channels->floor_ms = max_u64(channels->floor_ms, now_ms);
}

bool channels_consistent(const struct channels *channels, uint64_t now_ms)
{
    uint64_t digest = 0;
    size_t count = 0;
    for (const struct list *at = channels->by_age.next; at != &channels->by_age; at = at->next) {
        const struct closed_channel *closed = CONTAINER_OF_CONST(at, struct closed_channel, link);
        if (closed->opened_ms > closed->closed_ms || closed->closed_ms > now_ms) {
            return false;
        }
        digest += digest_of(closed);
        count++;
    }
    return digest == channels->digest && count == channels->by_id.count && count <= CHANNELS_MAX &&
           channels->floor_ms <= now_ms + 1;
}

size_t channels_memory_len(const struct channels *channels)
{
    return channels->by_id.count * sizeof(struct closed_channel);
}

void channels_write(const struct channels *channels, struct buf *out)
{
    for (const struct list *at = channels->by_age.next; at != &channels->by_age; at = at->next) {
        const struct closed_channel *closed = CONTAINER_OF_CONST(at, struct closed_channel, link);
        mp_write_array(out, 3);
        mp_write_u64(out, bytes_load_u64(closed->key));
        mp_write_u64(out, closed->opened_ms);
        mp_write_u64(out, closed->closed_ms);
    }
}

bool channels_read_next(struct channels *channels, struct mp_reader *reader)
{
    uint64_t last_ms = 0;
    if (channels->by_id.count > 0) {
        last_ms = CONTAINER_OF(channels->by_age.prev, struct closed_channel, link)->closed_ms;
    }
    struct client_channel channel;
    channel.id = mp_read_u64_within(reader, 1, UINT64_MAX);
    channel.opened_ms = mp_read_u64_within(reader, 0, CLOCK_MS_MAX);
    uint64_t closed_ms = mp_read_u64_within(reader, last_ms, CLOCK_MS_MAX);
    if (reader->failed || is_recorded(channels, channel.id)) {
        return false;
    }
    record(channels, channel, closed_ms);
    return true;
}

static bool is_recorded(const struct channels *channels, uint64_t id)
{
    uint8_t key[sizeof id];
    bytes_store_u64(key, id);
    return tree_find(&channels->by_id, slice_from(key, sizeof key)) != nullptr;
}

static void record(struct channels *channels, struct client_channel channel, uint64_t closed_ms)
{
    struct closed_channel *closed = xmalloc(sizeof *closed);
    *closed = (struct closed_channel){.opened_ms = channel.opened_ms, .closed_ms = closed_ms};
    bytes_store_u64(closed->key, channel.id);
    tree_insert(&channels->by_id, &closed->node, slice_from(closed->key, sizeof closed->key));
    list_init(&closed->link);
    list_append(&channels->by_age, &closed->link);
    channels->digest += digest_of(closed);
}

/* Frees a record, and raises the floor so that its channel stays closed. */
static void forget(struct channels *channels, struct closed_channel *closed)
{
    channels->floor_ms = max_u64(channels->floor_ms, closed->opened_ms + 1);
    channels->digest -= digest_of(closed);
    tree_remove(&channels->by_id, &closed->node);
    list_remove(&closed->link);
    free(closed);
}

static struct closed_channel *oldest(const struct channels *channels)
{
    return CONTAINER_OF(channels->by_age.next, struct closed_channel, link);
}

static uint64_t digest_of(const struct closed_channel *closed)
{
    const uint64_t numbers[] = {bytes_load_u64(closed->key), closed->opened_ms, closed->closed_ms};
    return digest_numbers(DIGEST_SEED_CHANNEL, numbers, sizeof numbers / sizeof numbers[0]);
}
