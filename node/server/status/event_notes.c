/* Every client that has logged in may read the status. So a note shows only the fields that its row
 * names, and none of those is a key, an owner, a namespace or a principal. */
#include "node/server/status/event_notes.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "node/api/fields.h"

#define SHOWN_MAX  3u
#define DETAIL_LEN 400u
#define WHAT_LEN   640u

/* Whose fault an event is. */
enum culprit {
    CULPRIT_CLIENT,
    CULPRIT_PEER, /* the note waits for EVENT_NOTES_LASTING_NS */
    CULPRIT_JOIN, /* the note ends as soon as this node has joined */
};

#define NAMES(event) event, "note_" event, "advice_" event

static const struct row {
    const char *event;
    const char *what_field;
    const char *advice_field;
    enum culprit culprit;
    const char *shown[SHOWN_MAX]; /* the fields of the last event that the note repeats */
    const char *what;
    const char *advice;
} rows[] = {
    /* clang-format off */
    {NAMES("login_failed"), CULPRIT_CLIENT, {"address", "why"},
     "A client has failed to log in.",
     "Give the client at that address a valid token from `tenure access token`, or stop it."},
    {NAMES("access_denied"), CULPRIT_CLIENT, {"address", "method"},
     "The access rules have denied a call.",
     "The log event `access_denied` names the principal, the namespace and the missing right. "
     "Correct the client, or add a rule: see access.md."},
    {NAMES("access_audit"), CULPRIT_CLIENT, {"address", "method"},
     "A call was served that the access rules will deny once they are enforced.",
     "The log event `access_audit` names the principal, the namespace and the missing right. Add "
     "a rule before you enforce them: see access.md."},
    {NAMES("wrong_protocol"), CULPRIT_CLIENT, {"address", "api", "http"},
     "A client has talked to the port that is only for the nodes of the cluster.",
     "Point a tenure:// URL at the address `api`, and curl or a health check at `http`. If that "
     "port is off, see remote.md or http.md."},
    {NAMES("api_connection_dropped"), CULPRIT_CLIENT, {"why"},
     "The network port has closed a client's connection.",
     "Look for a client that fails its TLS handshake, does not log in, or stops reading."},
    {NAMES("redis_connection_dropped"), CULPRIT_CLIENT, {"why"},
     "The Redis port has closed a client's connection.",
     "Look for a client or a probe that fails its TLS handshake, does not log in, does not finish "
     "its command, or stops reading."},
    {NAMES("redis_lua_lost"), CULPRIT_CLIENT, {"why", "budget"},
     "The process that runs the scripts of Redis clients was ended, and a script may have failed.",
     "The node starts a new process by itself. If this recurs, find the script that exceeds the "
     "limits in redis-reference.md, \"Scripts\"."},
    {NAMES("link_refused"), CULPRIT_PEER, {"address", "why"},
     "Connections between this node and another keep being refused.",
     "Run `tenure doctor` on the host at that address. Leave its node running if it is a healthy "
     "member: this note ends two minutes after the last refusal. If it was removed or belongs to "
     "another cluster, stop that node."},
    {NAMES("gossip_key_unknown"), CULPRIT_PEER, {"key"},
     "Gossip keeps arriving with a key that this node lacks.",
     "Its sender has that `gossip_key` in `tenure status --all`. Stop the sender if it was removed "
     "or belongs to another cluster. A member gets the new key once it reaches the leader."},
    {NAMES("certificate_unsigned"), CULPRIT_PEER, {"peer"},
     "This node keeps failing to sign a member's certificate.",
     "Run `tenure doctor` on that member, and check the date of both hosts. If your own CA has "
     "expired, run `tenure cluster rotate-authority`."},
    {NAMES("rejoining"), CULPRIT_PEER, {"why"},
     "This ephemeral node keeps losing its membership, and joins again with a new id.",
     "Look for pauses of this host, and for faults of its network."},
    {NAMES("follow_failed"), CULPRIT_PEER, {"what"},
     "This node cannot store that its cluster was recovered, so it takes no part in the cluster.",
     "Fix the reported error of the data directory; the node retries by itself."},
    {NAMES("join_unanswered"), CULPRIT_JOIN, {"addresses", "own"},
     "No member of a cluster answers this node.",
     "Start a member at those addresses, or open its TCP port. If they are wrong or on loopback, "
     "correct the members' --advertise and --listen, and create a new join token."},
    {NAMES("join_waits"), CULPRIT_JOIN, {"address", "why"},
     "A member has answered that it cannot admit this node yet; `why` has its words.",
     "Run `tenure doctor` on the host at that address; this node retries by itself."},
    {NAMES("join_answer_unusable"), CULPRIT_JOIN, {nullptr},
     "The cluster's answer does not match this node's join token.",
     "Create a new join token with `tenure cluster invite`, and restart this node with it."},
    {NAMES("join_failed"), CULPRIT_JOIN, {"what"},
     "This node was admitted, but cannot store its identity.",
     "Fix the reported error of the data directory; the node retries by itself."},
    /* clang-format on */
};

