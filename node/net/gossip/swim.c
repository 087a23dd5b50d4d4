/* SWIM's timers and packets: members are probed in turn, suspected when they do not answer, and
 * sent the latest rumours.
 *
 *   asked ──answer──► fine
 *     └─ SWIM_DIRECT_NS ─► three others are asked for it ──answer──► fine
 *                            └─ SWIM_INDIRECT_NS, and no link ─► suspected
 */
#include "node/net/gossip/swim.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/codec/types.h"
#include "node/net/gossip/swim_internal.h"

#define OTHERS_ASKED   3u
#define NEWS_RECEIVERS 3u

/* The interval between probes while all members have working links. */
#define REST_NS NS_PER_S

/* UDP counts as blocked once probes have gone unanswered for this long. A link does not survive a
 * longer round trip with the default timeouts. */
#define TCP_ONLY_NS (2 * NS_PER_S)

/* A longer gap between two ticks means that this node stalled, so missing replies prove nothing. */
#define STALL_NS          (500 * NS_PER_MS)
#define EXCHANGES_EARLY   10u
#define EXCHANGE_EARLY_NS (500 * NS_PER_MS)
#define EXCHANGE_NS       (30 * NS_PER_S)

static void take_ack(struct swim *swim, uint64_t from_id, const struct packet *packet);
static void take_ask(struct swim *swim, uint64_t from_id, const struct packet *packet,
                     uint64_t now_ns);
static struct probe *probe_begin(struct swim *swim, uint64_t subject_id, uint64_t now_ns);
static void probes_turn(struct swim *swim, uint64_t now_ns);
static uint64_t probe_next_ns(const struct swim *swim, const struct probe *probe);
static void ask_others(struct swim *swim, struct probe *probe, uint64_t now_ns);
static void probe_fail(struct swim *swim, struct probe *probe, uint64_t now_ns);
static bool links_cover_all(const struct swim *swim);
static void ask_next(struct swim *swim, uint64_t now_ns);
static struct swim_entry *relinked(const struct swim *swim);
static struct swim_entry *successor_due(struct swim *swim);
static struct swim_entry *next_in_order(struct swim *swim);
static void forgive(struct swim *swim, uint64_t late_ns, uint64_t now_ns);
static struct swim_entry *random_member(struct swim *swim, bool (*fits)(const struct swim_entry *));
static bool is_dead(const struct swim_entry *entry);
static bool is_living(const struct swim_entry *entry);
static bool is_direct(const struct swim_entry *entry);
static bool needs_probes(const struct swim_entry *entry);
static void send_news(struct swim *swim);
static void exchange(struct swim *swim, uint64_t now_ns);
static bool next_packet(struct swim *swim, uint64_t now_ns, struct swim_effect *out_effect);
static void write_news(struct swim *swim, uint64_t now_ns);

struct swim *swim_create(const struct swim_config *config, uint64_t now_ns)
{
    CHECK(config->self_id != 0 && config->about.address[0] != '\0');
    struct swim *swim = xcalloc(1, sizeof *swim);
    swim_members_init(swim);
    rng_init(&swim->rng, config->seed);
    /* Each start numbers its probes differently, so that no old answer matches a new probe. */
    swim->number_last = (uint32_t)config->seed;
    buf_init(&swim->bytes, PACKET_LEN_MAX);
    swim->self.member = (struct swim_member){
        .id = config->self_id,
        .incarnation = config->incarnation,
        .state = MEMBER_STATE_ALIVE,
        .since_ns = now_ns,
        .link = SWIM_LINK_UP,
        .answers = true,
        .about = config->about,
    };
    list_init(&swim->self.news);
    list_init(&swim->self.changed);
    list_init(&swim->self.suspect);
    swim_disseminate(swim, &swim->self);
    /* Random offsets keep nodes that start together from probing together. */
    swim->tick_ns = now_ns;
    swim->isolation_checked_ns = now_ns;
    swim->period_ns = now_ns + rng_below(&swim->rng, SWIM_PERIOD_NS);
    swim->news_ns = now_ns + rng_below(&swim->rng, SWIM_NEWS_NS);
    swim->exchange_ns = now_ns + rng_below(&swim->rng, EXCHANGE_EARLY_NS);
    swim->revive_ns = now_ns + rng_below(&swim->rng, SWIM_REVIVE_NS);
    return swim;
}

