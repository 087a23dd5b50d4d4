/* Has one function for each kind of request, which checks in turn everything that could prevent
 * it. */
#include "node/membership/reconfig_plan.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "fsm/base/check.h"
#include "fsm/base/phrases.h"

#define RULE_TRANSFER_TARGET "must be a voter of this cluster"
#define RULE_VOTER           RULE_TRANSFER_TARGET ", and not the leader"
#define RULE_MEMBER          "must be a member of this cluster"
#define RULE_LEADER          "must not be the leader: " PHRASE_TRANSFER_FIRST
#define RULE_REACHABLE                                                                             \
    "must be unreachable: run `tenure cluster leave` on a running member, or remove it with "      \
    "--force"
#define RULE_HEALTHY "must be unreachable or far behind: this one is neither"

/* The voters and possible replacements that would remain if one member lost its vote. */
struct rest {
    unsigned voters;
    unsigned healthy;
    /* A standby that can be promoted at once; NULL: none. */
    const struct roles_member *replacement;
    /* A member that can be promoted after catching up; NULL: none. */
    const struct roles_member *next;
    /* One of the remaining voters that is unhealthy; NULL: none. */
    const struct roles_member *lost;
};

static void validate_transfer(const struct reconfig_request *request, const struct roles_view *view,
                              uint64_t term, struct reconfig_verdict *out);
static void validate_remove(const struct reconfig_request *request, const struct roles_view *view,
                            struct reconfig_verdict *out);
static void validate_replace(const struct reconfig_request *request, const struct roles_view *view,
                             struct reconfig_verdict *out);
static void validate_leave(const struct reconfig_request *request, const struct roles_view *view,
                           struct reconfig_verdict *out);
static void validate_stop(const struct reconfig_request *request, const struct roles_view *view,
                          struct reconfig_verdict *out);
static void let_go(const struct reconfig_request *request, const struct roles_view *view,
                   struct reconfig_verdict *out);
static const struct roles_member *find(const struct roles_view *view, uint64_t id);
static void see_rest(const struct roles_view *view, uint64_t without_id, struct rest *out);
static void refuse_reconfig(struct reconfig_verdict *out, const char *rule);
[[gnu::format(printf, 2, 3)]] static void hinder(struct reconfig_verdict *out, const char *format,
                                                 ...);
[[gnu::format(printf, 3, 4)]] static void say(struct reconfig_verdict *out,
                                              enum reconfig_state state, const char *format, ...);

void reconfig_validate(const struct reconfig_request *request, const struct roles_view *view,
                       uint64_t term, struct reconfig_verdict *out_verdict)
{
    *out_verdict = (struct reconfig_verdict){0};
    switch (request->kind) {
    case RECONFIG_KIND_TRANSFER:
        validate_transfer(request, view, term, out_verdict);
        break;
    case RECONFIG_KIND_REMOVE:
        validate_remove(request, view, out_verdict);
        break;
    case RECONFIG_KIND_REPLACE:
        validate_replace(request, view, out_verdict);
        break;
    case RECONFIG_KIND_LEAVE:
        validate_leave(request, view, out_verdict);
        break;
    case RECONFIG_KIND_STOP:
        validate_stop(request, view, out_verdict);
        break;
    }
    if (request->dry_run && out_verdict->status == STATUS_OK &&
        out_verdict->state != RECONFIG_STATE_DONE) {
        out_verdict->step = RECONFIG_STEP_NONE;
        out_verdict->state = RECONFIG_STATE_PLANNED;
        char planned[RECONFIG_TEXT_LEN];
        (void)snprintf(planned, sizeof planned, "it can be done: %.200s", out_verdict->text);
        memcpy(out_verdict->text, planned, sizeof planned);
    }
}

/* Returns the ephemeral or permanent spare, as `ephemeral` says, that has been dead longest and for
 * at least `dead_ns`. Returns 0 if there is none. */
