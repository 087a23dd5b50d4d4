/* A session is an SSL between two memory BIOs. OpenSSL queues errors per thread, and the
 * application may use it too, so every call here leaves that queue empty. */
#include "client/net/client_tls.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>

#include "client/net/fork_lock.h"
#include "fsm/base/alloc.h"

#define PIECE_LEN 4096u /* the bytes decrypted at a time */

struct client_tls {
    SSL_CTX *context;
};

struct client_tls_session {
    SSL *ssl;
};

static void leave_openssl(void);
static bool add_trusted(SSL_CTX *context, struct slice trusted);
static bool expect_name(SSL *ssl, const char *name);
static int read_plain(SSL *ssl, struct buf *out_plain);
static struct client_tls_failure describe_failure(const SSL *ssl, int error);
static void take_ciphertext(SSL *ssl, struct buf *out);

struct client_tls *client_tls_create(struct slice trusted)
{
    fork_lock_take(FORK_LOCK_OPENSSL);
    /* A keeper renews until the process ends, so OpenSSL must not clean itself up at exit. */
    (void)OPENSSL_init_ssl(OPENSSL_INIT_NO_ATEXIT, NULL);
    SSL_CTX *context = SSL_CTX_new(TLS_client_method());
    bool fine = context != NULL && add_trusted(context, trusted);
    if (fine) {
        SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
        (void)X509_VERIFY_PARAM_set_flags(SSL_CTX_get0_param(context), X509_V_FLAG_PARTIAL_CHAIN);
        (void)SSL_CTX_set_options(context, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_TICKET);
        (void)SSL_CTX_set_mode(context, SSL_MODE_RELEASE_BUFFERS);
        if (SSL_CTX_get_min_proto_version(context) < TLS1_2_VERSION) {
            CHECK(SSL_CTX_set_min_proto_version(context, TLS1_2_VERSION) == 1);
        }
    } else {
        SSL_CTX_free(context);
    }
    leave_openssl();
    if (!fine) {
        return NULL;
    }
    struct client_tls *tls = xmalloc(sizeof *tls);
    tls->context = context;
    return tls;
}

void client_tls_destroy(struct client_tls *tls)
{
    if (tls != NULL) {
        fork_lock_take(FORK_LOCK_OPENSSL);
        SSL_CTX_free(tls->context);
        leave_openssl();
        free(tls);
    }
}

struct client_tls_session *client_tls_connect(struct client_tls *tls, const char *name)
{
    struct client_tls_session *session = xmalloc(sizeof *session);
    fork_lock_take(FORK_LOCK_OPENSSL);
    BIO *in = BIO_new(BIO_s_mem());
    BIO *out = BIO_new(BIO_s_mem());
    session->ssl = SSL_new(tls->context);
    CHECK(in != NULL && out != NULL && session->ssl != NULL);
    SSL_set_bio(session->ssl, in, out);
    SSL_set_connect_state(session->ssl);
    bool named = expect_name(session->ssl, name);
    leave_openssl();
    if (!named) {
        client_tls_session_destroy(session);
        return NULL;
    }
    return session;
}

void client_tls_session_destroy(struct client_tls_session *session)
{
    if (session != NULL) {
        fork_lock_take(FORK_LOCK_OPENSSL);
        SSL_free(session->ssl);
        leave_openssl();
        free(session);
    }
}

bool client_tls_ready(const struct client_tls_session *session)
{
    return SSL_is_init_finished(session->ssl) == 1;
}

bool client_tls_receive(struct client_tls_session *session, struct slice bytes,
                        struct buf *out_plain, struct buf *out,
                        struct client_tls_failure *out_failure)
{
    bool shakes_hands = !client_tls_ready(session);
    if (shakes_hands) {
        fork_lock_take(FORK_LOCK_OPENSSL);
    }
    ERR_clear_error();
    CHECK(bytes.len == 0 ||
          BIO_write(SSL_get_rbio(session->ssl), bytes.base, (int)bytes.len) == (int)bytes.len);
    int error = read_plain(session->ssl, out_plain);
    take_ciphertext(session->ssl, out);
    if (error != SSL_ERROR_WANT_READ) {
        *out_failure = describe_failure(session->ssl, error);
        ERR_clear_error();
    }
    if (shakes_hands) {
        leave_openssl();
    }
    return error == SSL_ERROR_WANT_READ;
}

