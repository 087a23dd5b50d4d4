/* Whenever a digest arrives, every index for which this node has a digest is evaluated again; there
 * are few indexes and few voters. A finding stands until one for a later index, or for the same
 * index with more reporting voters (but see reopen()), replaces it. */
#include "node/dispatch/digest_vote.h"

#include <string.h>

#include "fsm/base/check.h"

/* How conclusive the reported digests for one index are, the most conclusive first. */
enum weight {
    /* More than half of all voters agree on a digest, or all have reported one. */
    WEIGHT_STRONG,
    /* A voter's digest differs from this node's, and the missing reports could change the
     * verdict. */
    WEIGHT_SUSPECT,
    /* No voter's digest differs from this node's so far, but too few have reported. */
    WEIGHT_WEAK,
    WEIGHT_NONE, /* no other voter has reported */
};

struct tally {
    uint64_t index;
    uint64_t own;    /* this node's digest */
    uint64_t digest; /* the digest that the most voters reported */
    uint32_t digest_count;
    uint32_t reporters; /* voters that reported a digest for this index */
    /* This node is counted among the voters that reported a digest. */
    bool self_counts;
    uint64_t differing_id; /* a voter that differs from this node; 0: none */
};

static void reopen(struct digest_vote_finding *finding);
static bool update_votes(struct digest_vote_node *node, const uint64_t *ids, uint32_t id_count);
static struct digest_vote_node *find_or_add_peer(struct digest_vote *digest_vote, uint64_t id);
static void keep(struct digest_vote_node *speaker, const struct digest_vote_report *word);
static const struct digest_vote_report *word_at(const struct digest_vote_node *speaker,
                                                uint64_t index);
static struct tally count(const struct digest_vote *digest_vote,
                          const struct digest_vote_report *own);
static enum weight weigh(const struct digest_vote *digest_vote, const struct tally *tally);
static bool has_majority(const struct tally *tally);
static bool replaces(const struct digest_vote *digest_vote, const struct tally *tally);
static void conclude(struct digest_vote *digest_vote, const struct tally *tally, uint64_t now_ns);
static void absolve(struct digest_vote *digest_vote);
static bool speaks(const struct digest_vote *digest_vote);
static bool is_recalled(const struct digest_vote *digest_vote);
static uint64_t quiet_until_ns(const struct digest_vote *digest_vote);

void digest_vote_init(struct digest_vote *digest_vote, uint64_t applied_index)
{
    *digest_vote = (struct digest_vote){
        .applied_index = applied_index, .moved = true, .timeout_ns = DIGEST_VOTE_TIMEOUT_NS};
}

void digest_vote_set_timeout(struct digest_vote *digest_vote, uint64_t timeout_ns)
{
    digest_vote->timeout_ns = timeout_ns;
}

void digest_vote_recall(struct digest_vote *digest_vote, enum digest_vote_verdict verdict)
{
    CHECK(verdict != DIGEST_VOTE_VERDICT_EQUAL && digest_vote->said_index == 0);
    digest_vote->finding.verdict = verdict;
    digest_vote->finding.is_conclusive = verdict == DIGEST_VOTE_VERDICT_DIFFERS;
    digest_vote->recalled_until_index = UINT64_MAX;
}

void digest_vote_replayed(struct digest_vote *digest_vote)
{
    if (digest_vote->recalled_until_index == UINT64_MAX) {
        digest_vote->recalled_until_index = max_u64(digest_vote->applied_index, 1);
        digest_vote->received_news = true;
    }
}

