/* CHECK asserts a condition that only a bug in Tenure can violate.
 *
 * It stays on in release builds: a replica that continues with a broken invariant grants leases
 * that cannot be trusted, while a crash only takes down one node. Never use it on input from a
 * client, a peer or a disk; report bad input with an enum status.
 *
 * In fsm/ and raft/, a precondition that a header states has a CHECK, in the function or in one
 * that it calls, unless the comment says "No CHECK" and why. Three kinds never have one, because a
 * callee cannot see them: how long borrowed memory lives and stays unchanged, how much room is
 * behind a bare pointer, and a call that must follow later. */
#ifndef FSM_BASE_CHECK_H_
#define FSM_BASE_CHECK_H_

/* A place has only the source file's base name, so that binaries contain no build path. */
#define CHECK_QUOTE(text) #text
#define CHECK_PLACE(line) __FILE_NAME__ ":" CHECK_QUOTE(line)

#define CHECK(condition)                                                                           \
    do {                                                                                           \
        if (__builtin_expect(!(condition), 0)) {                                                   \
            check_fail(CHECK_PLACE(__LINE__) ": " #condition);                                     \
        }                                                                                          \
    } while (0)

/* Writes one line with `what` to standard error, then traps (SIGILL on x86-64, SIGTRAP on arm64).
 * Takes no lock and no memory: any thread, a signal handler and a forked child may call it. */
[[gnu::cold, noreturn]] void check_fail(const char *what);

/* For the few helpers that run several times for each key. Whether the compiler inlines a plain
 * `inline` function depends on the size of the whole program, so unrelated code changes it. */
#define ALWAYS_INLINE [[gnu::always_inline]] inline

#endif
