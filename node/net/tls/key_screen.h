/* Screens the public keys that a peer sends, before OpenSSL parses them. Does no I/O.
 *
 * OpenSSL computes while it parses, before any signature is checked: it builds any curve that a key
 * spells out, and takes a square root for each compressed point. With a crafted field one key takes
 * a tenth of a second, and an unauthenticated handshake has room for seconds of that on the thread
 * that sends heartbeats. So curves must be named and points uncompressed, which is all that RFC
 * 5480 (sections 2.1.1 and 2.2) requires an implementation to support.
 *
 * Only the DER elements that lead to the key are read. Input that cannot be followed that far is
 * rejected; input that passes may still be malformed. */
#ifndef NODE_NET_TLS_KEY_SCREEN_H_
#define NODE_NET_TLS_KEY_SCREEN_H_

#include "fsm/base/slice.h"

/* The most certificates accepted in one handshake: more than fit in a PEM string of
 * CERTIFICATE_TEXT_LEN_MAX bytes. */
#define KEY_SCREEN_CHAIN_MAX 32u

#define KEY_SCREEN_RULE "at most 32, in DER, with named curves and uncompressed points"

/* Returns true if the body of a TLS Certificate message (RFC 8446, section 4.4.2) has at most
 * KEY_SCREEN_CHAIN_MAX certificates, in DER, with only named curves and uncompressed points, so
 * that OpenSSL can parse its keys cheaply. */
bool key_screen_chain(struct slice body);

/* Returns true if OpenSSL can cheaply parse the key in this DER certificate signing request (RFC
 * 2986, section 4). */
bool key_screen_request(struct slice der);

#endif