void swim_destroy(struct swim *swim)
{
    if (swim == nullptr) {
        return;
    }
    swim_members_deinit(swim);
    buf_deinit(&swim->bytes);
    free(swim);
}

void swim_set_about(struct swim *swim, const struct member_about *about)
{
    bool isolated = swim->self.member.about.isolated;
    swim->self.member.about = *about;
    swim->self.member.about.isolated = isolated;
    swim_announce(swim, swim->self.member.incarnation + 1);
}

void swim_set_timeout(struct swim *swim, uint64_t timeout_ns)
{
    swim->stretch = timeout_ns / SWIM_SUSPECT_NS_MIN;
}

void swim_receive(struct swim *swim, uint64_t from_id, struct slice bytes, uint64_t now_ns)
{
    struct mp_reader reader = mp_reader_of(bytes);
    struct packet packet;
    bool unknown_ephemeral = node_id_is_ephemeral(from_id) && swim_entry(swim, from_id) == nullptr;
    if (from_id == swim->self.member.id || unknown_ephemeral ||
        packet_read(&reader, &packet) != STATUS_OK || !packet_is_valid(reader)) {
        swim->stats.refused++;
        return;
    }
    bool suspected = false;
    struct rumour rumour;
    while (packet_read_rumour(&reader, &rumour)) {
        suspected = suspected || (rumour.member_id == swim->self.member.id &&
                                  rumour.state != MEMBER_STATE_ALIVE);
        swim_believe(swim, &rumour, now_ns);
    }
    struct swim_entry *from = swim_entry(swim, from_id);
    if (suspected && from != nullptr) { /* even if already refuted: our refutation was lost */
        from->knows_us = false;
        swim_send(swim, from_id, PACKET_TYPE_NEWS, 0, 0);
    }
    if (from == nullptr) { /* it sends its member_about once it finds that we do not answer */
        swim->stats.refused++;
        return;
    }
    from->member.contacted = true;
    from->received_ns = now_ns;
    from->unanswered = false;
    if (packet.type == PACKET_TYPE_ACK) {
        take_ack(swim, from_id, &packet);
    } else if (packet.subject_id == swim->self.member.id) {
        swim_send(swim, from_id, PACKET_TYPE_ACK, packet.number, packet.subject_id);
    } else if (packet.type == PACKET_TYPE_ASK) {
        take_ask(swim, from_id, &packet, now_ns);
    }
}

void swim_link(struct swim *swim, uint64_t id, enum swim_link link)
{
    struct swim_entry *entry = swim_entry(swim, id);
    if (entry == nullptr || entry->member.link == link) {
        return;
    }
    /* An outage explains the latest missed probes, but not those from long before it. */
    if (entry->member.link == SWIM_LINK_UP && !swim_is_tcp_only(&entry->member, swim->tick_ns)) {
        entry->member.probed_ns = 0;
    }
    entry->member.link = link;
    entry->member.answers = entry->member.answers && link != SWIM_LINK_DOWN;
    if (link == SWIM_LINK_DOWN && entry->member.state == MEMBER_STATE_ALIVE) {
        swim->urgent_id = id;
        swim->period_ns = 0;
    }
    if (link == SWIM_LINK_UP && !entry->member.answers) {
        entry->misses = 0; /* those misses date from while the link was down */
        swim->period_ns = 0;
    }
    if (link == SWIM_LINK_UP && entry->member.state != MEMBER_STATE_ALIVE) {
        swim->exchange_id = id; /* the exchange lets it refute the rumour */
    }
    if (link == SWIM_LINK_INDIRECT) {
        swim_exchange_soon(swim);
    }
}

void swim_probe(struct swim *swim, uint64_t id, uint64_t now_ns)
{
    const struct swim_entry *entry = swim_entry(swim, id);
    if (entry != nullptr && entry->member.state == MEMBER_STATE_ALIVE) {
        (void)probe_begin(swim, id, now_ns);
    }
}

