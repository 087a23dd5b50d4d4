/* A look at the public keys that somebody sends, before OpenSSL reads them. Pure.
 *
 * OpenSSL computes while it parses, before any signature is checked: it builds whatever curve a key
 * spells out, and takes a square root for each compressed point. In a field that was chosen for it,
 * one key takes a tenth of a second, and a stranger's handshake has room for seconds of that on the
 * thread that sends heartbeats. So curves must be named and points uncompressed, which is all that
 * RFC 5480 (sections 2.1.1 and 2.2) obliges anybody to understand.
 *
 * Only the way to the key is read. What can't be followed does not pass; what passes may still be
 * malformed. */
#ifndef NODE_NET_TLS_KEY_SCREEN_H_
#define NODE_NET_TLS_KEY_SCREEN_H_

#include <stdbool.h>

#include "fsm/base/slice.h"

/* Certificates in one handshake: more than a text of CERTIFICATE_TEXT_LEN_MAX bytes holds. */
#define KEY_SCREEN_CHAIN_MAX 32u

#define KEY_SCREEN_RULE "at most 32, in DER, with named curves and uncompressed points"

/* True when the body of a Certificate message (RFC 8446, section 4.4.2) is cheap to read. */
bool key_screen_chain(struct slice body);

/* Likewise a request for a certificate (RFC 2986, section 4), in DER. */
bool key_screen_request(struct slice der);

#endif
