/* Keeps the addresses of this node's peers, and saves them in the file `peers`. */
#include "node/cluster/base/address_book.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"

/* The boot counter, which numbers this node's starts, is at least the wall clock in seconds times
 * this factor. No node can restart that often in a second. */
#define STARTS_PER_S 256u

struct address_book {
    struct context *context;
    struct peer_table peers;
    struct atomic_file *file;
    /* True if the file `peers` must be written: the peers have changed, or the last write
     * failed. */
    bool dirty;
    uint64_t saved_ns;
};

static void pass_to_links(struct address_book *book, const struct peer *peer);
static void write_peers(struct address_book *book, struct buf *out);
static void on_peers_written(void *ctx, int error);

struct address_book *address_book_create(struct context *context)
{
    struct address_book *book = xmalloc(sizeof *book);
    *book = (struct address_book){.context = context};
    peer_table_init(&book->peers);
    return book;
}

void address_book_destroy(struct address_book *book)
{
    peer_table_deinit(&book->peers);
    free(book);
}

void address_book_load(struct address_book *book)
{
    CHECK(book->file == nullptr);
    char path[CONTEXT_PATH_LEN];
    context_path(book->context, "peers", path);
    book->file = atomic_file_create(book->context->loop, path, on_peers_written, book);
    struct buf text;
    buf_init(&text, PEER_TABLE_FILE_LEN_MAX);
    bool absent = false;
    const char *advice =
        CONTEXT_ADVICE_DELETE ", and start the node once with a member's address in `join`";
    enum status st = context_read(book->context, path, advice, &text, &absent);
    if (st == STATUS_OK) {
        st = peer_table_decode(&book->peers, buf_slice(&text));
    }
    if (st != STATUS_OK && !absent && book->context->exit == NODE_EXIT_STOPPED) {
        LOG_EVENT(book->context->log, LOG_LEVEL_WARN, "peers_file_unread", log_text("path", path),
                  log_text("status", status_name(st)));
    }
    buf_deinit(&text);
}

/* Raises the boot counter, which numbers this node's starts: peers refuse gossip that seems to come
 * from an earlier start. The new value exceeds the stored one, in case the wall clock is wrong, and
 * follows the wall clock, in case the stored one was lost or could not be written. */
void address_book_raise_boot_counter(struct address_book *book)
{
    struct timespec t;
    (void)clock_gettime(CLOCK_REALTIME, &t);
    uint64_t wall = t.tv_sec > 0 ? (uint64_t)t.tv_sec * STARTS_PER_S : 0;
    wall += (uint64_t)t.tv_nsec * STARTS_PER_S / NS_PER_S;
    bool usable =
        wall < PEER_TABLE_BOOT_COUNTER_MAX; /* else no later start could have a larger number */
    uint64_t boot_counter = book->peers.boot_counter + 1;
    book->peers.boot_counter =
        min_u64(usable && wall > boot_counter ? wall : boot_counter, PEER_TABLE_BOOT_COUNTER_MAX);
    address_book_save_now(book);
}

struct peer_table *address_book_peers(struct address_book *book)
{
    return &book->peers;
}

void address_book_mark_dirty(struct address_book *book)
{
    book->dirty = true;
}

bool address_book_is_dirty(const struct address_book *book)
{
    return book->dirty;
}

void address_book_start(struct address_book *book)
{
    for (uint32_t i = 0; i < book->peers.count; i++) {
        pass_to_links(book, &book->peers.items[i]);
    }
}

void address_book_learn(struct address_book *book, uint64_t peer_id, const char *address,
                        bool itself)
{
    struct replica_view view;
    replica_view(book->context->replica, &view);
    if (peer_id == view.node_id ||
        !peer_table_learn(&book->peers, peer_id, slice_text(address), itself)) {
        return;
    }
    pass_to_links(book, peer_table_find(&book->peers, peer_id));
    book->dirty = true;
    context_wake(book->context);
}

bool address_book_is_unneeded(const struct address_book *book, uint64_t peer_id)
{
    const struct peer *peer = peer_table_find(&book->peers, peer_id);
    return peer != nullptr && peer->need == LINK_NEED_NONE;
}

void address_book_save(struct address_book *book)
{
    CHECK(book->file != nullptr);
    struct buf text;
    write_peers(book, &text);
    atomic_file_write(book->file, buf_slice(&text));
    buf_deinit(&text);
    book->dirty = false;
    book->saved_ns = loop_now_ns(book->context->loop);
}

uint64_t address_book_saved_ns(const struct address_book *book)
{
    return book->saved_ns;
}

void address_book_save_now(struct address_book *book)
{
    char path[CONTEXT_PATH_LEN];
    context_path(book->context, "peers", path);
    struct buf text;
    write_peers(book, &text);
    int error = atomic_file_replace(path, buf_slice(&text));
    buf_deinit(&text);
    if (error != 0) {
        on_peers_written(book, error);
    }
}

void address_book_send(struct address_book *book, uint64_t peer_id, enum frame_type type, bool bulk,
                       struct slice payload)
{
    struct transport transport = links_transport(book->context->links);
    if (!transport.send(transport.ctx, peer_id, type, bulk, payload)) {
        peer_table_note_missed(&book->peers, peer_id);
    }
}

struct atomic_file *address_book_file(const struct address_book *book)
{
    return book->file;
}

static void pass_to_links(struct address_book *book, const struct peer *peer)
{
    links_add_peer(book->context->links, peer->id, peer->address);
    links_set_need(book->context->links, peer->id, peer->need);
}

/* Initializes `out` and encodes the peer table into it. The caller frees the buffer. */
static void write_peers(struct address_book *book, struct buf *out)
{
    if (links_address(book->context->links)[0] != '\0') {
        (void)snprintf(book->peers.self_address, sizeof book->peers.self_address, "%s",
                       links_address(book->context->links));
    }
    buf_init(out, PEER_TABLE_FILE_LEN_MAX);
    peer_table_encode(&book->peers, out);
}

static void on_peers_written(void *ctx, int error)
{
    struct address_book *book = ctx;
    if (error == 0) {
        return;
    }
    book->dirty = true; /* the next tick tries again */
    LOG_EVENT(book->context->log, LOG_LEVEL_WARN, "peers_file_unwritten",
              log_text("why", strerror(error)));
}