void swim_write_table(struct swim *swim, uint64_t now_ns, struct buf *out)
{
    struct rumour self = swim_rumour_of(&swim->self, true, now_ns);
    bool room = packet_write_rumour(&self, out);
    for (uint32_t i = 0; i < swim->count && room; i++) {
        struct rumour rumour = swim_rumour_of(swim->entries[i], true, now_ns);
        room = packet_write_rumour(&rumour, out);
    }
}

void swim_read_table(struct swim *swim, uint64_t from_id, struct slice table, uint64_t now_ns)
{
    struct mp_reader reader = mp_reader_of(table);
    if (from_id == swim->self.member.id || !packet_is_valid(reader)) {
        swim->stats.refused++;
        return;
    }
    bool trusted = !node_id_is_ephemeral(from_id);
    for (uint32_t i = 0; i < swim->count && trusted; i++) {
        swim->entries[i]->in_table = false;
    }
    struct rumour rumour;
    while (packet_read_rumour(&reader, &rumour)) {
        swim_believe(swim, &rumour, now_ns);
        if (rumour.member_id == from_id) {
            swim_introduce(swim, &rumour);
        }
        if (trusted) {
            swim_take_word(swim, &rumour, now_ns);
        }
    }
}

void swim_tick(struct swim *swim, uint64_t now_ns)
{
    uint64_t late_ns = sub_or_zero_u64(now_ns, swim->tick_ns);
    swim->tick_ns = now_ns;
    if (late_ns > STALL_NS) {
        forgive(swim, late_ns, now_ns);
    }
    probes_turn(swim, now_ns);
    swim_expire_suspects(swim, now_ns);
    if (now_ns >= swim->period_ns) {
        swim->period_ns = now_ns + (links_cover_all(swim) ? REST_NS : SWIM_PERIOD_NS);
        ask_next(swim, now_ns);
        swim_check_isolation(swim, now_ns);
    }
    if (now_ns >= swim->news_ns && !list_empty(&swim->news)) {
        swim->news_ns = now_ns + SWIM_NEWS_NS;
        send_news(swim);
    }
    if (now_ns >= swim->revive_ns) {
        struct swim_entry *dead = random_member(swim, is_dead);
        swim->revive_ns = dead == nullptr ? UINT64_MAX : now_ns + SWIM_REVIVE_NS;
        if (dead != nullptr && dead->member.link == SWIM_LINK_UP) {
            swim->exchange_id = dead->member.id;
        } else if (dead != nullptr) {
            swim_send(swim, dead->member.id, PACKET_TYPE_PING, 0, dead->member.id);
        }
    }
    if (now_ns >= swim->exchange_ns) {
        exchange(swim, now_ns);
    }
}

uint64_t swim_next_timer_ns(const struct swim *swim)
{
    uint64_t next_ns = min_u64(swim->period_ns, swim->exchange_ns);
    next_ns = min_u64(next_ns, min_u64(swim->revive_ns, swim_next_expiry_ns(swim)));
    if (!list_empty(&swim->news)) {
        next_ns = min_u64(next_ns, swim->news_ns);
    }
    for (unsigned i = 0; i < PROBES_MAX; i++) {
        if (swim->probes[i].number != 0) {
            next_ns = min_u64(next_ns, probe_next_ns(swim, &swim->probes[i]));
        }
    }
    return next_ns;
}

bool swim_next_effect(struct swim *swim, uint64_t now_ns, struct swim_effect *out_effect)
{
    *out_effect = (struct swim_effect){0};
    if (next_packet(swim, now_ns, out_effect)) {
        return true;
    }
    const struct swim_entry *entry = swim_entry(swim, swim->exchange_id);
    swim->exchange_id = 0;
    if (entry != nullptr) {
        out_effect->kind = SWIM_EFFECT_KIND_EXCHANGE;
        out_effect->member = &entry->member;
        return true;
    }
    struct list *link = list_pop(&swim->changed);
    if (link == nullptr) {
        return false;
    }
    out_effect->kind = SWIM_EFFECT_KIND_CHANGED;
    out_effect->member = &CONTAINER_OF(link, struct swim_entry, changed)->member;
    return true;
}

