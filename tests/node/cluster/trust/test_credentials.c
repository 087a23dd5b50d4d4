/* What a node holds for its cluster: the text of it, handing it on, and changing the gossip key. */
#include "node/cluster/trust/credentials.h"

#include <openssl/objects.h>
#include <stdio.h>
#include <string.h>

#include "fsm/base/hash.h"
#include "node/net/tls/session.h"
#include "tests/node/net/tls/tls_people.h"
#include "tests/unit.h"

static struct certificate_subject node_of(uint64_t node_id)
{
    struct certificate_subject subject = {.node_id = node_id};
    memcpy(subject.cluster_id, people_cluster, CLUSTER_ID_LEN);
    return subject;
}

static void found(struct credentials *credentials)
{
    struct certificate_subject self = node_of(5);
    credentials_init(credentials);
    credentials_bootstrap(credentials, &self, people_now_s());
}

/* By an authority that people bring along. */
static enum status found_by(const struct papers *authority, struct certificate_why *out_why)
{
    struct credentials credentials;
    struct certificate_subject self = node_of(5);
    struct certificate_signer signer = {buf_slice(&authority->key),
                                        buf_slice(&authority->certificate), people_now_s()};
    credentials_init(&credentials);
    enum status status = credentials_bootstrap_with(&credentials, &self, &signer, out_why);
    assert_int_equal(credentials.certificate.len > 0, status == STATUS_OK);
    assert_int_equal(credentials.trust_version, status == STATUS_OK);
    credentials_deinit(&credentials);
    return status;
}

/* What the other end of a link makes of those parts. */
static void hand_on(const struct credentials *from, unsigned parts, struct credentials *out)
{
    struct buf text;
    buf_init(&text, CREDENTIALS_TEXT_LEN_MAX);
    credentials_write(from, parts, &text);
    credentials_init(out);
    assert_int_equal(credentials_read(buf_slice(&text), out), STATUS_OK);
    buf_deinit(&text);
}

static void expect_same_text(const struct credentials *a, const struct credentials *b)
{
    struct buf texts[2];
    const struct credentials *both[] = {a, b};
    for (unsigned i = 0; i < 2; i++) {
        buf_init(&texts[i], CREDENTIALS_TEXT_LEN_MAX);
        credentials_write(both[i], CREDENTIALS_PART_ALL, &texts[i]);
    }
    assert_true(slice_equal(buf_slice(&texts[0]), buf_slice(&texts[1])));
    buf_deinit(&texts[0]);
    buf_deinit(&texts[1]);
}

/* The first is one that `openssl` of some years ago makes. The others may sign, but nodes would
 * refuse each other, or this one its own next start. */
