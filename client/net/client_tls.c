/* A session is an SSL between two memory BIOs. OpenSSL queues errors per thread, and the
 * application may use it too, so every call here leaves that queue empty.
 *
 * OpenSSL may clean itself up at exit, while our threads still run. OpenSSL 3 does so in an atexit
 * handler, if the program has started it. OpenSSL 4 does so in its destructor, if the program has
 * called OPENSSL_cleanup(). The cleanup waits for our threads that are inside OpenSSL. After it no
 * handshake makes another step, but an established session goes on, since it needs none of
 * OpenSSL's global state. */
#include "client/net/client_tls.h"

#include <dlfcn.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

#include "client/net/fork_lock.h"
#include "fsm/base/alloc.h"
#include "fsm/base/phrases.h"

#define PIECE_LEN 4096u /* the bytes decrypted at a time */
/* How long OpenSSL's cleanup waits for our threads. One of them may never leave OpenSSL: a signal
 * handler may have called exit() on top of it. */
#define CLEANUP_WAIT_MS 2000u

struct client_tls {
    SSL_CTX *context;
};

struct client_tls_session {
    SSL *ssl;
};

/* OpenSSL takes a global lock when a thread first uses it, and when that thread ends. This key
 * marks such threads, so that both happen under FORK_LOCK_OPENSSL. */
static pthread_key_t thread_key;
static bool is_prepared; /* guarded by FORK_LOCK_OPENSSL */

static atomic_uint user_count;    /* of the threads that are between begin_use() and end_use() */
static atomic_bool is_cleaned_up; /* OpenSSL's cleanup has begun */

static bool enter_openssl(void);
static void prepare(void);
static bool begin_use(void);
static void end_use(void);
#if OPENSSL_VERSION_MAJOR < 4
static void on_cleanup(void);
#else
/* OpenSSL 4 calls no handler. This destructor runs before those of the shared libraries that we
 * use. Its priority puts it after the program's own, which may still want to connect. */
[[gnu::destructor(101)]] static void on_cleanup(void);
#endif
static void on_fork(void);
static void on_thread_end(void *unused);
static void leave_openssl(void);
static void abandon(void *object);
static bool add_trusted(SSL_CTX *context, struct slice trusted);
static bool expect_name(SSL *ssl, const char *name);
static int read_plain(SSL *ssl, struct buf *out_plain);
static struct client_tls_failure describe_failure(const SSL *ssl, int error);
static void take_ciphertext(SSL *ssl, struct buf *out);

bool client_tls_is_available(void)
{
    bool available = enter_openssl();
    leave_openssl();
    return available;
}

struct client_tls *client_tls_create(struct slice trusted)
{
    SSL_CTX *context = enter_openssl() ? SSL_CTX_new(TLS_client_method()) : nullptr;
    bool fine = context != nullptr && add_trusted(context, trusted);
    if (fine) {
        SSL_CTX_set_verify(context, SSL_VERIFY_PEER, nullptr);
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
        return nullptr;
    }
    struct client_tls *tls = xmalloc(sizeof *tls);
    tls->context = context;
    return tls;
}

void client_tls_destroy(struct client_tls *tls)
{
    if (tls != nullptr) {
        if (enter_openssl()) {
            SSL_CTX_free(tls->context);
        } else {
            abandon(tls->context);
        }
        leave_openssl();
        free(tls);
    }
}

struct client_tls_session *client_tls_connect(struct client_tls *tls, const char *name)
{
    struct client_tls_session *session = xmalloc(sizeof *session);
    session->ssl = enter_openssl() ? SSL_new(tls->context) : nullptr;
    if (session->ssl != nullptr) {
        BIO *in = BIO_new(BIO_s_mem());
        BIO *out = BIO_new(BIO_s_mem());
        CHECK(in != nullptr && out != nullptr);
        SSL_set_bio(session->ssl, in, out);
        SSL_set_connect_state(session->ssl);
    }
    bool named = session->ssl != nullptr && expect_name(session->ssl, name);
    leave_openssl();
    if (!named) {
        client_tls_session_destroy(session);
        return nullptr;
    }
    return session;
}

