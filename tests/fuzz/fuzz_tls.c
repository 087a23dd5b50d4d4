/* Fuzz target: what a stranger sends to a listener (node/net/tls/session).
 *
 * The input comes in pieces, each behind a byte with its length. Nothing of it may be heard before
 * it is known who speaks, and what it costs has a bound. */
#include "node/net/tls/session.h"
#include "tests/node/net/tls/tls_people.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

static struct tls *listener(void)
{
    static struct tls *tls;
    if (tls == nullptr) {
        struct papers authority = people_found(people_cluster);
        struct papers node = people_admit(&authority, people_cluster, 5, people_now_s());
        struct tls_options options = {
            .key = buf_slice(&node.key),
            .certificate = buf_slice(&node.certificate),
            .ca_certs = buf_slice(&authority.certificate),
        };
        memcpy(options.cluster_id, people_cluster, CLUSTER_ID_LEN);
        struct certificate_why why;
        tls = tls_create(&options, &why);
        CHECK(tls != nullptr);
        people_free(&node);
        people_free(&authority);
    }
    return tls;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct tls_session *session = tls_session_create(listener(), false);
    struct buf plain;
    struct buf out;
    buf_init(&plain, 1u << 20);
    buf_init(&out, 1u << 20);
    enum status status = STATUS_OK;
    size_t at = 0;
    while (at < len && status == STATUS_OK) {
        size_t piece_len = data[at++] * 8u;
        piece_len = piece_len < len - at ? piece_len : len - at;
        status = tls_session_receive(session, slice_from(data + at, piece_len), &plain, &out);
        at += piece_len;
        CHECK(plain.len == 0 && tls_session_peer_id(session) == 0);
    }
    CHECK(status == STATUS_OK || tls_session_why(session)[0] != '\0');
    CHECK(out.len <= TLS_UNAUTHENTICATED_LEN_MAX);
    uint8_t claimed_id[CLUSTER_ID_LEN];
    (void)tls_session_claimed(session, claimed_id);
    tls_session_destroy(session);
    buf_deinit(&plain);
    buf_deinit(&out);
    return 0;
}