bool client_tls_send(struct client_tls_session *session, struct slice plain, struct buf *out)
{
    bool fine = SSL_write(session->ssl, plain.base, (int)plain.len) > 0;
    take_ciphertext(session->ssl, out);
    if (!fine) {
        ERR_clear_error();
    }
    return fine && !buf_overflown(out);
}

/* Empties this thread's queue of errors, and releases FORK_LOCK_OPENSSL. */
static void leave_openssl(void)
{
    ERR_clear_error();
    fork_lock_release(FORK_LOCK_OPENSSL);
}

static bool add_trusted(SSL_CTX *context, struct slice trusted)
{
    if (trusted.base == NULL) {
        return SSL_CTX_set_default_verify_paths(context) == 1;
    }
    BIO *bio = BIO_new_mem_buf(trusted.base, (int)trusted.len);
    CHECK(bio != NULL);
    bool found = false;
    char no_passphrase[] = ""; /* or OpenSSL would ask the terminal for one */
    for (X509 *certificate;
         (certificate = PEM_read_bio_X509(bio, NULL, NULL, no_passphrase)) != NULL;) {
        found = X509_STORE_add_cert(SSL_CTX_get_cert_store(context), certificate) == 1 || found;
        X509_free(certificate);
    }
    BIO_free(bio);
    return found;
}

static bool expect_name(SSL *ssl, const char *name)
{
    if (X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(ssl), name) == 1) {
        return true; /* RFC 6066 allows no address as the server name */
    }
    char host[256];
    int len = snprintf(host, sizeof host, "%s", name);
    if (len > 0 && (size_t)len < sizeof host && host[len - 1] == '.') {
        host[len - 1] = '\0';
    }
    /* OpenSSL checks nothing for an empty name, and accepts any subdomain after a leading dot. */
    SSL_set_hostflags(ssl, X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS);
    return host[0] != '\0' && host[0] != '.' && SSL_set1_host(ssl, host) == 1 &&
           SSL_set_tlsext_host_name(ssl, host) == 1;
}

/* Appends all available plaintext to `out_plain`. Returns the SSL_ERROR_* code that ended the
 * reading. */
static int read_plain(SSL *ssl, struct buf *out_plain)
{
    for (;;) {
        uint8_t *room = buf_reserve(out_plain, PIECE_LEN);
        if (room == NULL) {
            return SSL_ERROR_SSL;
        }
        int len = SSL_read(ssl, room, PIECE_LEN);
        if (len <= 0) {
            return SSL_get_error(ssl, len);
        }
        buf_commit(out_plain, (size_t)len);
    }
}

static struct client_tls_failure describe_failure(const SSL *ssl, int error)
{
    long verdict = SSL_get_verify_result(ssl);
    unsigned long code = ERR_peek_last_error();
    const char *why = ERR_reason_error_string(code);
    if (verdict == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY ||
        verdict == X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN ||
        verdict == X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT) {
        why = "its certificate is not trusted: it is of another cluster, needs another ca_file, "
              "or the token file lacks the root";
    } else if (verdict == X509_V_ERR_HOSTNAME_MISMATCH ||
               verdict == X509_V_ERR_IP_ADDRESS_MISMATCH) {
        why = "its certificate is not trusted: a mismatch with the host in the URL";
    } else if (verdict != X509_V_OK) {
        why = X509_verify_cert_error_string(verdict);
    } else if (ERR_GET_REASON(code) == SSL_R_TLSV1_UNRECOGNIZED_NAME) {
        why = "it has no certificate: it is a sidecar, or in no cluster yet";
    } else if (ERR_GET_REASON(code) == SSL_R_WRONG_VERSION_NUMBER) {
        why = "it does not speak TLS: is this the port of --api?";
    } else if (error == SSL_ERROR_ZERO_RETURN) {
        why = "it closed the connection";
    }
    return (struct client_tls_failure){.why = why != NULL ? why : "malformed TLS",
                                       .untrusted = verdict != X509_V_OK};
}

static void take_ciphertext(SSL *ssl, struct buf *out)
{
    char *bytes = NULL;
    long len = BIO_get_mem_data(SSL_get_wbio(ssl), &bytes);
    if (len > 0) {
        buf_append(out, bytes, (size_t)len);
        (void)BIO_reset(SSL_get_wbio(ssl));
    }
}
