/* The peers that this node knows, where they are reached, and the file `peers` that keeps them and
 * the boot counter across restarts. The links know every peer that is learned here, and dial those
 * that node/cluster/mesh.h chooses. */
#ifndef NODE_CLUSTER_BASE_ADDRESS_BOOK_H_
#define NODE_CLUSTER_BASE_ADDRESS_BOOK_H_

#include "node/cluster/base/context.h"
#include "node/membership/peer_table.h"
#include "node/os/atomic_file.h"

struct address_book;

struct address_book *address_book_create(struct context *context);
void address_book_destroy(struct address_book *book);

/* Reads the file `peers`. Call it once, after the data directory is locked. A damaged file is
 * logged and ignored. */
void address_book_load(struct address_book *book);

/* Raises the boot counter, by which peers tell this start of the node from earlier ones, and writes
 * it to disk. Call it before gossip sends anything. */
void address_book_raise_boot_counter(struct address_book *book);

/* Returns the peer table, which is valid as long as the book. A caller that changes data that is
 * stored in the file must call address_book_mark_dirty(). */
struct peer_table *address_book_peers(struct address_book *book);
void address_book_mark_dirty(struct address_book *book);
bool address_book_is_dirty(const struct address_book *book);

/* Passes the peers from the file to the links. */
void address_book_start(struct address_book *book);

/* Records a peer's address and passes it to the links. `itself` is true if the peer
 * reported the address itself; if false, the address is used only if none is known yet. */
void address_book_learn(struct address_book *book, uint64_t peer_id, const char *address,
                        bool itself);

/* Returns true if the peer is known and this node needs no link to it. */
bool address_book_is_unneeded(const struct address_book *book, uint64_t peer_id);

/* Writes the known peers to the file `peers` in the background. After a failure the book counts as
 * unsaved again. */
void address_book_save(struct address_book *book);
uint64_t address_book_saved_ns(const struct address_book *book);

/* Writes the file `peers` synchronously. Call it only while no background write can be in progress:
 * at startup, and before this node is a member. */
void address_book_save_now(struct address_book *book);

/* Sends a peer a GOSSIP frame (member table) or a PEERS frame (roles and addresses). If the frame
 * is dropped, flags the peer so that discovery_resend() sends it again. */
void address_book_send(struct address_book *book, uint64_t peer_id, enum frame_type type, bool bulk,
                       struct slice payload);

/* Returns the writer of the file `peers`, or NULL before address_book_load(). The book's owner
 * closes it. */
struct atomic_file *address_book_file(const struct address_book *book);

#endif