uint32_t swim_count(const struct swim *swim)
{
    return swim->count + 1;
}

const struct swim_member *swim_at(const struct swim *swim, uint32_t idx)
{
    CHECK(idx <= swim->count);
    const struct swim_member *self = &swim->self.member;
    if (idx < swim->count && swim->entries[idx]->member.id < self->id) {
        return &swim->entries[idx]->member;
    }
    return idx == 0 || swim->entries[idx - 1]->member.id < self->id
               ? self
               : &swim->entries[idx - 1]->member;
}

const struct swim_member *swim_find(const struct swim *swim, uint64_t id)
{
    if (id == swim->self.member.id) {
        return &swim->self.member;
    }
    const struct swim_entry *entry = swim_entry(swim, id);
    return entry == nullptr ? nullptr : &entry->member;
}

bool swim_is_tcp_only(const struct swim_member *member, uint64_t now_ns)
{
    return member->link == SWIM_LINK_UP && !member->answers && member->probed_ns != 0 &&
           now_ns >= member->probed_ns + TCP_ONLY_NS;
}

void swim_stats(const struct swim *swim, struct swim_stats *out_stats)
{
    *out_stats = swim->stats;
    out_stats->health = swim->health;
}

/* --- probing */

static void take_ack(struct swim *swim, uint64_t from_id, const struct packet *packet)
{
    struct swim_entry *subject = swim_entry(swim, packet->subject_id);
    if (from_id == packet->subject_id && subject != nullptr) {
        subject->member.answers = true;
        subject->member.probed_ns = 0;
        subject->misses = 0;
        subject->knows_us = true;
    } else if (subject != nullptr) {
        subject->voucher_id = from_id;
    }
    for (unsigned i = 0; i < PROBES_MAX; i++) {
        struct probe *probe = &swim->probes[i];
        if (probe->number == 0 || probe->number != packet->number ||
            probe->subject_id != packet->subject_id) {
            continue;
        }
        if (from_id == packet->subject_id && subject != nullptr) {
            subject->member.confirmed = true;
        }
        if (probe->for_id != 0) {
            swim_send(swim, probe->for_id, PACKET_TYPE_ACK, probe->for_number, probe->subject_id);
        } else {
            swim->health -= swim->health > 0 ? 1 : 0;
        }
        probe->number = 0;
        return;
    }
}

/* Handles a request to probe a member for `from_id`. If our link to that member is up, replies at
 * once, since a link is better evidence than a probe. */
static void take_ask(struct swim *swim, uint64_t from_id, const struct packet *packet,
                     uint64_t now_ns)
{
    struct swim_entry *subject = swim_entry(swim, packet->subject_id);
    if (subject == nullptr) {
        return;
    }
    if (subject->member.link == SWIM_LINK_UP) {
        swim_send(swim, from_id, PACKET_TYPE_ACK, packet->number, packet->subject_id);
        return;
    }
    struct probe *probe = probe_begin(swim, packet->subject_id, now_ns);
    if (probe != nullptr) {
        probe->for_id = from_id;
        probe->for_number = packet->number;
    }
}

/* Sends a PING to the member and returns the new probe, or NULL if too many are in progress. */
static struct probe *probe_begin(struct swim *swim, uint64_t subject_id, uint64_t now_ns)
{
    for (unsigned i = 0; i < PROBES_MAX; i++) {
        struct probe *probe = &swim->probes[i];
        if (probe->number != 0) {
            continue;
        }
        swim->number_last = swim->number_last == UINT32_MAX ? 1 : swim->number_last + 1;
        *probe = (struct probe){
            .number = swim->number_last,
            .subject_id = subject_id,
            .start_ns = now_ns,
        };
        struct swim_entry *subject = swim_entry(swim, subject_id);
        if (subject != nullptr && subject->member.link == SWIM_LINK_UP &&
            subject->member.probed_ns == 0) {
            subject->member.probed_ns = now_ns;
        }
        swim_send(swim, subject_id, PACKET_TYPE_PING, probe->number, subject_id);
        return probe;
    }
    return nullptr;
}

