/* Plays the golden traces against the keeper's core, as the Python client's tests do with its own.
 * Each *.trace file in tests/golden/keeper is one test; the README.md there has their format. */
#include <glob.h>

#include "tests/unit.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client/lease/lease_release.h"
#include "fsm/base/units.h"

#define OWNER     "me"
#define TRACES_MAX 128u
#define LINE_LEN  200u
#define WORDS_MAX 9u
#define TABLE_LEN 64u /* open calls, outputs of one event, keys with news */

enum call_kind {
    CALL_KIND_NONE,
    CALL_KIND_ACQUIRE,
    CALL_KIND_RENEW,
    CALL_KIND_LATE,
    CALL_KIND_RELEASE,
    CALL_KIND_CLAIM,
};

/* "namespace/key", and both parts of it. */
struct place {
    char text[LINE_LEN];
    struct slice ns;
    struct slice key;
};

struct open_call {
    enum call_kind kind;
    char name[2 * LINE_LEN];
    struct place place;
    char meta[LINE_LEN];
    struct lease_set_entry *kept;
    struct held_lease_answer answer;
    struct release release;
};

struct verdict {
    char key[LINE_LEN];
    uint64_t epoch;
};

struct player {
    struct lease_set keeping;
    uint64_t now_ns;
    struct open_call calls[TABLE_LEN];
    struct verdict verdicts[TABLE_LEN];
    char outputs[TABLE_LEN][LINE_LEN]; /* of the last event */
    unsigned output_count;
    unsigned matched; /* of these */
    const char *path;
    unsigned line;
};

/* --- words ------------------------------------------------------------------------------------ */

[[gnu::format(printf, 2, 3)]] static void say(struct player *player, const char *format, ...)
{
    va_list arguments;
    assert_true(player->output_count < TABLE_LEN);
    va_start(arguments, format);
    (void)vsnprintf(player->outputs[player->output_count++], LINE_LEN, format, arguments);
    va_end(arguments);
}

static uint64_t number_of(const char *word)
{
    return strtoull(word, nullptr, 10);
}

static struct position position_of(const char *word)
{
    return (struct position){.index = number_of(word)};
}

static void place_set(struct place *place, const char *text)
{
    (void)snprintf(place->text, sizeof place->text, "%s", text);
    size_t len = strcspn(place->text, "/");
    assert_int_equal(place->text[len], '/');
    place->ns = slice_from(place->text, len);
    place->key = slice_text(place->text + len + 1);
}

static struct place *place_of_kept(struct place *place, const struct lease_set_entry *kept)
{
    char text[LINE_LEN];
    (void)snprintf(text, sizeof text, "%s/%s", (const char *)kept->ns.base,
                   (const char *)kept->key.base);
    place_set(place, text);
    return place;
}

/* KIND INDEX TOKEN OWNER STATE MS_LEFT; what is left out is empty. */
static struct outcome outcome_of(const char *const *words)
{
    struct outcome outcome = {.kind = OUTCOME_KIND_GRANTED};
    while (strcmp(outcome_kind_name(outcome.kind), words[0]) != 0) {
        assert_int_not_equal(outcome.kind++, OUTCOME_KIND_UNKNOWN);
    }
    if (words[3][0] == '\0') {
        outcome.token = number_of(words[2]);
        return outcome;
    }
    outcome.holder =
        (struct holder){.owner = slice_text(words[3]),
                        .state = strcmp(words[4], "own") == 0 ? LEASE_STATE_OWN : LEASE_STATE_DEL,
                        .token = number_of(words[2]),
                        .ms_left = number_of(words[5])};
    return outcome;
}

/* --- open calls ------------------------------------------------------------------------------- */

static struct open_call *find_call(struct player *player, const char *name)
{
    for (unsigned i = 0; i < TABLE_LEN; i++) {
        if (strcmp(player->calls[i].name, name) == 0) {
            return &player->calls[i];
        }
    }
    return nullptr;
}

/* `name` NULL: it is named after its kind and key. */
static struct open_call *open_call(struct player *player, enum call_kind kind, const char *key,
                                   const char *name)
{
    static const char *const prefixes[] = {[CALL_KIND_ACQUIRE] = "",
                                           [CALL_KIND_RENEW] = "renew:",
                                           [CALL_KIND_LATE] = "late:",
                                           [CALL_KIND_RELEASE] = "release:",
                                           [CALL_KIND_CLAIM] = "claim:"};
    struct open_call opened = {.kind = kind,
                               .answer = {.sent_ns = player->now_ns, .owner = slice_text(OWNER)}};
    (void)snprintf(opened.name, sizeof opened.name, "%s%s", prefixes[kind],
                   name != nullptr ? name : key);
    struct open_call *call = find_call(player, "");
    assert_null(find_call(player, opened.name));
    assert_non_null(call);
    *call = opened;
    place_set(&call->place, key);
    return call;
}

