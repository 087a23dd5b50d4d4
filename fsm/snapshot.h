/* The whole state <-> bytes, in canonical order: equal states give equal bytes.
 *
 * Layout, integers little-endian: magic "TNRS" (never LZ4's), format version (command.h), length of
 * the body (8 bytes), CRC-32C of the body and then of what stands before the checksum, four zero
 * bytes; the body; zeros up to a multiple of 8. The body is a sequence of MessagePack arrays, one
 * per record, so that neither side ever holds a second copy of the state:
 *
 *   head         index clock token born id generation random [settings] lost_ms grace_end_ms
 *                forgotten_before silent_before forgotten_until forgotten_token
 *                forgotten_version [count of each section below]
 *   namespaces   name purged_ms                                         in the order of names
 *   owners       namespace# name set_version forgotten_version idle_ms? (namespace, name)
 *   departures   owner# version token reason key                        by version
 *   leases       owner# key state token ttl_ms expiry_ms since_ms index place meta? identity?
 *                                                                       (namespace, key)
 *   tombstones   namespace# key owner state token reason ended_ms       (namespace, key)
 *   marks        namespace# owner#? upto set_ms                         by token
 *   origins      number confirmed seen_ms seen_index seen_place      by number
 *   outcomes     origin# sequence index place void ended result namespace grant_count grants
 *                                                                       (origin, sequence)
 *   invitations  hash until_s uses [node ...]                           by hash; from format 2 on
 *
 * "#" counts the records of the named section from 0, "?" may be nil. Lists in the order of tokens,
 * queues and sums follow from the records. Loading validates every field, P1 and P5, and the
 * invariants of invariants.h; nothing is trusted. */
#ifndef FSM_SNAPSHOT_H_
#define FSM_SNAPSHOT_H_

#include "fsm/fsm.h"

/* Append the snapshot; its length is a multiple of 8 and never 0. `out` must have room for it
 * (CHECK): its maximum is at least snapshot_len_estimate more than what it holds. */
void snapshot_encode(const struct fsm *fsm, struct buf *out);

/* The same bytes in slices, between which the fsm may go on applying entries: the snapshot is of
 * the state at snapshot_writer_create. That call costs as much as there are namespaces, marks and
 * unconfirmed results; owners, departures, leases and tombstones are left to the steps. Until it is
 * destroyed, which must be before the fsm is, the writer keeps a copy of each of those that changes
 * before it is written. It borrows `out`, which is as for snapshot_encode. */
struct snapshot_writer;
struct snapshot_writer *snapshot_writer_create(const struct fsm *fsm, struct buf *out);
void snapshot_writer_destroy(struct snapshot_writer *writer);

/* Writes about `len` bytes more, and at least one record. True when the snapshot is complete; then
 * only destroy the writer. */
bool snapshot_writer_step(struct snapshot_writer *writer, size_t len);

/* An upper estimate of the snapshot's length, to map memory beforehand. */
size_t snapshot_len_estimate(const struct fsm *fsm);

/* Whether the bytes are those that were written, by the header and the checksum, which every format
 * has; records are not read. NULL, or a static sentence that says what is wrong. */
const char *snapshot_damage(struct slice bytes);

/* Checksum and length as the header states them, to recognize a snapshot; 0: it has no header. */
uint64_t snapshot_checksum(struct slice bytes);

/* Whose table it is. As snapshot_decode, but of the records it reads only the head. */
NODISCARD enum status snapshot_identify(struct slice bytes, struct cluster_identity *out_identity,
                                        uint32_t *out_version, const char **out_why);

/* The new fsm has this hash key (fsm_set_hash_key): loading is as exposed to chosen keys as living.
 * STATUS_OK with the fsm (destroy it) and the snapshot's format in *out_version, as
 * STATUS_INCOMPATIBLE; STATUS_CORRUPT with a static sentence in *out_why. */
NODISCARD enum status snapshot_decode(struct slice bytes, const struct hash_key *hash_key,
                                      struct fsm **out_fsm, uint32_t *out_version,
                                      const char **out_why);

#endif
