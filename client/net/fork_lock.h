/* Process-wide locks that fork() waits for, so that a child finds none of them held, and what they
 * guard intact. A thread cannot be cancelled while it holds one. Hold one only briefly, and never
 * both. */
#ifndef CLIENT_NET_FORK_LOCK_H_
#define CLIENT_NET_FORK_LOCK_H_

enum fork_lock {
    FORK_LOCK_REMOTE,  /* guards the state of all clients that have a URL */
    FORK_LOCK_OPENSSL, /* held around the calls in which OpenSSL takes global locks of its own */
    FORK_LOCK_COUNT,
};

void fork_lock_take(enum fork_lock lock);
void fork_lock_release(enum fork_lock lock);

#endif