static void probes_turn(struct swim *swim, uint64_t now_ns)
{
    for (unsigned i = 0; i < PROBES_MAX; i++) {
        struct probe *probe = &swim->probes[i];
        if (probe->number == 0 || now_ns < probe_next_ns(swim, probe)) {
            continue;
        }
        if (probe->for_id != 0) {
            probe->number = 0;
        } else if (!probe->asked_others) {
            ask_others(swim, probe, now_ns);
        } else {
            probe_fail(swim, probe, now_ns);
        }
    }
}

static uint64_t probe_next_ns(const struct swim *swim, const struct probe *probe)
{
    uint64_t wait_ns = SWIM_DIRECT_NS + (probe->asked_others ? SWIM_INDIRECT_NS : 0);
    const struct swim_entry *subject = swim_entry(swim, probe->subject_id);
    return probe->start_ns + wait_ns * swim_timeout_factor(swim, subject);
}

/* Starts the indirect phase of a probe: asks other members to probe the subject. Their timeout
 * counts from now, even if this call is late. The member that last reached the subject is always
 * asked: if few can reach it, a random choice would make it suspect again and again. */
static void ask_others(struct swim *swim, struct probe *probe, uint64_t now_ns)
{
    struct swim_entry *subject = swim_entry(swim, probe->subject_id);
    if (subject != nullptr && ++subject->misses >= MISSES_MAX) {
        subject->member.answers = false;
    }
    probe->start_ns = now_ns - SWIM_DIRECT_NS * swim_timeout_factor(swim, subject);
    probe->asked_others = true;
    uint64_t voucher_id = subject == nullptr ? 0 : subject->voucher_id;
    unsigned asked = 0;
    if (voucher_id != 0) {
        swim_send(swim, voucher_id, PACKET_TYPE_ASK, probe->number, probe->subject_id);
        asked++;
    }
    uint32_t start = (uint32_t)rng_below(&swim->rng, swim->count + 1);
    for (uint32_t i = 0; i < swim->count && asked < OTHERS_ASKED; i++) {
        const struct swim_member *other = &swim->order[(start + i) % swim->count]->member;
        if (other->state != MEMBER_STATE_DEAD && other->id != probe->subject_id &&
            other->id != voucher_id) {
            swim_send(swim, other->id, PACKET_TYPE_ASK, probe->number, probe->subject_id);
            asked++;
        }
    }
}

static void probe_fail(struct swim *swim, struct probe *probe, uint64_t now_ns)
{
    struct swim_entry *subject = swim_entry(swim, probe->subject_id);
    bool received_any = false;
    for (uint32_t i = 0; i < swim->count && !received_any; i++) {
        received_any =
            swim->entries[i]->member.contacted && swim->entries[i]->received_ns >= probe->start_ns;
    }
    probe->number = 0;
    swim->health += !received_any && swim->health < HEALTH_MAX ? 1 : 0;
    if (subject == nullptr) {
        return;
    }
    subject->unanswered = true;
    subject->knows_us = false; /* it may have restarted and forgotten us */
    subject->voucher_id = 0;
    bool is_watched = subject->member.state == MEMBER_STATE_ALIVE && !needs_probes(subject);
    if (subject->member.link != SWIM_LINK_UP && !is_watched) {
        swim_accuse(swim, subject, now_ns);
    }
}

/* Returns true if probing can slow down: every live member has a working link, and has either
 * answered its last probe or missed MISSES_MAX in a row. A link reports a failure at once, so
 * probes then only test whether UDP gets through, which is not urgent. */
static bool links_cover_all(const struct swim *swim)
{
    bool speak = true;
    for (uint32_t i = 0; i < swim->count && speak; i++) {
        const struct swim_entry *entry = swim->entries[i];
        bool known = (entry->misses == 0 && entry->member.answers) || entry->misses >= MISSES_MAX;
        speak = entry->member.state == MEMBER_STATE_DEAD ||
                entry->member.link == SWIM_LINK_INDIRECT ||
                (entry->member.link == SWIM_LINK_UP && known);
    }
    return speak;
}