void digest_vote_set_voters(struct digest_vote *digest_vote, uint64_t self_id, const uint64_t *ids,
                            uint32_t count_now)
{
    CHECK(count_now <= DIGEST_VOTE_VOTERS_MAX);
    digest_vote->self.id = self_id;
    bool has_changed = update_votes(&digest_vote->self, ids, count_now);
    for (uint32_t i = 0; i < digest_vote->peer_count; i++) {
        has_changed = update_votes(&digest_vote->peers[i], ids, count_now) || has_changed;
    }
    for (uint32_t i = 0; i < count_now; i++) {
        if (ids[i] != self_id) {
            struct digest_vote_node *voter = find_or_add_peer(digest_vote, ids[i]);
            CHECK(voter != nullptr);
            has_changed = has_changed || !voter->votes;
            voter->votes = true;
        }
    }
    if (!has_changed) {
        return;
    }
    digest_vote->voter_count = count_now - (digest_vote->self.votes ? 1 : 0);
    digest_vote->received_news = true;
    struct digest_vote_finding *finding = &digest_vote->finding;
    reopen(finding);
    const struct digest_vote_report *own = word_at(&digest_vote->self, finding->index);
    if (finding->verdict == DIGEST_VOTE_VERDICT_SPLIT && !is_recalled(digest_vote) &&
        (own == nullptr || count(digest_vote, own).differing_id == 0)) {
        *finding = (struct digest_vote_finding){0};
    }
}

bool digest_vote_applied(struct digest_vote *digest_vote, uint64_t index)
{
    bool wanted = index / DIGEST_VOTE_STEP > digest_vote->applied_index / DIGEST_VOTE_STEP;
    digest_vote->applied_index = index;
    digest_vote->moved = true;
    return wanted;
}

void digest_vote_restored(struct digest_vote *digest_vote, uint64_t index)
{
    memset(digest_vote->self.words, 0, sizeof digest_vote->self.words);
    digest_vote->applied_index = index;
    digest_vote->said_index = 0;
    digest_vote->sent_index = 0;
    digest_vote->recalled_until_index = 0;
    digest_vote->moved = true;
    digest_vote->suspect_since_ns = 0;
    digest_vote->finding = (struct digest_vote_finding){0};
}

bool digest_vote_quiet(struct digest_vote *digest_vote, uint64_t now_ns)
{
    if (digest_vote->moved) {
        digest_vote->moved = false;
        digest_vote->quiet_since_ns = now_ns;
    }
    return digest_vote->said_index != digest_vote->applied_index && digest_vote->voter_count > 0 &&
           (digest_vote->asked_index == digest_vote->applied_index ||
            now_ns >= quiet_until_ns(digest_vote));
}

void digest_vote_record(struct digest_vote *digest_vote, uint64_t digest)
{
    CHECK(digest_vote->applied_index > digest_vote->said_index);
    digest_vote->said_index = digest_vote->applied_index;
    digest_vote->received_news = true;
    keep(&digest_vote->self,
         &(struct digest_vote_report){.index = digest_vote->said_index, .digest = digest});
}

bool digest_vote_next_to_send(struct digest_vote *digest_vote, struct digest_vote_report *out_word)
{
    if (digest_vote->sent_index == digest_vote->said_index || !speaks(digest_vote)) {
        return false;
    }
    struct digest_vote_report words[DIGEST_VOTE_WORDS_MAX];
    uint32_t word_count = digest_vote_words(digest_vote, words);
    for (uint32_t i = 0; i < word_count; i++) {
        if (words[i].index > digest_vote->sent_index) {
            digest_vote->sent_index = words[i].index;
            *out_word = words[i];
            return true;
        }
    }
    digest_vote->sent_index = digest_vote->said_index;
    return false;
}

bool digest_vote_reports(const struct digest_vote *digest_vote)
{
    return digest_vote->self.votes && speaks(digest_vote);
}

uint32_t digest_vote_words(const struct digest_vote *digest_vote,
                           struct digest_vote_report *out_words)
{
    uint32_t word_count = 0;
    for (uint32_t i = 0; i < DIGEST_VOTE_WORDS_MAX; i++) {
        struct digest_vote_report word = digest_vote->self.words[i];
        if (word.index == 0 || !digest_vote_reports(digest_vote)) {
            continue;
        }
        uint32_t at = word_count++;
        for (; at > 0 && out_words[at - 1].index > word.index; at--) {
            out_words[at] = out_words[at - 1];
        }
        out_words[at] = word;
    }
    return word_count;
}