static uint64_t longest_dead(const struct roles_view *view, bool ephemeral, uint64_t dead_ns)
{
    const struct roles_member *found = nullptr;
    for (unsigned i = 0; i < view->count; i++) {
        const struct roles_member *member = &view->members[i];
        if (member->role == ROLE_SPARE && node_id_is_ephemeral(member->id) == ephemeral &&
            member->dead_ns >= dead_ns && (found == nullptr || member->dead_ns > found->dead_ns)) {
            found = member;
        }
    }
    return found == nullptr ? 0 : found->id;
}

uint64_t reconfig_member_to_evict(const struct roles_view *view, uint64_t joiner_id)
{
    uint64_t id = longest_dead(view, true, 1);
    id = id != 0 ? id : longest_dead(view, false, RECONFIG_DEAD_NS);
    return id != 0 || node_id_is_ephemeral(joiner_id) ? id : longest_dead(view, true, 0);
}

uint64_t reconfig_dead_ephemeral(const struct roles_view *view)
{
    return longest_dead(view, true, RECONFIG_EPHEMERAL_DEAD_NS);
}

/* Returns a sentence that says why leadership cannot go to the voter `replacement`. NULL stands for
 * no suitable voter at all. */
static const char *why_not_transfer_target(const struct roles_member *replacement)
{
    if (replacement == nullptr) {
        return "no other voter is reachable and up to date, so none can become the leader";
    }
    if (!replacement->reachable) {
        return "that voter is unreachable";
    }
    return replacement->isolated ? "most other voters can't reach that voter"
                                 : "that voter is behind: it has just come back, or can't write";
}

/* Validates a request to transfer leadership. The request ends as soon as a leader of a new term
 * answers it. It also ends, as failed, if the original leader serves again: the transfer is not
 * retried, because no client is served during an attempt. */
static void validate_transfer(const struct reconfig_request *request, const struct roles_view *view,
                              uint64_t term, struct reconfig_verdict *out)
{
    if (request->term != 0 && request->term != term && !request->dry_run) {
        say(out, RECONFIG_STATE_DONE, "%016" PRIx64 " leads now", view->self_id);
        if (request->id != 0 && request->id != view->self_id) {
            out->status = STATUS_HINDERED;
        }
        return;
    }
    if (request->begun && !request->dry_run) {
        hinder(out, "%016" PRIx64 " still leads: no other voter took over", view->self_id);
        return;
    }
    if (request->id == view->self_id) {
        say(out, RECONFIG_STATE_DONE, "%016" PRIx64 " leads already", view->self_id);
        return;
    }
    const struct roles_member *target = find(view, request->id);
    if (request->id != 0 && (target == nullptr || target->role != ROLE_VOTER)) {
        refuse_reconfig(out, RULE_TRANSFER_TARGET);
        return;
    }
    for (unsigned i = 0; i < view->count && request->id == 0; i++) {
        const struct roles_member *member = &view->members[i];
        if (member->id != view->self_id && member->role == ROLE_VOTER && roles_healthy(member)) {
            target = member;
        }
    }
    if (target == nullptr || !roles_healthy(target)) {
        hinder(out, "%s", why_not_transfer_target(target));
        return;
    }
    out->step = RECONFIG_STEP_TRANSFER;
    if (request->id == 0) {
        say(out, RECONFIG_STATE_UNDER_WAY, "%016" PRIx64 " hands leadership to another voter",
            view->self_id);
    } else {
        say(out, RECONFIG_STATE_UNDER_WAY, "%016" PRIx64 " hands leadership to %016" PRIx64,
            view->self_id, target->id);
    }
}

static void validate_remove(const struct reconfig_request *request, const struct roles_view *view,
                            struct reconfig_verdict *out)
{
    const struct roles_member *member = find(view, request->id);
    if (member == nullptr && request->begun) {
        say(out, RECONFIG_STATE_DONE, "%016" PRIx64 " is no longer a member", request->id);
    } else if (member == nullptr && request->term != 0) {
        say(out, RECONFIG_STATE_DONE, "%016" PRIx64 " is not a member; nothing to do", request->id);
    } else if (member == nullptr) {
        refuse_reconfig(out, RULE_MEMBER);
    } else if (member->id == view->self_id) {
        refuse_reconfig(out, RULE_LEADER);
    } else if (member->reachable && !request->force && !request->begun) {
        refuse_reconfig(out, RULE_REACHABLE);
    } else {
        let_go(request, view, out);
    }
}

