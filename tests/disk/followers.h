/* The made-up peers as voters and followers of the node.
 *
 * A follower is the number of the node's entries that it has. It checks each entry and snapshot
 * that the node sends, may miss a message, and answers only when the seed says so. The node's
 * leadership ends with its life, so nothing here outlasts one. */
#ifndef TESTS_DISK_FOLLOWERS_H_
#define TESTS_DISK_FOLLOWERS_H_

#include <raft.h>

/* Lets the node campaign and grants its pre-votes, if it has the latest term and all committed
 * entries. followers_answer() brings the votes. */
void followers_nominate(void);

/* Takes any message of the node, from inside libraft. */
void followers_receive(const struct raft_message *message);

/* Some peers send their vote, or their answer to the node's last message. */
void followers_answer(void);

#endif
