/* Sealed links: who is let in, who is not and hears why (X6), and what strangers cost. */
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "node/net/tls/session.h"
#include "tests/node/net/link/link_bed.h"
#include "tests/unit.h"

#define DAY_S 86400u

/* X6: whoever dials, both say no, and why. */
static void expect_refusal(struct link_bed *bed, struct tls *(*odd)(const struct link_bed *bed),
                           const char *at_judge, const char *at_odd)
{
    for (unsigned round = 0; round < 2; round++) {
        struct bed_node *judge = bed_start(bed, 0, 1, &bed_identity);
        struct bed_node *other = bed_start(bed, 1, 2, &bed_identity);
        links_set_tls(other->links, odd(bed));
        if (round == 0) {
            links_add_seed(other->links, links_address(judge->links));
        } else {
            links_add_seed(judge->links, links_address(other->links));
        }
        assert_true(drive(bed->loop, bed_was_refused, judge));
        assert_true(drive(bed->loop, bed_was_refused, other));
        assert_true(judge->why[0] != '\0' && other->why[0] != '\0');
        assert_non_null(strstr(judge->why, at_judge));
        assert_non_null(strstr(other->why, at_odd));
        assert_int_equal(judge->up[2], 0);
        bed_stop(judge);
        bed_stop(other);
    }
}

static struct tls *expired(const struct link_bed *bed)
{
    return bed_tls(&bed->authority, 2, people_now_s() - CERTIFICATE_LIFETIME_S - 1);
}

UNIT_WITH(test_link__x6_an_expired_certificate_is_refused_both_ways,
          bed_set_up_sealed, bed_tear_down)
{
    struct link_bed *bed = *state;
    expect_refusal(bed, expired, "expired", "expired");
}

static struct tls *early(const struct link_bed *bed)
{
    return bed_tls(&bed->authority, 2, people_now_s() + 7 * DAY_S);
}

UNIT_WITH(test_link__x6_a_certificate_of_next_week_is_refused_both_ways,
          bed_set_up_sealed, bed_tear_down)
{
    struct link_bed *bed = *state;
    expect_refusal(bed, early, "not yet valid", "bad certificate");
}

static struct tls *of_another_authority(const struct link_bed *)
{
    struct papers authority = people_found(bed_identity.id);
    struct tls *tls = bed_tls(&authority, 2, people_now_s());
    people_free(&authority);
    return tls;
}

UNIT_WITH(test_link__x6_another_authority_is_refused_both_ways, bed_set_up_sealed, bed_tear_down)
{
    struct link_bed *bed = *state;
    expect_refusal(bed, of_another_authority, "", ""); /* the words are OpenSSL's, and vary */
}

/* Its certificate is good, and says that it is node 3. */
static struct tls *of_another_node(const struct link_bed *bed)
{
    return bed_tls(&bed->authority, 3, people_now_s());
}

UNIT_WITH(test_link__x6_who_claims_another_id_than_proved_is_refused_both_ways,
          bed_set_up_sealed, bed_tear_down)
{
    struct link_bed *bed = *state;
    static const char why[] =
        "node 0000000000000002 presented the certificate of node 0000000000000003";
    expect_refusal(bed, of_another_node, why, why);
}

/* One that was to prove itself anew with each message would lose its links here. */
UNIT_WITH(test_link__x6_certificates_change_under_load_and_no_link_breaks,
          bed_set_up_sealed, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start_pair(bed);
    struct bed_node *b = &bed->nodes[1];
    for (unsigned i = 1; i <= 1000; i++) {
        assert_true(bed_send(a, b, false, i, 1000));
        if (i % 100 == 0) {
            struct bed_node *node = i % 200 == 0 ? a : b;
            links_set_tls(node->links, bed_tls(&bed->authority, node->id, people_now_s()));
            (void)uv_run(loop_uv(bed->loop), UV_RUN_NOWAIT);
        }
    }
    drive_for(bed->loop, 100);
    assert_int_equal(b->frames, 1000);
    assert_false(b->out_of_order);
    assert_int_equal(a->down[2] + b->down[1], 0);
    struct bed_node *c = bed_start(bed, 2, 3, &bed_identity); /* and new ones come up */
    bed_introduce(c, a);
    assert_true(bed_linked(c, a));
}