static void validate_replace(const struct reconfig_request *request, const struct roles_view *view,
                             struct reconfig_verdict *out)
{
    const struct roles_member *member = find(view, request->id);
    bool votes = member != nullptr && member->role == ROLE_VOTER;
    struct rest rest;
    see_rest(view, request->id, &rest);
    if (!votes && request->begun) {
        say(out, RECONFIG_STATE_DONE, "%016" PRIx64 " is no longer a voter; there are %u voters",
            request->id, rest.voters);
    } else if (!votes && request->term != 0) {
        say(out, RECONFIG_STATE_DONE, "%016" PRIx64 " is not a voter; there are %u voters",
            request->id, rest.voters);
    } else if (!votes || member->id == view->self_id) {
        refuse_reconfig(out, RULE_VOTER);
    } else if (roles_healthy(member) && !request->begun) {
        refuse_reconfig(out, RULE_HEALTHY);
    } else if (rest.replacement == nullptr && !request->begun) {
        hinder(out, "no standby is reachable and up to date, so none can replace it as a voter");
    } else {
        let_go(request, view, out);
    }
}

/* Validates a member's request to leave. The verdict is never DONE: the request ends only when a
 * leader that a quorum has confirmed tells the node that it is no longer a member (role_notice.h).
 * A deposed leader may not know of a member, which would then stop and yet stay in the
 * configuration permanently. */
static void validate_leave(const struct reconfig_request *request, const struct roles_view *view,
                           struct reconfig_verdict *out)
{
    const struct roles_member *member = find(view, request->id);
    struct rest rest;
    see_rest(view, request->id, &rest);
    if (member == nullptr) {
        out->step = RECONFIG_STEP_NOTIFY;
        say(out, RECONFIG_STATE_UNDER_WAY,
            "a majority has to confirm that %016" PRIx64 " is no longer a member", request->id);
    } else if (view->count == 1) {
        hinder(out, "this node is the only member: stop it instead");
    } else if (member->id == view->self_id && rest.voters == 0 && rest.replacement == nullptr) {
        hinder(out, "no other member has the whole log yet; wait until one has caught up");
    } else {
        let_go(request, view, out);
        bool can_transfer = member->id == view->self_id && rest.healthy > 0;
        out->step = can_transfer && out->status == STATUS_OK ? RECONFIG_STEP_TRANSFER : out->step;
    }
}

/* Decides whether a member may stop now. A voter waits while roles.h can give its vote to another
 * member. It also waits while the number of voters is even, since the quorum is then larger than
 * usual. A leader first transfers leadership, because it cannot demote itself. */
static void validate_stop(const struct reconfig_request *request, const struct roles_view *view,
                          struct reconfig_verdict *out)
{
    const struct roles_member *member = find(view, request->id);
    if (member == nullptr || member->role != ROLE_VOTER) {
        say(out, RECONFIG_STATE_DONE, "%016" PRIx64 " has no vote", request->id);
        return;
    }
    unsigned voters = 0;
    bool has_successor = false;
    bool can_transfer = false;
    for (unsigned i = 0; i < view->count; i++) {
        const struct roles_member *other = &view->members[i];
        voters += other->role == ROLE_VOTER ? 1 : 0;
        has_successor |= roles_is_on_its_way(view, other);
        can_transfer |= roles_may_lead(view, other);
    }
    if (voters % 2 != 0 && !(roles_hands_over(member) && has_successor)) {
        say(out, RECONFIG_STATE_DONE, "%016" PRIx64 " keeps its vote: %s", member->id,
            member->listed ? "bootstrap_expect lists it" : "no other member can take it");
        return;
    }
    if (member->id == view->self_id && can_transfer && roles_hands_over(member)) {
        out->step = RECONFIG_STEP_TRANSFER;
    }
    say(out, RECONFIG_STATE_UNDER_WAY, "%016" PRIx64 " waits for a change of voters", member->id);
}

/* Chooses the next step for a member that is being removed, replaced or is leaving: demote it if it
 * votes, otherwise remove it. Refuses with HINDERED if too few voters would remain. */