void digest_vote_receive(struct digest_vote *digest_vote, uint64_t peer_id,
                         const struct digest_vote_report *word)
{
    struct digest_vote_node *peer = find_or_add_peer(digest_vote, peer_id);
    if (peer == nullptr || word->index == 0) {
        return;
    }
    /* A restart has changed the peer's state. In an idle cluster no later index is compared. */
    const struct digest_vote_report *old = word_at(peer, word->index);
    if (old != nullptr && old->digest != word->digest) {
        reopen(&digest_vote->finding);
    }
    keep(peer, word);
    digest_vote->asked_index = max_u64(digest_vote->asked_index, word->index);
    digest_vote->received_news = true;
}

bool digest_vote_decide(struct digest_vote *digest_vote, uint64_t now_ns)
{
    bool timeout_ended = digest_vote->suspect_since_ns != 0 &&
                         now_ns >= digest_vote->suspect_since_ns + digest_vote->timeout_ns;
    if (!digest_vote->received_news && !timeout_ended) {
        return false;
    }
    digest_vote->received_news = false;
    struct tally latest[WEIGHT_NONE + 1] = {0};
    for (uint32_t i = 0; i < DIGEST_VOTE_WORDS_MAX; i++) {
        const struct digest_vote_report *own = &digest_vote->self.words[i];
        if (own->index == 0) {
            continue;
        }
        struct tally tally = count(digest_vote, own);
        enum weight weight = weigh(digest_vote, &tally);
        if (replaces(digest_vote, &tally) && own->index > latest[weight].index) {
            latest[weight] = tally;
        }
        if (tally.differing_id != 0 && own->index > digest_vote->differing_index) {
            digest_vote->differing_id = tally.differing_id;
            digest_vote->differing_index = own->index;
        }
    }
    enum digest_vote_verdict before = digest_vote->finding.verdict;
    const struct tally *strong = &latest[WEIGHT_STRONG];
    const struct tally *suspect = &latest[WEIGHT_SUSPECT];
    const struct tally *weak = &latest[WEIGHT_WEAK];
    if (strong->index != 0) {
        conclude(digest_vote, strong, now_ns);
    }
    bool is_outvoted = has_majority(suspect) && suspect->digest != suspect->own;
    if (!speaks(digest_vote) || (is_recalled(digest_vote) && !is_outvoted)) {
        /* Only a majority can overturn the verdict DIFFERS, or one from before a restart. But a
         * restarted node must learn that it is outvoted, or it would lead without serving. */
        digest_vote->suspect_since_ns = 0;
    } else if (suspect->index > strong->index) {
        if (digest_vote->suspect_since_ns == 0) {
            digest_vote->suspect_since_ns = now_ns;
        } else if (timeout_ended) {
            conclude(digest_vote, suspect, now_ns);
        }
    } else {
        digest_vote->suspect_since_ns = 0;
        /* A few voters that agree do not overturn a split found among more voters. */
        if (strong->index == 0 && weak->index != 0 &&
            (before == DIGEST_VOTE_VERDICT_EQUAL ||
             weak->reporters >= digest_vote->finding.reporters)) {
            conclude(digest_vote, weak, now_ns);
        }
    }
    return digest_vote->finding.verdict != before;
}

uint64_t digest_vote_next_timer_ns(const struct digest_vote *digest_vote)
{
    uint64_t next_ns = UINT64_MAX;
    if (digest_vote->said_index != digest_vote->applied_index && digest_vote->voter_count > 0 &&
        !digest_vote->moved) {
        next_ns = quiet_until_ns(digest_vote);
    }
    if (digest_vote->suspect_since_ns != 0) {
        next_ns = min_u64(next_ns, digest_vote->suspect_since_ns + digest_vote->timeout_ns);
    }
    return next_ns;
}

