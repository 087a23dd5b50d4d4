/* What the files that know OpenSSL share: its objects out of our texts. Nobody else includes it. */
#ifndef NODE_NET_TLS_CERTIFICATE_INTERNAL_H_
#define NODE_NET_TLS_CERTIFICATE_INTERNAL_H_

#include <openssl/evp.h>
#include <openssl/x509.h>

#include "node/net/tls/certificate.h"

/* The next key or certificate of a text, which moves behind it; NULL: there is none. To be freed.
 */
EVP_PKEY *certificate_take_key(struct slice *text);
X509 *certificate_take(struct slice *text);

void certificate_say(struct certificate_why *out_why, const char *text);

/* As certificate_read. */
bool certificate_describe(X509 *certificate, struct certificate_about *out_about);

void certificate_hash(X509 *certificate, uint8_t out_hash[CERTIFICATE_FINGERPRINT_LEN]);

/* anchor.c: a copy of the certificate that the anchor has signed, to be freed; NULL: it can't. */
X509 *anchor_sign(const uint8_t *secret, X509 *certificate);
bool anchor_has_signed(const uint8_t *public_key, X509 *certificate);

#endif