static void let_go(const struct reconfig_request *request, const struct roles_view *view,
                   struct reconfig_verdict *out)
{
    const struct roles_member *member = find(view, request->id);
    if (member->role != ROLE_VOTER) {
        out->step = RECONFIG_STEP_REMOVE;
        say(out, RECONFIG_STATE_UNDER_WAY, "%016" PRIx64 ", which does not vote, is being removed",
            member->id);
        return;
    }
    struct rest rest;
    see_rest(view, request->id, &rest);
    unsigned voters = rest.voters + (rest.replacement != nullptr ? 1 : 0);
    unsigned within_reach = rest.healthy + (rest.replacement != nullptr ? 1 : 0);
    if (within_reach <= voters / 2) {
        hinder(out,
               "of the %u voters that would remain %u can be reached and are up to date, and %u "
               "are needed: start %016" PRIx64 " first",
               voters, within_reach, voters / 2 + 1, rest.lost == nullptr ? 0 : rest.lost->id);
        return;
    }
    /* An even number of voters does not last (roles.h). */
    unsigned left = rest.voters == 0 ? 0 : (rest.voters - 1) / 2 * 2 + 1;
    bool alone = rest.replacement == nullptr && rest.next == nullptr;
    if (alone && request->kind != RECONFIG_KIND_LEAVE && !request->force &&
        left < view->voters_wanted / 2 + 1) {
        hinder(out,
               "no standby can replace it, and of %u configured voters only %u would remain: "
               "leases would be stored on too few disks. Add a node first, or use --force",
               view->voters_wanted, left);
        return;
    }
    out->step = RECONFIG_STEP_DEMOTE;
    if (alone) {
        say(out, RECONFIG_STATE_UNDER_WAY,
            "%016" PRIx64 " is demoted without a replacement; voters that remain: %u", member->id,
            left);
    } else if (rest.replacement != nullptr) {
        say(out, RECONFIG_STATE_UNDER_WAY, "%016" PRIx64 " becomes a voter in place of %016" PRIx64,
            rest.replacement->id, member->id);
    } else {
        say(out, RECONFIG_STATE_UNDER_WAY,
            "%016" PRIx64 " is catching up to become a voter in place of %016" PRIx64,
            rest.next->id, member->id);
    }
}

static const struct roles_member *find(const struct roles_view *view, uint64_t id)
{
    for (unsigned i = 0; i < view->count; i++) {
        if (view->members[i].id == id) {
            return &view->members[i];
        }
    }
    return nullptr;
}

static void see_rest(const struct roles_view *view, uint64_t without_id, struct rest *out)
{
    *out = (struct rest){0};
    for (unsigned i = 0; i < view->count; i++) {
        const struct roles_member *member = &view->members[i];
        if (member->id == without_id) {
            continue;
        }
        if (member->role == ROLE_VOTER) {
            out->voters++;
            out->healthy += roles_healthy(member) ? 1 : 0;
            out->lost = roles_healthy(member) ? out->lost : member;
        } else if (member->role == ROLE_STANDBY && roles_healthy(member) &&
                   roles_may_come(view, member)) {
            out->replacement = member;
        } else if (roles_may_come(view, member)) {
            out->next = member;
        }
    }
}

/* Refuses the request as INVALID, because the named member breaks `rule`. */
static void refuse_reconfig(struct reconfig_verdict *out, const char *rule)
{
    out->status = STATUS_INVALID;
    (void)snprintf(out->text, sizeof out->text, "%s", rule);
}

/* Refuses the request as HINDERED, which means not possible now, with a formatted explanation. */
static void hinder(struct reconfig_verdict *out, const char *format, ...)
{
    out->status = STATUS_HINDERED;
    va_list args;
    va_start(args, format);
    (void)vsnprintf(out->text, sizeof out->text, format, args);
    va_end(args);
}

static void say(struct reconfig_verdict *out, enum reconfig_state state, const char *format, ...)
{
    out->state = state;
    va_list args;
    va_start(args, format);
    (void)vsnprintf(out->text, sizeof out->text, format, args);
    va_end(args);
}
