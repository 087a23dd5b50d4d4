/* Stands in for GnuTLS, which libmicrohttpd's archive refers to. The node never turns that
 * library's TLS on, since it has OpenSSL's. GnuTLS itself cannot be linked statically, because
 * Debian has no archive of p11-kit. */
#include <stdlib.h>

int no_gnutls_succeed(void);
void no_gnutls_abort(void);

int no_gnutls_succeed(void)
{
    return 0;
}

void no_gnutls_abort(void)
{
    abort();
}

#define SUCCEEDS(name) [[gnu::alias("no_gnutls_succeed")]] int gnutls_##name(void)
#define ABORTS(name)   [[gnu::alias("no_gnutls_abort")]] void gnutls_##name(void)

void *(*const gnutls_malloc)(size_t) = malloc;

/* libmicrohttpd calls these two even without TLS. */
SUCCEEDS(global_deinit);
SUCCEEDS(global_init);

ABORTS(alpn_set_protocols);
ABORTS(bye);
ABORTS(certificate_allocate_credentials);
ABORTS(certificate_free_credentials);
ABORTS(certificate_server_set_request);
ABORTS(certificate_set_dh_params);
ABORTS(certificate_set_retrieve_function2);
ABORTS(certificate_set_retrieve_function3);
ABORTS(certificate_set_x509_key_mem);
ABORTS(certificate_set_x509_key_mem2);
ABORTS(certificate_set_x509_trust_mem);
ABORTS(cipher_get);
ABORTS(credentials_set);
ABORTS(deinit);
ABORTS(dh_params_deinit);
ABORTS(dh_params_import_pkcs3);
ABORTS(dh_params_init);
ABORTS(handshake);
ABORTS(init);
ABORTS(priority_deinit);
ABORTS(priority_init);
ABORTS(priority_init2);
ABORTS(priority_set);
ABORTS(protocol_get_version);
ABORTS(psk_allocate_server_credentials);
ABORTS(psk_free_server_credentials);
ABORTS(psk_set_server_credentials_function);
ABORTS(record_check_pending);
ABORTS(record_get_direction);
ABORTS(record_recv);
ABORTS(record_send);
ABORTS(session_get_ptr);
ABORTS(session_set_ptr);
ABORTS(strerror);
ABORTS(transport_set_int2);