static void say_release(struct player *player, const struct open_call *call)
{
    say(player, "release %s %" PRIu64, call->place.text, call->release.token);
}

/* --- events: each gets the words behind its name, and `place` if one of them is a key ----------
 */

static void play_at(struct player *player, const char *const *words, const struct place *)
{
    assert_true(ms_to_ns(number_of(words[0])) >= player->now_ns);
    player->now_ns = ms_to_ns(number_of(words[0]));
}

static void play_acquire(struct player *player, const char *const *words, const struct place *place)
{
    enum lease_set_admission admission =
        lease_set_admission(&player->keeping, place->ns, place->key);
    if (admission != LEASE_SET_ADMISSION_FREE) {
        say(player, admission == LEASE_SET_ADMISSION_WAIT ? "wait" : "reserved");
        return;
    }
    struct open_call *call = open_call(player, CALL_KIND_ACQUIRE, place->text, words[0]);
    const struct lease_set_request wish = {.ns = place->ns,
                                        .key = place->key,
                                        .sent_ns = player->now_ns,
                                        .ttl_ms = number_of(words[2])};
    (void)snprintf(call->meta, sizeof call->meta, "%s", words[3]);
    call->answer.ttl_ms = wish.ttl_ms;
    call->kept = lease_set_acquire(&player->keeping, &wish, &call->answer.number);
}

static void play_answer(struct player *player, const char *const *words, const struct place *)
{
    struct open_call *call = find_call(player, words[0]);
    assert_non_null(call);
    const struct outcome outcome = outcome_of(words + 1);
    const struct lease_set_attached attached = {
        .meta = call->meta[0] != '\0' ? slice_text(call->meta) : (struct slice){0}};
    call->answer.outcome = &outcome;
    call->answer.position = position_of(words[2]);
    if (call->kind == CALL_KIND_ACQUIRE) {
        lease_set_acquired(&player->keeping, call->kept, &call->answer, &attached, player->now_ns);
    } else if (call->kind == CALL_KIND_RENEW) {
        lease_set_renewed(&player->keeping, call->kept, &call->answer, player->now_ns);
    } else if (call->kind == CALL_KIND_LATE) {
        lease_set_late_ended(&player->keeping, call->kept);
    } else if (call->kind == CALL_KIND_CLAIM) {
        lease_set_claimed(&player->keeping, call->kept, &call->answer, player->now_ns);
    } else if (release_retarget(&call->release, &outcome)) {
        say_release(player, call);
        return;
    } else {
        release_end(&player->keeping, &call->release, &call->answer, player->now_ns);
    }
    *call = (struct open_call){0};
}

static void send_renewal(struct player *player, const struct lease_set_batch *batch,
                         struct lease_set_entry *kept)
{
    struct place place;
    const char *key = place_of_kept(&place, kept)->text;
    struct open_call *call = open_call(player, CALL_KIND_RENEW, key, nullptr);
    call->kept = kept;
    call->answer.number = kept->renewal;
    call->answer.ttl_ms = batch->ttl_ms;
    assert_true(slice_equal(kept->ns, batch->entries[0]->ns));
    if (!batch->reestablish) {
        say(player, "renew %s %" PRIu64 " %" PRIu64, key, batch->ttl_ms, kept->token);
        return;
    }
    struct slice meta = kept->meta.len > 0 ? buf_slice(&kept->meta) : slice_text("-");
    say(player, "restore %s %" PRIu64 " %" PRIu64 " %.*s", key, batch->ttl_ms, kept->token,
        (int)meta.len, (const char *)meta.base);
}

static void play_due(struct player *player, const char *const *, const struct place *)
{
    struct lease_set_entry *leases[TABLE_LEN];
    struct lease_set_batch batch = {.entries = leases};
    while (lease_set_due(&player->keeping, player->now_ns, TABLE_LEN, &batch) > 0) {
        for (unsigned i = 0; i < batch.count; i++) {
            send_renewal(player, &batch, leases[i]);
        }
        batch = (struct lease_set_batch){.entries = leases, .joins = true};
    }
    while (lease_set_late(&player->keeping, leases, 1) > 0) {
        struct place late;
        open_call(player, CALL_KIND_LATE, place_of_kept(&late, leases[0])->text, nullptr)->kept =
            leases[0];
        say(player, "late %s %" PRIu64, late.text, leases[0]->leftover);
    }
}

static void play_next(struct player *player, const char *const *, const struct place *)
{
    uint64_t due_ns = lease_set_due_ns(&player->keeping);
    if (due_ns == UINT64_MAX || due_ns <= player->now_ns) {
        say(player, "renew %s", due_ns == UINT64_MAX ? "never" : "now");
    } else {
        say(player, "renew %" PRIu64, ns_to_ms_floor(due_ns));
    }
}