uint64_t digest_vote_consistent_voter(const struct digest_vote *digest_vote, uint32_t turn)
{
    uint64_t ids[DIGEST_VOTE_VOTERS_MAX];
    uint32_t consistent = 0;
    for (uint32_t i = 0; i < digest_vote->peer_count; i++) {
        const struct digest_vote_node *peer = &digest_vote->peers[i];
        const struct digest_vote_report *word = word_at(peer, digest_vote->finding.index);
        if (peer->votes && word != nullptr && word->digest == digest_vote->finding.digest) {
            ids[consistent++] = peer->id;
        }
    }
    return consistent > 0 ? ids[turn % consistent] : 0;
}

/* Lets the same index be compared again, since the reports for it have changed. An agreement
 * stands, even if a voter that helped to reach it has left. */
static void reopen(struct digest_vote_finding *finding)
{
    if (finding->verdict != DIGEST_VOTE_VERDICT_EQUAL) {
        finding->reporters = 0;
    }
}

/* Sets node->votes to whether its id is among `ids`. Returns true if that is a change. */
static bool update_votes(struct digest_vote_node *node, const uint64_t *ids, uint32_t id_count)
{
    bool did_vote = node->votes;
    node->votes = false;
    for (uint32_t i = 0; i < id_count; i++) {
        node->votes = node->votes || ids[i] == node->id;
    }
    return node->votes != did_vote;
}

/* In a full table, a new peer replaces one that does not vote. Returns NULL if all vote. */
static struct digest_vote_node *find_or_add_peer(struct digest_vote *digest_vote, uint64_t id)
{
    struct digest_vote_node *place = nullptr;
    for (uint32_t i = 0; i < digest_vote->peer_count; i++) {
        struct digest_vote_node *peer = &digest_vote->peers[i];
        if (peer->id == id) {
            return peer;
        }
        place = place == nullptr && !peer->votes ? peer : place;
    }
    if (digest_vote->peer_count < DIGEST_VOTE_VOTERS_MAX) {
        place = &digest_vote->peers[digest_vote->peer_count++];
    }
    if (place != nullptr) {
        memset(place, 0, sizeof *place);
        place->id = id;
    }
    return place;
}

/* Stores a node's digest, replacing the one for the same index or else the one with the lowest
 * index. A digest older than all stored ones is dropped if no slot is free. */
static void keep(struct digest_vote_node *speaker, const struct digest_vote_report *word)
{
    struct digest_vote_report *place = &speaker->words[0];
    for (uint32_t i = 0; i < DIGEST_VOTE_WORDS_MAX; i++) {
        struct digest_vote_report *other = &speaker->words[i];
        if (other->index == word->index) {
            *other = *word;
            return;
        }
        place = other->index < place->index ? other : place;
    }
    if (place->index < word->index) {
        *place = *word;
    }
}

static const struct digest_vote_report *word_at(const struct digest_vote_node *speaker,
                                                uint64_t index)
{
    for (uint32_t i = 0; i < DIGEST_VOTE_WORDS_MAX; i++) {
        if (speaker->words[i].index == index) {
            return &speaker->words[i];
        }
    }
    return nullptr;
}

/* Counts the voters' digests for the index of `own`, which is one of this node's digests. */
static struct tally count(const struct digest_vote *digest_vote,
                          const struct digest_vote_report *own)
{
    struct tally tally = {.index = own->index, .own = own->digest};
    uint64_t digests[DIGEST_VOTE_VOTERS_MAX + 1];
    tally.self_counts =
        digest_vote->self.votes && (speaks(digest_vote) || own->index <= digest_vote->sent_index);
    if (tally.self_counts) {
        digests[tally.reporters++] = own->digest;
    }
    for (uint32_t i = 0; i < digest_vote->peer_count; i++) {
        const struct digest_vote_node *peer = &digest_vote->peers[i];
        const struct digest_vote_report *word = word_at(peer, own->index);
        if (peer->votes && word != nullptr) {
            digests[tally.reporters++] = word->digest;
            if (word->digest != own->digest) {
                tally.differing_id = peer->id;
            }
        }
    }
    for (uint32_t i = 0; i < tally.reporters; i++) {
        uint32_t same = 0;
        for (uint32_t j = 0; j < tally.reporters; j++) {
            same += digests[j] == digests[i] ? 1 : 0;
        }
        if (same > tally.digest_count) {
            tally.digest_count = same;
            tally.digest = digests[i];
        }
    }
    return tally;
}