void client_tls_session_destroy(struct client_tls_session *session)
{
    if (session != nullptr) {
        if (enter_openssl()) {
            SSL_free(session->ssl);
        } else {
            abandon(session->ssl);
        }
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
    bool locks = !client_tls_ready(session) || pthread_getspecific(thread_key) == nullptr;
    bool available = locks ? enter_openssl() : begin_use();
    int error = SSL_ERROR_SSL;
    if (available || client_tls_ready(session)) {
        ERR_clear_error();
        CHECK(bytes.len == 0 ||
              BIO_write(SSL_get_rbio(session->ssl), bytes.base, (int)bytes.len) == (int)bytes.len);
        error = read_plain(session->ssl, out_plain);
        take_ciphertext(session->ssl, out);
    }
    if (error != SSL_ERROR_WANT_READ) {
        *out_failure = available ? describe_failure(session->ssl, error)
                                 : (struct client_tls_failure){.why = "OpenSSL has ended"};
        ERR_clear_error();
    }
    if (locks) {
        leave_openssl();
    } else {
        end_use();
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

/* Takes FORK_LOCK_OPENSSL, and returns false if OpenSSL has cleaned itself up. A keeper renews
 * until the process ends, so OpenSSL is asked not to do that, but only its first user decides. */
static bool enter_openssl(void)
{
    fork_lock_take(FORK_LOCK_OPENSSL);
    if (!is_prepared) {
        is_prepared = true;
        prepare();
    }
    (void)pthread_setspecific(thread_key, &thread_key);
    return begin_use() && OPENSSL_init_ssl(OPENSSL_INIT_NO_ATEXIT, nullptr) == 1;
}

/* Registers the handlers. OpenSSL and ending threads will call them, so from now on dlclose() must
 * not unload the library that has this code. */
static void prepare(void)
{
    Dl_info library;
    if (dladdr(&thread_key, &library) != 0 &&
        dlopen(library.dli_fname, RTLD_LAZY | RTLD_NOLOAD | RTLD_NODELETE) == nullptr) {
        (void)dlerror(); /* the code is in the program itself */
    }
    /* The destructor of the older key runs first, so this one is created before OpenSSL's. */
    CHECK(pthread_key_create(&thread_key, on_thread_end) == 0);
    CHECK(pthread_atfork(nullptr, nullptr, on_fork) == 0);
#if OPENSSL_VERSION_MAJOR < 4
    /* The newest handler runs first, so this one is registered after those of OpenSSL's start.
     * OpenSSL's manual promises neither that order, nor that the handlers run before it frees
     * anything. cluster/remote_exit_inside_openssl fails if the cleanup does not wait for this one,
     * and cluster/remote_exit_during_handshake may crash if it comes too late. */
    if (OPENSSL_init_ssl(OPENSSL_INIT_NO_ATEXIT, nullptr) == 1) {
        CHECK(OPENSSL_atexit(on_cleanup) == 1);
    }
#endif
}

/* Holds up OpenSSL's cleanup until end_use(). Returns false if that has begun already. */
static bool begin_use(void)
{
    atomic_fetch_add(&user_count, 1);
    return !atomic_load(&is_cleaned_up);
}

static void end_use(void)
{
    atomic_fetch_sub(&user_count, 1);
}

/* Runs before OpenSSL frees anything. */
static void on_cleanup(void)
{
    atomic_store(&is_cleaned_up, true);
    for (unsigned ms = 0; ms < CLEANUP_WAIT_MS && atomic_load(&user_count) > 0; ms++) {
        (void)poll(nullptr, 0, 1);
    }
}

/* A child has none of the threads that were inside OpenSSL. */
static void on_fork(void)
{
    atomic_store(&user_count, 0);
}

static void on_thread_end(void *)
{
    fork_lock_take(FORK_LOCK_OPENSSL);
    if (begin_use()) {
        OPENSSL_thread_stop();
    }
    end_use();
    fork_lock_release(FORK_LOCK_OPENSSL);
}

/* Empties this thread's queue of errors, and releases FORK_LOCK_OPENSSL. */
static void leave_openssl(void)
{
    ERR_clear_error();
    end_use();
    fork_lock_release(FORK_LOCK_OPENSSL);
}

/* Nothing can be freed after OpenSSL's cleanup. This keeps the object reachable, or a program's
 * leak checker would report it. The caller holds FORK_LOCK_OPENSSL. */
static void abandon(void *object)
{
    static void *volatile list;
    void **entry = xmalloc(2 * sizeof *entry);
    entry[0] = object;
    entry[1] = list;
    list = entry;
}

static bool add_trusted(SSL_CTX *context, struct slice trusted)
{
    if (trusted.base == nullptr) {
        return SSL_CTX_set_default_verify_paths(context) == 1;
    }
    BIO *bio = BIO_new_mem_buf(trusted.base, (int)trusted.len);
    CHECK(bio != nullptr);
    bool found = false;
    char no_passphrase[] = ""; /* or OpenSSL would ask the terminal for one */
    for (X509 *certificate;
         (certificate = PEM_read_bio_X509(bio, nullptr, nullptr, no_passphrase)) != nullptr;) {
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
    return host[0] != '\0' && host[0] != '.' &&
           X509_VERIFY_PARAM_set1_host(SSL_get0_param(ssl), host, 0) == 1 &&
           SSL_set_tlsext_host_name(ssl, host) == 1;
}

/* Appends all available plaintext to `out_plain`. Returns the SSL_ERROR_* code that ended the
 * reading. */
static int read_plain(SSL *ssl, struct buf *out_plain)
{
    for (;;) {
        uint8_t *room = buf_reserve(out_plain, PIECE_LEN);
        if (room == nullptr) {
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
        why = "its certificate is not trusted: " PHRASE_OTHER_CLUSTER ", needs another ca_file, "
              "or the token file lacks the root or has an old one";
    } else if (verdict == X509_V_ERR_HOSTNAME_MISMATCH ||
               verdict == X509_V_ERR_IP_ADDRESS_MISMATCH) {
        why = "its certificate is not trusted: a mismatch with the host in the URL";
    } else if (verdict != X509_V_OK) {
        why = X509_verify_cert_error_string(verdict);
    } else if (ERR_GET_REASON(code) == SSL_R_TLSV1_UNRECOGNIZED_NAME) {
        why = "it has no certificate: it is a sidecar, or " PHRASE_NO_CLUSTER_YET;
    } else if (ERR_GET_REASON(code) == SSL_R_WRONG_VERSION_NUMBER) {
        why = "it does not speak TLS: is this the port of --api?";
    } else if (error == SSL_ERROR_ZERO_RETURN) {
        why = "it closed the connection";
    }
    return (struct client_tls_failure){.why = why != nullptr ? why : "malformed TLS",
                                       .untrusted = verdict != X509_V_OK};
}

static void take_ciphertext(SSL *ssl, struct buf *out)
{
    char *bytes = nullptr;
    long len = BIO_get_mem_data(SSL_get_wbio(ssl), &bytes);
    if (len > 0) {
        buf_append(out, bytes, (size_t)len);
        (void)BIO_reset(SSL_get_wbio(ssl));
    }
}