static void play_release(struct player *player, const char *const *words, const struct place *place)
{
    if (lease_set_busy(&player->keeping, place->ns, place->key)) {
        say(player, "wait");
        return;
    }
    struct open_call *call = open_call(player, CALL_KIND_RELEASE, place->text, nullptr);
    call->release = (struct release){.ns = call->place.ns,
                                     .key = call->place.key,
                                     .named = words[1][0] != '\0',
                                     .token = number_of(words[1])};
    if (release_begin(&player->keeping, &call->release)) {
        say_release(player, call);
    } else {
        say(player, "refused");
        *call = (struct open_call){0};
    }
}

static void play_abandon(struct player *player, const char *const *words, const struct place *place)
{
    const struct release release = {.ns = place->ns,
                                    .key = place->key,
                                    .named = words[1][0] != '\0',
                                    .token = number_of(words[1])};
    release_abandon(&player->keeping, &release);
}

static void play_holds(struct player *player, const char *const *, const struct place *place)
{
    const struct lease_set_entry *kept = lease_set_find(&player->keeping, place->ns, place->key);
    if (kept != nullptr && lease_set_believes(kept, player->now_ns)) {
        say(player, "until %" PRIu64, ns_to_ms_floor(held_lease_until_ns(&kept->lease)));
    } else {
        say(player, "no");
    }
}

static struct verdict *verdict_of(struct player *player, const struct place *place)
{
    struct verdict *verdict = player->verdicts;
    while (verdict->key[0] != '\0' && strcmp(verdict->key, place->text) != 0) {
        assert_true(++verdict < player->verdicts + TABLE_LEN);
    }
    memcpy(verdict->key, place->text, sizeof verdict->key);
    return verdict;
}

static void play_news(struct player *player, const char *const *, const struct place *)
{
    static const char *const states[] = {[HELD_LEASE_STATE_NONE] = "none",
                                         [HELD_LEASE_STATE_SAFE] = "safe",
                                         [HELD_LEASE_STATE_JEOPARDY] = "jeopardy",
                                         [HELD_LEASE_STATE_LOST] = "lost"};
    struct lease_set_event news;
    while (lease_set_news(&player->keeping, player->now_ns, &news)) {
        struct place told;
        verdict_of(player, place_of_kept(&told, news.entry))->epoch = news.epoch;
        if (news.state == HELD_LEASE_STATE_LOST && news.is_final) {
            say(player, "final %s %" PRIu64 " %" PRIu64, told.text, news.token, news.present_token);
        } else {
            say(player, "%s %s %" PRIu64, states[news.state], told.text, news.token);
        }
    }
}

static void play_drop(struct player *player, const char *const *, const struct place *place)
{
    struct lease_set_entry *kept =
        lease_set_drop(&player->keeping, place->ns, place->key, verdict_of(player, place)->epoch);
    say(player, kept != nullptr ? "dropped" : "outdated");
    if (kept != nullptr) {
        lease_set_dropped(&player->keeping, kept);
    }
}

static void play_taken(struct player *player, const char *const *words, const struct place *place)
{
    const struct lease_set_loss loss = {.ns = place->ns,
                                        .key = place->key,
                                        .position = position_of(words[1]),
                                        .token = number_of(words[2]),
                                        .owner = slice_text(words[3])};
    lease_set_taken(&player->keeping, &loss, player->now_ns);
}

static void play_doubt(struct player *player, const char *const *words, const struct place *place)
{
    lease_set_suspect(&player->keeping, place->ns, place->key, position_of(words[1]),
                      player->now_ns);
}

static void play_regranted(struct player *player, const char *const *words,
                           const struct place *place)
{
    lease_set_regranted(&player->keeping, place->ns, place->key, position_of(words[1]),
                        player->now_ns);
}

static void play_doubt_all(struct player *player, const char *const *, const struct place *)
{
    lease_set_suspect_all(&player->keeping, player->now_ns);
}

static void play_reserve(struct player *player, const char *const *, const struct place *place)
{
    struct lease_set_entry *kept = lease_set_ask_idle(&player->keeping, place->ns, place->key);
    if (kept != nullptr) {
        lease_set_reserve(&player->keeping, kept);
    } else {
        say(player, "busy");
    }
}

static void play_unreserve(struct player *player, const char *const *, const struct place *place)
{
    lease_set_unreserve(&player->keeping, lease_set_find(&player->keeping, place->ns, place->key));
}

static void play_claim(struct player *player, const char *const *words, const struct place *place)
{
    if (lease_set_busy(&player->keeping, place->ns, place->key)) {
        say(player, "wait");
        return;
    }
    struct open_call *call = open_call(player, CALL_KIND_CLAIM, place->text, nullptr);
    call->kept = lease_set_release(&player->keeping, place->ns, place->key);
    call->answer.ttl_ms = number_of(words[1]);
}

