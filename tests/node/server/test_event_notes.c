/* When an event of the log becomes a note of `tenure doctor`, and when that note ends. */
#include "node/server/status/event_notes.h"
#include "tests/unit.h"

#include <stdio.h>
#include <string.h>

#include "node/api/fields.h"

static void record(struct event_notes *notes, const char *event, struct log_field field,
                   uint64_t now_ns)
{
    const struct log_field fields[] = {field, log_text("namespace", "secret")};
    event_notes_record(notes, &(struct log_line){.event = event, fields, 2}, now_ns);
}

/* Returns the text of the only note, or "" if none stands. */
static const char *note_at(const struct event_notes *notes, bool has_cluster, uint64_t now_ns)
{
    static char text[1024];
    struct fields status;
    fields_init(&status);
    event_notes_add_status(notes, has_cluster, now_ns, &status);
    text[0] = '\0';
    if (status.count > 0) {
        assert_int_equal(status.count, 2);
        (void)snprintf(text, sizeof text, "%.*s", (int)status.items[0].text.len,
                       (const char *)status.items[0].text.base);
    }
    fields_deinit(&status);
    return text;
}

UNIT(test_event_notes__of_a_client_stands_from_its_first_event_until_it_is_quiet)
{
    struct event_notes *notes = event_notes_create();
    assert_string_equal(note_at(notes, true, 0), "");
    record(notes, "link_down", log_id("peer", 1), 0);
    record(notes, "login_failed", log_text("why", "revoked\xff\n"), 0);
    assert_string_equal(note_at(notes, true, 3 * NS_PER_S),
                        "A client has failed to log in. Last seen 3 s ago; why: revoked??.");
    assert_string_not_equal(note_at(notes, true, EVENT_NOTES_QUIET_NS - 1), "");
    assert_string_equal(note_at(notes, true, EVENT_NOTES_QUIET_NS), "");
    event_notes_destroy(notes);
}

UNIT(test_event_notes__of_a_peer_stands_only_once_its_event_has_lasted)
{
    struct event_notes *notes = event_notes_create();
    uint64_t now_ns = 0;
    for (unsigned round = 0; round < 2; round++) {
        record(notes, "certificate_unsigned", log_id("peer", 0xab), now_ns);
        now_ns += EVENT_NOTES_LASTING_NS - 1;
        record(notes, "certificate_unsigned", log_id("peer", 0xab), now_ns);
        assert_string_equal(note_at(notes, true, ++now_ns), "");
        record(notes, "certificate_unsigned", log_id("peer", 0xab), now_ns);
        assert_non_null(strstr(note_at(notes, true, now_ns), "; peer: 00000000000000ab."));
        now_ns += EVENT_NOTES_QUIET_NS;
    }
    event_notes_destroy(notes);
}

UNIT(test_event_notes__of_joining_ends_with_the_join)
{
    struct event_notes *notes = event_notes_create();
    record(notes, "replica", log_text("what", "full"), 0);
    record(notes, "join_failed", log_text("what", "event=join_failed status=IO"), 0);
    assert_non_null(strstr(note_at(notes, false, 0), "status=IO"));
    assert_string_equal(note_at(notes, true, 0), "");
    event_notes_destroy(notes);
}
