/* Notes for `tenure doctor` about faults that a node knows only as events in its log, such as a
 * client that keeps using a revoked token. A note has the name of its event.
 *
 * The node cannot see that such a fault has been repaired, so a note ends when its event has not
 * recurred for EVENT_NOTES_QUIET_NS. */
#ifndef NODE_SERVER_STATUS_EVENT_NOTES_H_
#define NODE_SERVER_STATUS_EVENT_NOTES_H_

#include "fsm/base/units.h"
#include "node/log/log.h"

/* Some events are logged only once a minute, however often their fault occurs. */
#define EVENT_NOTES_QUIET_NS (120 * NS_PER_S)
/* Nodes refuse each other for moments during a bootstrap or a rotation of keys. So an event about a
 * peer becomes a note only once it has recurred for this long. */
#define EVENT_NOTES_LASTING_NS (10 * NS_PER_S)

struct event_notes;
struct fields;

struct event_notes *event_notes_create(void);
void event_notes_destroy(struct event_notes *notes);

/* Remembers a warning or an error of the log. Ignores an event that has no note. */
void event_notes_record(struct event_notes *notes, const struct log_line *line, uint64_t now_ns);

/* Appends the fields `note_NAME` and `advice_NAME` of each note that stands. `has_cluster` ends the
 * notes about joining one. */
void event_notes_add_status(const struct event_notes *notes, bool has_cluster, uint64_t now_ns,
                            struct fields *out);

#endif