UNIT_WITH(test_link__verifying_a_peer_closes_its_link_only_if_its_ca_is_gone,
          bed_set_up_sealed, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start_pair(bed);
    struct bed_node *b = &bed->nodes[1];
    links_set_tls(a->links, bed_tls(&bed->authority, 1, people_now_s()));
    links_set_tls(b->links, bed_tls(&bed->authority, 2, people_now_s()));
    assert_true(links_verify_peer(a->links, 2) && links_verify_peer(b->links, 1));
    struct papers next = people_found(bed_identity.id);
    links_set_tls(a->links, bed_tls(&next, 1, people_now_s()));
    people_free(&next);
    assert_false(links_verify_peer(a->links, 2));
    assert_int_equal(a->down[2], 1);
    assert_true(drive(bed->loop, bed_was_refused, b));
}

UNIT_WITH(test_link__a_node_that_has_no_certificate_yet_is_linked_once_it_has,
          bed_set_up_sealed, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *b = bed_start(bed, 1, 2, &bed_identity);
    links_set_tls(a->links, nullptr);
    bed_introduce(a, b);
    bed_introduce(b, a);
    drive_for(bed->loop, 200);
    assert_int_equal(a->up[2] + b->up[1], 0);
    links_set_tls(a->links, bed_tls(&bed->authority, 1, people_now_s()));
    assert_true(bed_linked(a, b));
}

/* --- joining ---------------------------------------------------------------------------------- */

/* Knows the authority by its fingerprint, and has nothing to show. */
static struct bed_node *start_newcomer(struct link_bed *bed, const struct papers *authority,
                                       const char *question)
{
    struct bed_node *node = bed_start(bed, 1, 2, nullptr);
    uint8_t fingerprint[CERTIFICATE_FINGERPRINT_LEN];
    assert_int_equal(certificate_fingerprint(buf_slice(&authority->certificate), fingerprint),
                     STATUS_OK);
    struct tls_options options = {.fingerprint = fingerprint};
    memcpy(options.cluster_id, bed_identity.id, CLUSTER_ID_LEN);
    struct certificate_why why;
    links_set_tls(node->links, tls_create(&options, &why));
    links_ask_to_join(node->links, slice_text(question));
    return node;
}

static bool was_asked(void *ctx)
{
    return ((struct bed_node *)ctx)->asked > 0;
}

static bool was_answered(void *ctx)
{
    return ((struct bed_node *)ctx)->answered > 0;
}

UNIT_WITH(test_link__a_newcomer_asks_and_is_answered_later, bed_set_up_sealed, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *member = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *newcomer = start_newcomer(bed, &bed->authority, "let me in");
    links_add_seed(newcomer->links, links_address(member->links));
    assert_true(drive(bed->loop, was_asked, member));
    assert_string_equal(member->question, "let me in");
    drive_for(bed->loop, 100);
    links_answer(member->links, member->guest + 1, slice_text("nobody"));
    links_answer(member->links, member->guest, slice_text("come in"));
    links_answer(member->links, member->guest, slice_text("twice"));
    assert_true(drive(bed->loop, was_answered, newcomer));
    assert_string_equal(newcomer->answer, "come in");
    assert_string_equal(newcomer->met_address, links_address(member->links));
    assert_int_equal(member->up[2] + newcomer->up[1], 0);
    /* Without the answer's consequence it asks again; with it, it is a peer. */
    member->asked = 0;
    assert_true(drive(bed->loop, was_asked, member));
    links_set_tls(newcomer->links, bed_tls(&bed->authority, 2, people_now_s()));
    struct link_self self = {.node_id = 2, .identity = bed_identity};
    (void)snprintf(self.address, sizeof self.address, "%s", links_address(newcomer->links));
    links_set_self(newcomer->links, &self);
    assert_true(bed_linked(newcomer, member));
}

/* Somebody on the way passes for the cluster: the token's secret is not for him. */
UNIT_WITH(test_link__a_newcomer_tells_nothing_to_another_authority,
          bed_set_up_sealed, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct papers other = people_found(bed_identity.id);
    struct bed_node *member = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *newcomer = start_newcomer(bed, &other, "secret");
    links_add_seed(newcomer->links, links_address(member->links));
    assert_true(drive(bed->loop, bed_was_refused, newcomer));
    assert_int_equal(member->asked, 0);
    people_free(&other);
}

/* --- with TLS and without ----------------------------------------------------------------------*/

