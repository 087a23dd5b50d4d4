/* Whether OpenSSL, as this machine configures it, can do what a node needs.
 *
 * An openssl.cnf may load no provider for our algorithms, or forbid our keys or TLS 1.3. It is read
 * once per process, so one rehearsal at the start finds all of that: afterwards a failure of the
 * same calls is a lack of memory, and a CHECK. The node does not override the machine's policy. */
#ifndef NODE_NET_TLS_SELF_TEST_H_
#define NODE_NET_TLS_SELF_TEST_H_

#include <stdbool.h>

#include "fsm/base/check.h"

#define SELF_TEST_WHY_LEN 480u

/* Makes a key and certificates, which every node does; with `sessions` also a TLS handshake between
 * two ends in memory. Takes a few milliseconds and writes no file. False with a sentence that names
 * the reason, the configuration file and the remedy. */
NODISCARD bool self_test_openssl(bool sessions, char out_why[SELF_TEST_WHY_LEN]);

#endif