static void ask_next(struct swim *swim, uint64_t now_ns)
{
    struct swim_entry *entry = swim_entry(swim, swim->urgent_id);
    swim->urgent_id = 0;
    if (entry == nullptr) {
        entry = relinked(swim);
    }
    if (entry == nullptr) {
        entry = successor_due(swim);
    }
    if (entry == nullptr) {
        entry = next_in_order(swim);
    }
    if (entry != nullptr) {
        (void)probe_begin(swim, entry->member.id, now_ns);
    }
}

/* Returns a member whose link is up again but which has not answered a probe since, or NULL. Only a
 * probe shows whether UDP reaches it, and its next regular probe may be two rounds away. The member
 * with the fewest missed probes comes first. */
static struct swim_entry *relinked(const struct swim *swim)
{
    struct swim_entry *found = nullptr;
    for (uint32_t i = 0; i < swim->count; i++) {
        struct swim_entry *entry = swim->entries[i];
        if (entry->member.link == SWIM_LINK_UP && !entry->member.answers &&
            entry->member.state != MEMBER_STATE_DEAD &&
            entry->misses < (found != nullptr ? found->misses : MISSES_MAX)) {
            found = entry;
        }
    }
    return found;
}

/* Returns this node's successor (the live member with the next higher id) if it should get this
 * period's probe, or else NULL. In a large cluster, random probing leaves one member in 150
 * unprobed for five periods. So every other probe goes to the successor, unless a TCP link already
 * watches it, and each member is probed within two periods. A node whose own health score is bad
 * skips this, because it needs all its probes to check every member. */
static struct swim_entry *successor_due(struct swim *swim)
{
    swim->successors_turn = !swim->successors_turn;
    if (!swim->successors_turn || swim->health > 0 || swim_count(swim) < SWIM_RING_MEMBERS_MIN) {
        return nullptr;
    }
    struct swim_entry *successor = swim_successor(swim);
    bool due =
        successor != nullptr && successor->member.link != SWIM_LINK_UP && needs_probes(successor);
    return due ? successor : nullptr;
}

/* Returns the next member that needs probes, or NULL. Each round probes every such member once
 * in a new random order, so none waits longer than two rounds (SWIM, section 4.3). */
static struct swim_entry *next_in_order(struct swim *swim)
{
    for (uint32_t tries = 0; tries <= 2 * swim->count; tries++) {
        if (swim->order_at >= swim->count) {
            swim->order_at = 0;
            for (uint32_t i = swim->count; i > 1; i--) {
                uint32_t k = (uint32_t)rng_below(&swim->rng, i);
                struct swim_entry *moved = swim->order[i - 1];
                swim->order[i - 1] = swim->order[k];
                swim->order[k] = moved;
            }
        }
        if (swim->count > 0 && needs_probes(swim->order[swim->order_at++])) {
            return swim->order[swim->order_at - 1];
        }
    }
    return nullptr;
}

/* Restarts the probes' timeouts and extends the suspicions after this node stalled for `late_ns`,
 * because replies may have arrived in time and still be unread. */
static void forgive(struct swim *swim, uint64_t late_ns, uint64_t now_ns)
{
    for (unsigned i = 0; i < PROBES_MAX; i++) {
        swim->probes[i].start_ns = now_ns;
    }
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &swim->suspects)
    {
        struct swim_member *member = &CONTAINER_OF(link, struct swim_entry, suspect)->member;
        member->since_ns = min_u64(member->since_ns + late_ns, now_ns);
    }
}

/* Returns a random member that `fits`, or NULL if there is none. */
static struct swim_entry *random_member(struct swim *swim, bool (*fits)(const struct swim_entry *))
{
    if (swim->count == 0) {
        return nullptr;
    }
    uint32_t start = (uint32_t)rng_below(&swim->rng, swim->count);
    for (uint32_t i = 0; i < swim->count; i++) {
        struct swim_entry *entry = swim->order[(start + i) % swim->count];
        if (fits(entry)) {
            return entry;
        }
    }
    return nullptr;
}

