/* Authorities and nodes for the tests of node/net/tls. */
#ifndef TESTS_NODE_NET_TLS_TLS_PEOPLE_H_
#define TESTS_NODE_NET_TLS_TLS_PEOPLE_H_

#include "node/net/tls/certificate.h"

/* A key and its certificate. */
struct papers {
    struct buf key;
    struct buf certificate;
};

extern const uint8_t people_cluster[CLUSTER_ID_LEN];
extern const uint8_t people_other_cluster[CLUSTER_ID_LEN];

/* The wall clock, by which OpenSSL judges. */
uint64_t people_now_s(void);

struct papers people_found(const uint8_t cluster_id[CLUSTER_ID_LEN]);

/* With a key of that kind, as OpenSSL calls it. */
struct papers people_found_by(const char *kind);

/* With a key of P-256 that is written otherwise than ours: a parameter of OpenSSL, its value. */
struct papers people_found_written(const char *parameter, const char *value);

/* Two authorities as people bring them along: the first has signed the second. */
void people_found_two(struct papers *out_above, struct papers *out_below);

/* One of them whose extension of that kind (an NID of OpenSSL) says this, or is not there: NULL. */
struct papers people_found_odd(int kind, const char *value);

/* A node whose certificate was made at that time. */
struct papers people_admit(const struct papers *authority, const uint8_t cluster_id[CLUSTER_ID_LEN],
                           uint64_t node_id, uint64_t made_s);

/* The body of a Certificate message that has these bytes so many times. To be freed. */
struct buf people_chain(struct slice der, unsigned count);

void people_free(struct papers *papers);

#endif
