/* The made-up peers as leaders.
 *
 * They run no Raft, but do at random whatever Raft would allow: a new leader has any log with all
 * committed entries, and a message may be late, repeated, or begin anywhere near the node's log.
 * Their whole state is in the reference. */
#ifndef TESTS_DISK_LEADERS_H_
#define TESTS_DISK_LEADERS_H_

/* A peer wins the next term. It may ask for the node's vote, but does not need it. */
void leaders_elect(void);

/* If a peer leads the latest term, it commits some of its entries without the node. */
void leaders_commit(void);

/* If a peer leads the latest term, it appends a change of the members, unless one is under way. */
void leaders_change_members(void);

/* The latest leader appends entries, if it is a peer. Then it or an earlier one sends some, or a
 * snapshot. */
void leaders_send_entries(void);
void leaders_send_snapshot(void);

#endif