static bool is_dead(const struct swim_entry *entry)
{
    return entry->member.state == MEMBER_STATE_DEAD;
}

static bool is_living(const struct swim_entry *entry)
{
    return !is_dead(entry);
}

static bool is_direct(const struct swim_entry *entry)
{
    return is_living(entry) && entry->member.link != SWIM_LINK_INDIRECT;
}

/* Returns true for a living member, unless a linked node watches it for this one. */
static bool needs_probes(const struct swim_entry *entry)
{
    return is_direct(entry) || (is_living(entry) && !entry->in_table);
}

/* --- spreading rumours */

static void send_news(struct swim *swim)
{
    for (unsigned i = 0; i < NEWS_RECEIVERS; i++) {
        const struct swim_entry *entry = random_member(swim, is_living);
        if (entry != nullptr) {
            swim_send(swim, entry->member.id, PACKET_TYPE_NEWS, 0, 0);
        }
    }
}

/* Picks a random member for a table exchange, and schedules the next exchange. They are frequent at
 * first, since a node that has just started knows least. */
static void exchange(struct swim *swim, uint64_t now_ns)
{
    swim_forget_old(swim, now_ns);
    const struct swim_entry *entry = random_member(swim, is_direct);
    swim->exchange_id =
        entry == nullptr || entry->member.link == SWIM_LINK_DOWN ? 0 : entry->member.id;
    bool early = swim->exchanges++ < EXCHANGES_EARLY;
    uint64_t pause_ns = early ? EXCHANGE_EARLY_NS : EXCHANGE_NS;
    swim->exchange_ns = now_ns + pause_ns / 2 + rng_below(&swim->rng, pause_ns);
    if (now_ns < swim->recheck_ns) {
        swim->exchange_ns = min_u64(swim->exchange_ns, swim->recheck_ns);
    }
}

static bool next_packet(struct swim *swim, uint64_t now_ns, struct swim_effect *out_effect)
{
    while (swim->parcel_count > 0) {
        const struct parcel *parcel = &swim->parcels[swim->parcel_first];
        swim->parcel_first = (swim->parcel_first + 1) % PARCELS_MAX;
        swim->parcel_count--;
        const struct swim_entry *to = swim_entry(swim, parcel->to_id);
        if (to == nullptr) {
            continue;
        }
        buf_clear(&swim->bytes);
        packet_write(&parcel->packet, &swim->bytes);
        /* First any suspicion of the receiver, so that it can refute it; then our own details. */
        struct rumour rumour = swim_rumour_of(to, false, now_ns);
        if (to->accused && rumour.state == MEMBER_STATE_ALIVE) {
            rumour.state = MEMBER_STATE_SUSPECT;
            rumour.by_id = to->by_id;
        }
        if (rumour.state != MEMBER_STATE_ALIVE) {
            (void)packet_write_rumour(&rumour, &swim->bytes);
        }
        if (!to->knows_us) {
            rumour = swim_rumour_of(&swim->self, true, now_ns);
            (void)packet_write_rumour(&rumour, &swim->bytes);
        }
        write_news(swim, now_ns);
        out_effect->kind = SWIM_EFFECT_KIND_SEND;
        out_effect->member = &to->member;
        out_effect->bytes = buf_slice(&swim->bytes);
        return true;
    }
    return false;
}

/* Appends as many pending rumours as fit in the packet, and moves those to the back of the
 * queue. */
static void write_news(struct swim *swim, uint64_t now_ns)
{
    struct list sent;
    list_init(&sent);
    struct list *link;
    while ((link = list_first(&swim->news)) != nullptr) {
        struct swim_entry *entry = CONTAINER_OF(link, struct swim_entry, news);
        struct rumour rumour =
            swim_rumour_of(entry, entry->member.state == MEMBER_STATE_ALIVE, now_ns);
        if (!packet_write_rumour(&rumour, &swim->bytes)) {
            break;
        }
        list_remove(link);
        if (--entry->transmits_left > 0) {
            list_append(&sent, link);
        }
    }
    while ((link = list_pop(&sent)) != nullptr) {
        list_append(&swim->news, link);
    }
}