UNIT_WITH(test_link__sealed_and_clear_refuse_each_other_and_say_so,
          bed_set_up_sealed, bed_tear_down)
{
    struct link_bed *bed = *state;
    for (unsigned round = 0; round < 2; round++) {
        struct bed_node *sealed = bed_start(bed, 0, 1, &bed_identity);
        bed->sealed = false;
        struct bed_node *clear = bed_start(bed, 1, 2, &bed_identity);
        bed->sealed = true;
        struct bed_node *dialler = round == 0 ? clear : sealed;
        links_add_seed(dialler->links, links_address((round == 0 ? sealed : clear)->links));
        assert_true(drive(bed->loop, bed_was_refused, dialler));
        assert_non_null(strstr(dialler->why, round == 0 ? "the peer requires TLS, but this"
                                                        : "the peer uses plaintext (--no-tls)"));
        assert_true(dialler->refused_dialled);
        if (round == 1) {
            assert_int_equal(clear->refused, 1);
            assert_false(clear->refused_dialled);
            assert_non_null(strstr(clear->why, "the peer requires TLS, but this"));
        }
        assert_int_equal(sealed->up[2] + clear->up[1], 0);
        bed_stop(sealed);
        bed_stop(clear);
    }
}

struct pair {
    const struct bed_node *from;
    const struct bed_node *to;
};

static bool has_found(void *ctx)
{
    const struct pair *pair = ctx;
    struct transport transport = links_transport(pair->from->links);
    return !transport.one_way(transport.ctx, pair->to->id);
}

/* U5: while a cluster changes over, who can prove itself is linked to those of both kinds. */
UNIT_WITH(test_link__u5_a_node_in_clear_with_a_certificate_takes_both,
          bed_set_up_sealed, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *sealed = bed_start(bed, 0, 1, &bed_identity);
    bed->sealed = false;
    struct bed_node *both = bed_start(bed, 1, 2, &bed_identity);
    struct bed_node *clear = bed_start(bed, 2, 3, &bed_identity);
    bed->sealed = true;
    links_set_tls(both->links, bed_tls(&bed->authority, 2, people_now_s()));
    bed_introduce(sealed, both);
    bed_introduce(both, sealed); /* dials in clear, in vain */
    bed_introduce(clear, both);
    bed_introduce(both, clear);
    assert_true(bed_linked(sealed, both));
    assert_true(bed_linked(clear, both));
    assert_true(links_peer_uses_tls(both->links, 1) && links_peer_uses_tls(sealed->links, 2));
    assert_false(links_peer_uses_tls(both->links, 3) || links_peer_uses_tls(clear->links, 2));
    assert_false(links_peer_uses_tls(both->links, 4));
    struct pair found = {both, sealed}; /* M7 */
    assert_true(drive(bed->loop, has_found, &found));

    bed_stop(sealed); /* sealed it must be who it says, there too */
    both->refused = 0;
    struct bed_node *liar = bed_start(bed, 0, 4, &bed_identity);
    links_set_tls(liar->links, bed_tls(&bed->authority, 1, people_now_s()));
    links_add_seed(liar->links, links_address(both->links));
    assert_true(drive(bed->loop, bed_was_refused, both));
    assert_non_null(strstr(both->why, "presented the certificate of node 0000000000000001"));
    assert_int_equal(both->up[4], 0);
}

/* --- strangers -------------------------------------------------------------------------------- */

UNIT_WITH(test_link__a_stranger_hears_nothing_before_its_certificate,
          bed_set_up_sealed, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    static const char *const garbage[] = {"\x16\x03\x01\x40\x00\x01\x00\x3f\xff", "\x15\x03\x03",
                                          "\x16zzzzzzzzzzzzzzzz"};
    for (unsigned i = 0; i < 300; i++) {
        struct buf out;
        buf_init(&out, 65536);
        const char *bytes = garbage[i % 3];
        size_t len = i % 3 == 0 ? 9 : strlen(bytes);
        if (i % 3 == 1) { /* half a record: it may wait, among 64 at most */
            int fd = bed_connect(a);
            assert_int_equal(write(fd, bytes, len), (ssize_t)len);
            (void)close(fd);
            continue;
        }
        assert_true(bed_say_until_closed(bed, bed_connect(a), slice_from(bytes, len), &out));
        assert_true(out.len < 64); /* an alert */
        buf_deinit(&out);
    }
    assert_int_equal(a->refused, 0); /* nothing for people to read */
    struct bed_node *b = bed_start(bed, 1, 2, &bed_identity);
    bed_introduce(b, a);
    assert_true(bed_linked(a, b));
}

UNIT_WITH(test_link__a_stranger_in_the_middle_of_a_greeting_is_closed_after_5_s,
          bed_set_up_sealed, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    struct buf out;
    buf_init(&out, 4096);
    uint64_t start_ns = loop_clock_ns();
    static const char half[] = "\x16\x03\x01\x00\x40\x01\x00\x00";
    assert_true(
        bed_say_until_closed(bed, bed_connect(a), slice_from(half, sizeof half - 1), &out));
    assert_true(loop_clock_ns() - start_ns >= ms_to_ns(4900));
    assert_int_equal(out.len, 0);
    buf_deinit(&out);
}
