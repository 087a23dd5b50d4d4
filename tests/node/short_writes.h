/* Cuts the writes to sockets at any byte, as a full socket does at a few. It replaces write() and
 * writev(), which libuv uses, so a test's own peer must use send() while a limit is set. */
#ifndef TESTS_NODE_SHORT_WRITES_H_
#define TESTS_NODE_SHORT_WRITES_H_

#include <stddef.h>

/* Lets sockets accept `len` bytes, or any number if it is SIZE_MAX. Right after the first write
 * that does not fit, they accept `later_len` more, as if the peer had just read. */
void short_writes_allow(size_t len, size_t later_len);

/* Makes every write to a socket fail with EPIPE, until the next short_writes_allow(). */
void short_writes_break(void);

#endif