UNIT(test_credentials__an_authority_is_tried_before_it_counts)
{
    static const struct {
        int kind;
        const char *value;
        enum status status;
        const char *why;
    } cases[] = {
        {NID_subject_key_identifier, nullptr, STATUS_OK, ""},
        {NID_ext_key_usage, "serverAuth,clientAuth", STATUS_OK, ""},
        {NID_ext_key_usage, "serverAuth", STATUS_INVALID, "serverAuth and clientAuth"},
        {NID_ext_key_usage, "codeSigning", STATUS_INVALID, "purpose"},
        {NID_name_constraints, "critical,permitted;URI:.example.org", STATUS_INVALID,
         "name constraints"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct papers authority = people_found_odd(cases[i].kind, cases[i].value);
        struct certificate_why why = {""};
        assert_int_equal(found_by(&authority, &why), cases[i].status);
        assert_non_null(strstr(why.text, cases[i].why));
        people_free(&authority);
    }
}

/* Every member would refuse it in a handshake: see node/net/tls/key_screen.h. */
UNIT(test_credentials__no_cluster_is_founded_on_a_costly_key)
{
    struct papers costly[] = {people_found_written("encoding", "explicit"),
                              people_found_written("point-format", "compressed")};
    for (size_t i = 0; i < sizeof costly / sizeof costly[0]; i++) {
        struct certificate_why why = {""};
        assert_int_equal(found_by(&costly[i], &why), STATUS_INVALID);
        assert_non_null(strstr(why.text, "named curves"));
        people_free(&costly[i]);
    }
}

/* The leader derives a joining node's id from its request, and the node from its private key. */
UNIT(test_credentials__a_key_and_its_request_give_the_same_id)
{
    struct credentials credentials;
    struct buf request;
    uint64_t node_id = 0;
    credentials_init(&credentials);
    buf_init(&request, CERTIFICATE_TEXT_LEN_MAX);
    credentials_request(&credentials, &request);
    assert_int_equal(certificate_node_id(buf_slice(&request), &node_id), STATUS_OK);
    assert_int_equal(credentials_node_id(&credentials), node_id);
    buf_deinit(&request);
    credentials_deinit(&credentials);
}

/* An id belongs to a key: whoever has no other key is nobody else. */
UNIT(test_credentials__a_node_keeps_its_key_and_its_id)
{
    struct credentials credentials;
    struct credentials other;
    credentials_init(&credentials);
    credentials_init(&other);
    struct certificate_subject self = node_of(credentials_node_id(&credentials));
    assert_int_not_equal(self.node_id, 0);
    assert_int_not_equal(self.node_id, credentials_node_id(&other));
    credentials_bootstrap(&credentials, &self, people_now_s());
    credentials_bootstrap(&credentials, &self, people_now_s());
    assert_int_equal(credentials_node_id(&credentials), self.node_id);
    struct certificate_about about;
    assert_int_equal(certificate_read(buf_slice(&credentials.certificate), &about), STATUS_OK);
    assert_int_equal(about.node_id, self.node_id);
    uint64_t node_id = 0;
    assert_int_equal(certificate_node_id(slice_text("no request"), &node_id), STATUS_MALFORMED);
    credentials_deinit(&credentials);
    credentials_deinit(&other);
}

UNIT(test_credentials__the_text_keeps_all_of_it)
{
    struct credentials all;
    struct credentials read;
    found(&all);
    hand_on(&all, CREDENTIALS_PART_ALL, &read);
    assert_int_equal(read.trust_version, 1);
    assert_int_equal(read.gossip_key_count, 1);
    assert_true(read.key.len > 0 && read.certificate.len > 0 && read.ca_key.len > 0);
    expect_same_text(&all, &read);
    credentials_deinit(&all);
    credentials_deinit(&read);
}

UNIT(test_credentials__others_get_nothing_of_our_own)
{
    struct credentials all;
    struct credentials read;
    found(&all);
    hand_on(&all, CREDENTIALS_PART_TRUST, &read);
    assert_int_equal(read.key.len + read.certificate.len + read.ca_key.len, 0);
    assert_true(slice_equal(buf_slice(&read.ca_certs), buf_slice(&all.ca_certs)));
    credentials_deinit(&read);
    hand_on(&all, CREDENTIALS_PART_TRUST | CREDENTIALS_PART_SIGNING, &read);
    assert_int_equal(read.key.len + read.certificate.len, 0);
    assert_true(slice_equal(buf_slice(&read.ca_key), buf_slice(&all.ca_key)));
    credentials_deinit(&read);
    credentials_deinit(&all);
}

/* A newcomer asks, a member signs, and both believe each other. */
UNIT(test_credentials__a_newcomer_becomes_a_member)
{
    struct credentials member;
    struct credentials newcomer;
    struct credentials trust;
    struct buf request;
    struct certificate_subject subject = node_of(6);
    found(&member);
    credentials_init(&newcomer);
    buf_init(&request, CERTIFICATE_TEXT_LEN_MAX);
    credentials_request(&newcomer, &request);
    assert_int_equal(credentials_sign(&newcomer, buf_slice(&request), &subject, people_now_s(),
                                      &newcomer.certificate),
                     STATUS_DENIED);
    assert_int_equal(credentials_sign(&member, buf_slice(&request), &subject, people_now_s(),
                                      &newcomer.certificate),
                     STATUS_OK);
    hand_on(&member, CREDENTIALS_PART_TRUST, &trust);
    assert_true(credentials_take(&newcomer, &trust));
    assert_false(credentials_take(&newcomer, &trust));
    struct certificate_about about;
    assert_int_equal(certificate_read(buf_slice(&newcomer.certificate), &about), STATUS_OK);
    assert_int_equal(about.node_id, 6);
    assert_int_equal(newcomer.ca_key.len, 0);
    credentials_deinit(&trust);

    hand_on(&member, CREDENTIALS_PART_TRUST | CREDENTIALS_PART_SIGNING, &trust); /* now a voter */
    assert_true(credentials_take(&newcomer, &trust));
    assert_int_equal(credentials_sign(&newcomer, buf_slice(&request), &subject, people_now_s(),
                                      &newcomer.certificate),
                     STATUS_OK);
    buf_deinit(&request);
    credentials_deinit(&trust);
    credentials_deinit(&member);
    credentials_deinit(&newcomer);
}

static bool understands(const struct credentials *listener, const struct credentials *speaker)
{
    for (unsigned i = 0; i < listener->gossip_key_count; i++) {
        if (memcmp(&listener->gossip_keys[i], &speaker->gossip_keys[0], SEAL_KEY_LEN) == 0) {
            return true;
        }
    }
    return false;
}

/* Whoever is one step behind is understood, and understands. */
UNIT(test_credentials__the_gossip_key_changes_without_a_gap)
{
    struct credentials leader;
    struct credentials member;
    struct seal_key first;
    found(&leader);
    first = leader.gossip_keys[0];
    hand_on(&leader, CREDENTIALS_PART_ALL, &member);
    for (unsigned step = 0; step < 3; step++) {
        struct credentials trust;
        credentials_rotate(&leader, 7);
        assert_true(understands(&member, &leader));
        assert_true(understands(&leader, &member));
        hand_on(&leader, CREDENTIALS_PART_TRUST, &trust);
        assert_true(credentials_take(&member, &trust));
        credentials_deinit(&trust);
        expect_same_text(&leader, &member);
    }
    assert_int_equal(leader.rotation, CREDENTIALS_ROTATION_NONE);
    assert_int_equal(leader.gossip_key_count, 1);
    assert_memory_not_equal(&leader.gossip_keys[0], &first, SEAL_KEY_LEN);
    credentials_deinit(&leader);
    credentials_deinit(&member);
}

/* Whether a node with these lets in who shows that certificate. */
static bool believes(const struct credentials *judge, const struct credentials *shown)
{
    struct certificate_why why;
    struct tls_options options = {.key = buf_slice(&shown->key),
                                  .certificate = buf_slice(&shown->certificate),
                                  .ca_certs = buf_slice(&judge->ca_certs)};
    memcpy(options.cluster_id, people_cluster, CLUSTER_ID_LEN);
    struct tls *tls = tls_create(&options, &why);
    tls_destroy(tls);
    return tls != nullptr;
}

static void renew_at(struct credentials *member, uint64_t now_s)
{
    struct buf request;
    struct certificate_subject self = node_of(5);
    buf_init(&request, CERTIFICATE_TEXT_LEN_MAX);
    credentials_request(member, &request);
    buf_clear(&member->certificate);
    assert_int_equal(
        credentials_sign(member, buf_slice(&request), &self, now_s, &member->certificate),
        STATUS_OK);
    buf_deinit(&request);
}

static void renew(struct credentials *member)
{
    renew_at(member, people_now_s());
}

UNIT(test_credentials__a_certificate_is_due_at_two_thirds_of_its_life)
{
    struct credentials member;
    struct certificate_about about;
    credentials_init(&member);
    assert_false(credentials_is_due(&member, people_now_s()));
    found(&member);
    uint64_t later_s = people_now_s() + CERTIFICATE_LIFETIME_S;
    renew_at(&member, later_s);
    assert_int_equal(certificate_read(buf_slice(&member.certificate), &about), STATUS_OK);
    assert_true(credentials_is_due(&member, about.from_s - 1)); /* a clock was wrong then */
    assert_false(credentials_is_due(&member, about.from_s));
    assert_false(credentials_is_due(&member, certificate_renewal_s(&about) - 1));
    assert_true(credentials_is_due(&member, certificate_renewal_s(&about)));
    credentials_deinit(&member);
}

/* In the authority's last hours each certificate is past two thirds of its life when it is made. */
UNIT(test_credentials__the_last_certificate_of_an_authority_is_not_renewed)
{
    struct credentials member;
    struct certificate_about authority;
    struct papers above;
    struct papers below;
    people_found_two(&above, &below); /* only the dates of an operator's CA count */
    struct certificate_subject self = node_of(5);
    struct certificate_signer signer = {buf_slice(&above.key), buf_slice(&above.certificate),
                                        people_now_s()};
    struct certificate_why why;
    credentials_init(&member);
    assert_int_equal(credentials_bootstrap_with(&member, &self, &signer, &why), STATUS_OK);
    people_free(&above);
    people_free(&below);
    assert_int_equal(certificate_read(buf_slice(&member.ca_certs), &authority), STATUS_OK);
    uint64_t now_s = authority.until_s - 3600;
    assert_true(credentials_is_due(&member, now_s));
    renew_at(&member, now_s);
    assert_false(credentials_is_due(&member, now_s));
    assert_false(credentials_is_due(&member, authority.until_s));

    now_s = authority.from_s - 1; /* and the same at its beginning */
    assert_true(credentials_is_due(&member, now_s));
    renew_at(&member, now_s);
    assert_false(credentials_is_due(&member, now_s));
    credentials_deinit(&member);
}

/* The same with the authority: twice, since the one that people brought may have others above it
 * and the next one has not. */
UNIT(test_credentials__the_authority_changes_without_a_gap_U5)
{
    struct credentials leader;
    struct credentials member;
    found(&leader);
    struct papers above = people_found(people_cluster);
    buf_append(&leader.ca_certs, above.certificate.base, above.certificate.len);
    people_free(&above);
    hand_on(&leader, CREDENTIALS_PART_ALL, &member);
    for (unsigned step = 0; step < 6; step++) {
        struct credentials trust;
        credentials_rotate_ca(&leader, people_cluster, people_now_s(), 7);
        assert_true(believes(&leader, &member) && believes(&member, &leader));
        hand_on(&leader, CREDENTIALS_PART_TRUST | CREDENTIALS_PART_SIGNING, &trust);
        assert_true(credentials_take(&member, &trust));
        credentials_deinit(&trust);
        expect_same_text(&leader, &member);
        assert_int_equal(credentials_is_superseded(&member), step % 3 == 1);
        if (step % 3 == 1) {
            renew(&leader);
            assert_true(believes(&leader, &member) && believes(&member, &leader));
            buf_clear(&member.certificate);
            buf_append(&member.certificate, leader.certificate.base, leader.certificate.len);
            assert_false(credentials_is_superseded(&member));
        }
    }
    assert_int_equal(leader.ca_rotation, CREDENTIALS_ROTATION_NONE);
    credentials_deinit(&leader);
    credentials_deinit(&member);
}

/* Who missed it is shut out, and does not shut itself out further by what it would be told. */
UNIT(test_credentials__an_authority_that_is_gone_counts_no_more_U5)
{
    struct credentials leader;
    struct credentials absent;
    struct credentials trust;
    found(&leader);
    hand_on(&leader, CREDENTIALS_PART_ALL, &absent);
    for (unsigned step = 0; step < 3; step++) {
        credentials_rotate_ca(&leader, people_cluster, people_now_s(), 7);
        if (step == 1) {
            renew(&leader);
        }
    }
    assert_false(believes(&leader, &absent));
    assert_false(believes(&absent, &leader));
    hand_on(&leader, CREDENTIALS_PART_TRUST | CREDENTIALS_PART_SIGNING, &trust);
    assert_false(credentials_take(&absent, &trust));
    credentials_deinit(&trust);
    credentials_deinit(&leader);
    credentials_deinit(&absent);
}

/* Whoever may lead next needs the key of the authority that signs next. */
UNIT(test_credentials__both_keys_go_together_while_both_authorities_count)
{
    struct credentials leader;
    struct credentials member;
    struct credentials trust;
    found(&leader);
    hand_on(&leader, CREDENTIALS_PART_ALL, &member);
    credentials_rotate_ca(&leader, people_cluster, people_now_s(), 7);
    hand_on(&leader, CREDENTIALS_PART_TRUST, &trust);
    assert_true(credentials_take(&member, &trust));
    assert_int_equal(member.ca_key.len, 0); /* so that it asks for both */
    credentials_deinit(&trust);
    hand_on(&leader, CREDENTIALS_PART_TRUST | CREDENTIALS_PART_SIGNING, &trust);
    assert_true(credentials_take(&member, &trust));
    expect_same_text(&leader, &member);
    credentials_deinit(&trust);
    credentials_deinit(&leader);
    credentials_deinit(&member);
}

UNIT(test_credentials__a_first_step_that_is_undone_takes_its_anchor_along)
{
    struct credentials lost;
    struct credentials next;
    struct credentials trust;
    uint8_t anchors[2][ANCHOR_LEN];
    found(&lost);
    hand_on(&lost, CREDENTIALS_PART_ALL, &next);
    credentials_rotate_ca(&lost, people_cluster, people_now_s(), 7);
    assert_false(credentials_anchor_is_settled(&lost));
    credentials_replace_anchor(&lost);
    assert_true(credentials_anchor_is_settled(&lost));
    assert_true(credentials_anchor(&lost, anchors[0]) && credentials_anchor(&next, anchors[1]));
    assert_memory_not_equal(anchors[0], anchors[1], ANCHOR_LEN);

    assert_true(credentials_claim(&next, 8));
    hand_on(&next, CREDENTIALS_PART_TRUST | CREDENTIALS_PART_SIGNING, &trust);
    assert_true(credentials_take(&lost, &trust));
    expect_same_text(&lost, &next);
    credentials_deinit(&trust);
    credentials_deinit(&next);
    credentials_deinit(&lost);
}

static bool passes_id_check(const struct credentials *credentials, struct slice certificate)
{
    struct certificate_why why;
    struct tls_options options = {.key = buf_slice(&credentials->key),
                                  .certificate = certificate,
                                  .ca_certs = buf_slice(&credentials->ca_certs),
                                  .checks_id = true};
    memcpy(options.cluster_id, people_cluster, CLUSTER_ID_LEN);
    return tls_try_handshake(&options, &why);
}

UNIT(test_credentials__a_certificate_names_the_id_of_its_own_key)
{
    struct credentials node;
    found(&node);
    uint64_t own_id = credentials_node_id(&node);
    const uint64_t ids[] = {own_id, node_id_ephemeral(own_id), own_id ^ 1,
                            node_id_ephemeral(own_id ^ 1)};
    for (unsigned i = 0; i < 4; i++) {
        struct certificate_subject subject = {.node_id = ids[i]};
        memcpy(subject.cluster_id, people_cluster, CLUSTER_ID_LEN);
        struct buf request = {.len_max = CERTIFICATE_TEXT_LEN_MAX};
        struct buf certificate = {.len_max = CERTIFICATE_TEXT_LEN_MAX};
        credentials_request(&node, &request);
        assert_int_equal(
            credentials_sign(&node, buf_slice(&request), &subject, people_now_s(), &certificate),
            STATUS_OK);
        assert_int_equal(passes_id_check(&node, buf_slice(&certificate)), i < 2);
        buf_deinit(&request);
        buf_deinit(&certificate);
    }
    credentials_deinit(&node);
}

/* A spare heard of the next authority from a leader that was lost with the key, and leads now. */
UNIT(test_credentials__the_only_key_is_not_given_up_for_trust_without_one)
{
    struct credentials lost;
    struct credentials voter;
    struct credentials trust;
    found(&lost);
    hand_on(&lost, CREDENTIALS_PART_ALL, &voter);
    credentials_rotate(&lost, 7);
    hand_on(&lost, CREDENTIALS_PART_TRUST, &trust);
    assert_false(credentials_would_lose_key(&voter, &trust)); /* the same authority */
    credentials_deinit(&trust);
    credentials_rotate_ca(&lost, people_cluster, people_now_s(), 7);
    hand_on(&lost, CREDENTIALS_PART_TRUST | CREDENTIALS_PART_SIGNING, &trust);
    assert_false(credentials_would_lose_key(&voter, &trust));
    credentials_deinit(&trust);
    hand_on(&lost, CREDENTIALS_PART_TRUST, &trust);
    assert_true(credentials_would_lose_key(&voter, &trust));

    struct credentials again;
    hand_on(&voter, CREDENTIALS_PART_TRUST, &again);
    assert_false(credentials_would_lose_key(&again, &trust)); /* a spare, which has none */
    credentials_deinit(&again);

    /* The voter says again what it has, and whoever was told the other follows. */
    assert_true(credentials_claim(&voter, 8));
    hand_on(&voter, CREDENTIALS_PART_TRUST | CREDENTIALS_PART_SIGNING, &again);
    assert_true(credentials_take(&trust, &again));
    assert_true(slice_equal(buf_slice(&trust.ca_key), buf_slice(&voter.ca_key)));
    assert_false(credentials_would_lose_key(&voter, &trust)); /* no newer one */
    credentials_deinit(&again);
    credentials_deinit(&trust);
    credentials_deinit(&voter);
    credentials_deinit(&lost);
}

/* What the last leader said may be on some nodes only: the next one says it again. */
UNIT(test_credentials__a_leader_claims_what_is_trusted_once)
{
    struct credentials leader;
    found(&leader);
    assert_true(credentials_claim(&leader, 7));
    assert_int_equal(leader.trust_version, 7u << 20);
    assert_false(credentials_claim(&leader, 7));
    assert_false(credentials_claim(&leader, 6));
    credentials_rotate(&leader, 7);
    assert_int_equal(leader.trust_version, (7u << 20) + 1);
    credentials_deinit(&leader);
}

/* A member that was away does not take the others back. */
UNIT(test_credentials__older_trust_changes_nothing)
{
    struct credentials leader;
    struct credentials old;
    found(&leader);
    hand_on(&leader, CREDENTIALS_PART_TRUST | CREDENTIALS_PART_SIGNING, &old);
    credentials_rotate(&leader, 7);
    assert_false(credentials_take(&leader, &old));
    assert_int_equal(leader.trust_version, 7u << 20);
    credentials_deinit(&leader);
    credentials_deinit(&old);
}

/* A member that handed on what it made up would otherwise cut everybody off. */
UNIT(test_credentials__trust_that_does_not_know_us_is_refused)
{
    struct credentials member;
    struct credentials before;
    struct credentials other;
    struct credentials trust;
    found(&member);
    found(&other);
    hand_on(&member, CREDENTIALS_PART_ALL, &before);
    other.trust_version = 9;
    hand_on(&other, CREDENTIALS_PART_TRUST | CREDENTIALS_PART_SIGNING, &trust);
    assert_false(credentials_take(&member, &trust));
    trust.trust_version =
        member.trust_version; /* and the same with a key that signs nothing here */
    assert_false(credentials_take(&member, &trust));
    expect_same_text(&member, &before);
    credentials_deinit(&member);
    credentials_deinit(&before);
    credentials_deinit(&other);
    credentials_deinit(&trust);
}

/* With a last line that fits. */
static enum status read_text(const char *start, struct slice rest)
{
    char line[32];
    struct buf text;
    struct credentials read;
    buf_init(&text, CREDENTIALS_TEXT_LEN_MAX);
    buf_append(&text, start, strlen(start));
    buf_append(&text, rest.base, rest.len);
    int len = snprintf(line, sizeof line, "crc %08x\n", crc32c(0, text.base, text.len));
    buf_append(&text, line, (size_t)len);
    credentials_init(&read);
    enum status status = credentials_read(buf_slice(&text), &read);
    credentials_deinit(&read);
    buf_deinit(&text);
    return status;
}

UNIT(test_credentials__what_could_not_be_used_is_refused)
{
    static const char *const texts[] = {
        "key 5\nhello\n",
        "key 0\n\n",
        "trust 9\nrotation 0\n",
        "trust 0\nrotation 0\n",
        "gossip-key 32\n0123456789abcdef0123456789abcdef\n",
        "authority-key 4\njunk\n",
        "something 1\n",
        "authority-rotation 1\n",
    };
    struct slice none = {0};
    assert_int_equal(read_text("tenure-credentials 1\n", none), STATUS_OK);
    assert_int_equal(read_text("tenure-credentials 01\n", none), STATUS_MALFORMED);
    for (unsigned i = 0; i < sizeof texts / sizeof texts[0]; i++) {
        assert_int_equal(read_text("tenure-credentials 1\n", slice_text(texts[i])),
                         STATUS_MALFORMED);
    }
    /* Trust with each number of keys and each step of a rotation. */
    struct credentials all;
    found(&all);
    for (unsigned rotation = 0; rotation < 4; rotation++) {
        for (unsigned keys = 0; keys < 4; keys++) {
            char head[96];
            struct buf rest;
            buf_init(&rest, CREDENTIALS_TEXT_LEN_MAX);
            buf_append(&rest, all.ca_certs.base, all.ca_certs.len);
            buf_append_u8(&rest, '\n');
            for (unsigned i = 0; i < keys; i++) {
                buf_append(&rest, "gossip-key 32\n0123456789abcdef0123456789abcdef\n", 47);
            }
            (void)snprintf(head, sizeof head,
                           "tenure-credentials 1\ntrust 9\nrotation %u\nauthorities %zu\n",
                           rotation, all.ca_certs.len);
            bool good = rotation < 3 && keys == (rotation == 0 ? 1u : 2u);
            assert_int_equal(read_text(head, buf_slice(&rest)),
                             good ? STATUS_OK : STATUS_MALFORMED);
            buf_deinit(&rest);
        }
    }
    credentials_deinit(&all);
}

UNIT(test_credentials__damage_is_seen_wherever_it_is)
{
    struct credentials all;
    struct buf text;
    found(&all);
    buf_init(&text, CREDENTIALS_TEXT_LEN_MAX);
    credentials_write(&all, CREDENTIALS_PART_ALL, &text);
    for (size_t at = 0; at < text.len; at++) {
        struct credentials read;
        credentials_init(&read);
        text.base[at] ^= 1;
        assert_int_not_equal(credentials_read(buf_slice(&text), &read), STATUS_OK);
        text.base[at] ^= 1;
        credentials_deinit(&read);
        credentials_init(&read);
        assert_int_equal(credentials_read(slice_from(text.base, at), &read), STATUS_MALFORMED);
        credentials_deinit(&read);
    }
    text.base[sizeof "tenure-credentials " - 1] = '2';
    struct credentials read;
    credentials_init(&read);
    assert_int_equal(credentials_read(buf_slice(&text), &read), STATUS_INCOMPATIBLE);
    credentials_deinit(&read);
    buf_deinit(&text);
    credentials_deinit(&all);
}