static enum weight weigh(const struct digest_vote *digest_vote, const struct tally *tally)
{
    uint32_t voters = digest_vote->voter_count + (digest_vote->self.votes ? 1 : 0);
    if (tally->reporters == (tally->self_counts ? 1 : 0)) {
        return WEIGHT_NONE;
    }
    if (tally->digest_count > voters / 2 || tally->reporters == voters) {
        return WEIGHT_STRONG;
    }
    /* A wrong node does not count itself, so as one of two voters it never sees a majority. */
    if (!tally->self_counts && tally->reporters == digest_vote->voter_count &&
        tally->differing_id == 0) {
        return WEIGHT_STRONG;
    }
    return tally->differing_id != 0 ? WEIGHT_SUSPECT : WEIGHT_WEAK;
}

static bool has_majority(const struct tally *tally)
{
    return 2 * tally->digest_count > tally->reporters;
}

static bool replaces(const struct digest_vote *digest_vote, const struct tally *tally)
{
    const struct digest_vote_finding *finding = &digest_vote->finding;
    if (tally->index < digest_vote->recalled_until_index) {
        return false;
    }
    /* A split would let a node that is known to be wrong count again. */
    if (!speaks(digest_vote) && finding->is_conclusive && !has_majority(tally)) {
        return false;
    }
    return tally->index > finding->index ||
           (tally->index == finding->index && tally->reporters > finding->reporters);
}

static void conclude(struct digest_vote *digest_vote, const struct tally *tally, uint64_t now_ns)
{
    bool majority = has_majority(tally);
    enum digest_vote_verdict verdict = !majority                     ? DIGEST_VOTE_VERDICT_SPLIT
                                       : tally->digest == tally->own ? DIGEST_VOTE_VERDICT_EQUAL
                                                                     : DIGEST_VOTE_VERDICT_DIFFERS;
    bool was_wrong = !speaks(digest_vote);
    bool is_conclusive = weigh(digest_vote, tally) == WEIGHT_STRONG;
    digest_vote->finding = (struct digest_vote_finding){
        .verdict = verdict,
        .is_conclusive = is_conclusive,
        .index = tally->index,
        .digest = tally->digest,
        .reporters = tally->reporters,
        .at_ns = now_ns,
    };
    digest_vote->comparisons++;
    digest_vote->recalled_until_index = 0;
    digest_vote->suspect_since_ns = 0;
    if (was_wrong && speaks(digest_vote)) {
        absolve(digest_vote);
    }
}

/* Call when this node's state matches the majority's again. Drops its digests for earlier indexes,
 * so that it never sends the wrong ones. */
static void absolve(struct digest_vote *digest_vote)
{
    for (uint32_t i = 0; i < DIGEST_VOTE_WORDS_MAX; i++) {
        if (digest_vote->self.words[i].index < digest_vote->finding.index) {
            digest_vote->self.words[i] = (struct digest_vote_report){0};
        }
    }
}

/* Returns true if this node may send its digests, which it may not while its state differs from the
 * majority's. */
static bool speaks(const struct digest_vote *digest_vote)
{
    return digest_vote->finding.verdict != DIGEST_VOTE_VERDICT_DIFFERS;
}

/* Returns true while the verdict is the one from before a restart. */
static bool is_recalled(const struct digest_vote *digest_vote)
{
    return digest_vote->recalled_until_index != 0;
}

/* Returns when an idle node compares its last index. A restart may have healed a split, and a
 * leader in a split appends nothing, so only that comparison can end the outage. */
static uint64_t quiet_until_ns(const struct digest_vote *digest_vote)
{
    bool hurries = is_recalled(digest_vote) && speaks(digest_vote);
    return digest_vote->quiet_since_ns + (hurries ? DIGEST_VOTE_TIMEOUT_NS : DIGEST_VOTE_QUIET_NS);
}