#define ROW_COUNT (sizeof rows / sizeof rows[0])

/* The events of one row since the last quiet period. */
struct streak {
    bool has_begun;
    uint64_t first_ns;
    uint64_t last_ns;
    char detail[DETAIL_LEN]; /* the shown fields of the last event */
};

struct event_notes {
    struct streak streaks[ROW_COUNT];
};

static bool is_going_on(const struct streak *streak, uint64_t now_ns);
static void append_field(const struct log_field *field, char detail[DETAIL_LEN]);

struct event_notes *event_notes_create(void)
{
    return xcalloc(1, sizeof(struct event_notes));
}

void event_notes_destroy(struct event_notes *notes)
{
    free(notes);
}

void event_notes_record(struct event_notes *notes, const struct log_line *line, uint64_t now_ns)
{
    size_t idx = 0;
    while (idx < ROW_COUNT && strcmp(line->event, rows[idx].event) != 0) {
        idx++;
    }
    if (idx == ROW_COUNT) {
        return;
    }
    struct streak *streak = &notes->streaks[idx];
    uint64_t first_ns = is_going_on(streak, now_ns) ? streak->first_ns : now_ns;
    *streak = (struct streak){.has_begun = true, .first_ns = first_ns, .last_ns = now_ns};
    for (unsigned i = 0; i < SHOWN_MAX && rows[idx].shown[i] != nullptr; i++) {
        for (unsigned j = 0; j < line->field_count; j++) {
            if (strcmp(line->fields[j].name, rows[idx].shown[i]) == 0) {
                append_field(&line->fields[j], streak->detail);
            }
        }
    }
}

void event_notes_add_status(const struct event_notes *notes, bool has_cluster, uint64_t now_ns,
                            struct fields *out)
{
    for (size_t i = 0; i < ROW_COUNT; i++) {
        const struct row *row = &rows[i];
        const struct streak *streak = &notes->streaks[i];
        bool is_brief = streak->last_ns - streak->first_ns < EVENT_NOTES_LASTING_NS;
        if (!is_going_on(streak, now_ns) || (row->culprit == CULPRIT_PEER && is_brief) ||
            (row->culprit == CULPRIT_JOIN && has_cluster)) {
            continue;
        }
        char what[WHAT_LEN];
        (void)snprintf(what, sizeof what, "%s Last seen %u s ago%s.", row->what,
                       (unsigned)((now_ns - streak->last_ns) / NS_PER_S), streak->detail);
        fields_add_text(out, row->what_field, what);
        fields_add_text(out, row->advice_field, row->advice);
    }
}

static bool is_going_on(const struct streak *streak, uint64_t now_ns)
{
    return streak->has_begun && now_ns - streak->last_ns < EVENT_NOTES_QUIET_NS;
}

/* Appends "; NAME: VALUE" for a string or an id. A peer or a client may have chosen the bytes, and
 * a status must be valid UTF-8, so any that is not printable ASCII becomes a question mark. */
static void append_field(const struct log_field *field, char detail[DETAIL_LEN])
{
    size_t len = strlen(detail);
    if (field->kind == LOG_FIELD_KIND_ID) {
        (void)snprintf(detail + len, DETAIL_LEN - len, "; %s: %016llx", field->name,
                       (unsigned long long)field->number);
    } else if (field->text.len > 0) {
        (void)snprintf(detail + len, DETAIL_LEN - len, "; %s: %.*s", field->name,
                       (int)min_u64(field->text.len, DETAIL_LEN), (const char *)field->text.base);
    }
    for (; detail[len] != '\0'; len++) {
        if (detail[len] < ' ' || detail[len] > '~') {
            detail[len] = '?';
        }
    }
}
