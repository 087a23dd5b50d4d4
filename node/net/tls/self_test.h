/* Checks that OpenSSL, as this machine configures it, can do what a node needs.
 *
 * An openssl.cnf may load no provider for our algorithms, or forbid our keys or TLS 1.3. It is read
 * once per process, so one test at startup finds all of that. A later failure of the same calls
 * means that memory ran out, and fails a CHECK. The node does not override the machine's policy. */
#ifndef NODE_NET_TLS_SELF_TEST_H_
#define NODE_NET_TLS_SELF_TEST_H_

#define SELF_TEST_WHY_LEN 480u

/* Tests OpenSSL by creating a key and certificates, as every node does, and if `sessions` is true
 * by running a TLS handshake in memory. Takes a few milliseconds and writes no file. On failure
 * returns false, and `out_why` names the reason, the configuration file and the remedy. */
[[nodiscard]] bool self_test_openssl(bool sessions, char out_why[SELF_TEST_WHY_LEN]);

#endif