static void play_known(struct player *player, const char *const *, const struct place *)
{
    say(player, "known %zu", player->keeping.all.count);
}

/* Ends the trace before it, too. */
static void play_trace(struct player *player, const char *const *, const struct place *)
{
    for (unsigned i = 0; i < TABLE_LEN; i++) {
        assert_string_equal(player->calls[i].name, "");
    }
    lease_set_deinit(&player->keeping);
    lease_set_init(&player->keeping);
    memset(player->verdicts, 0, sizeof player->verdicts);
    player->now_ns = 1000 * NS_PER_MS;
}

/* --- lines ------------------------------------------------------------------------------------ */

static const struct event {
    const char *name;
    void (*play)(struct player *player, const char *const *words, const struct place *place);
    unsigned key_idx; /* of the word that is a key; 0: none is */
} events[] = {
    {"trace", play_trace, 0},
    {"at", play_at, 0},
    {"acquire", play_acquire, 2},
    {"answer", play_answer, 0},
    {"due", play_due, 0},
    {"next", play_next, 0},
    {"release", play_release, 1},
    {"abandon", play_abandon, 1},
    {"holds", play_holds, 1},
    {"news", play_news, 0},
    {"drop", play_drop, 1},
    {"taken", play_taken, 1},
    {"doubt", play_doubt, 1},
    {"regranted", play_regranted, 1},
    {"doubt_all", play_doubt_all, 0},
    {"reserve", play_reserve, 1},
    {"unreserve", play_unreserve, 1},
    {"claim", play_claim, 1},
    {"known", play_known, 0},
};

static int compare_outputs(const void *a, const void *b)
{
    return strcmp(a, b);
}

/* The next output of the last event is `text`; "": there is none. */
static void expect_output(struct player *player, const char *text)
{
    bool more = player->matched < player->output_count;
    const char *output = more ? player->outputs[player->matched++] : "";
    if (strcmp(output, text) != 0) {
        fail_msg("%s:%u: expected \"%s\", got \"%s\"", player->path, player->line, text, output);
    }
}

static void play_event(struct player *player, char *line)
{
    const char *words[WORDS_MAX];
    struct place place;
    char *rest = nullptr;
    for (unsigned i = 0; i < WORDS_MAX; i++) {
        const char *word = strtok_r(i == 0 ? line : nullptr, " ", &rest);
        words[i] = word != nullptr ? word : "";
    }
    const struct event *event = events;
    while (strcmp(event->name, words[0]) != 0) {
        if (++event == events + sizeof events / sizeof events[0]) {
            fail_msg("%s:%u: there is no event \"%s\"", player->path, player->line, words[0]);
        }
    }
    if (event->key_idx != 0) {
        place_set(&place, words[event->key_idx]);
    }
    expect_output(player, "");
    player->output_count = 0;
    player->matched = 0;
    event->play(player, words + 1, event->key_idx != 0 ? &place : nullptr);
    if (event->play != play_news) {
        qsort(player->outputs, player->output_count, LINE_LEN, compare_outputs);
    }
}

static void play_file(void **state)
{
    static struct player player;
    char line[LINE_LEN + 1];
    player = (struct player){.path = *state};
    lease_set_init(&player.keeping);
    FILE *file = fopen(player.path, "re");
    assert_non_null(file);
    while (fgets(line, sizeof line, file) != nullptr) {
        player.line++;
        line[strcspn(line, "\n")] = '\0';
        if (strncmp(line, "< ", 2) == 0) {
            expect_output(&player, line + 2);
        } else if (line[0] != '\0' && line[0] != '#') {
            play_event(&player, line);
        }
    }
    (void)fclose(file);
    assert_true(player.line > 0);
    expect_output(&player, "");
    play_trace(&player, nullptr, nullptr);
    lease_set_deinit(&player.keeping);
}

/* Each trace file is a test. */
int main(int argc, char **argv)
{
    static glob_t files;
    static char names[TRACES_MAX][LINE_LEN];
    if (glob(unit_source_path("tests/golden/keeper/*.trace"), 0, nullptr, &files) != 0 ||
        files.gl_pathc > TRACES_MAX) {
        (void)fprintf(stderr, "expected 1 to %u traces in tests/golden/keeper\n", TRACES_MAX);
        return 1;
    }
    for (size_t i = 0; i < files.gl_pathc; i++) {
        const char *file = strrchr(files.gl_pathv[i], '/') + 1;
        (void)snprintf(names[i], LINE_LEN, "test_lease_set_traces__%.*s", (int)strcspn(file, "."),
                       file);
        unit_add(0, (struct CMUnitTest){names[i], play_file, nullptr, nullptr, files.gl_pathv[i]});
    }
    return unit_main(argc, argv);
}
