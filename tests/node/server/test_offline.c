/* What tenured does to files: which words it takes, what it answers people and programs, and its
 * exit codes. What becomes of the files is test_recovery's. */
#include "node/os/wall_clock.h"
#include "node/server/offline.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "fsm/snapshot/snapshot.h"
#include "node/cluster/superseded.h"
#include "node/cluster/trust/credentials.h"
#include "node/os/atomic_file.h"
#include "tests/unit.h"

#define WORDS_MAX 12u
#define TEXT_LEN  4096u

#define NO_WAIT " --wait-for-holders=0s"

struct place {
    char dir[64];
    char snapshot[96];
    char data[96];
    char out[TEXT_LEN]; /* what the last run has printed */
    char err[TEXT_LEN];
};

static void read_back(FILE *file, int stream, int kept, char *out_text)
{
    (void)dup2(kept, stream);
    (void)close(kept);
    rewind(file);
    size_t len = fread(out_text, 1, TEXT_LEN - 1, file);
    out_text[len] = '\0';
    (void)fclose(file);
}

/* The command line is `words`, cut at blanks. */
static enum node_exit run(struct place *place, const char *words)
{
    char line[512];
    char *argv[WORDS_MAX] = {(char[]){"tenured"}};
    int argc = 1;
    (void)snprintf(line, sizeof line, "%s", words);
    for (char *at = line, *word = nullptr; (word = strsep(&at, " ")) != nullptr;) {
        argv[argc++] = word;
    }
    assert_true(offline_asked(argc, argv));
    (void)fflush(stdout);
    int kept_out = dup(STDOUT_FILENO);
    int kept_err = dup(STDERR_FILENO);
    FILE *out = tmpfile();
    FILE *err = tmpfile();
    assert_true(out != nullptr && err != nullptr);
    (void)dup2(fileno(out), STDOUT_FILENO);
    (void)dup2(fileno(err), STDERR_FILENO);
    enum node_exit code = offline_run(argc, argv);
    (void)fflush(stdout);
    read_back(out, STDOUT_FILENO, kept_out, place->out);
    read_back(err, STDERR_FILENO, kept_err, place->err);
    return code;
}

/* `format` has one %s, for the path. */
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wformat-nonliteral"
static enum node_exit run_on(struct place *place, const char *format, const char *path)
{
    char words[512];
    (void)snprintf(words, sizeof words, format, path);
    return run(place, words);
}
#pragma GCC diagnostic pop

static void expect(const char *text, const char *part)
{
    if (strstr(text, part) == nullptr) {
        fail_msg("no \"%s\" in: %s", part, text);
    }
}

static void write_file(const char *path, struct slice bytes)
{
    FILE *file = fopen(path, "wb");
    assert_non_null(file);
    assert_int_equal(fwrite(bytes.base, 1, bytes.len, file), bytes.len);
    assert_int_equal(fclose(file), 0);
}

/* Returns the id of the node that they belong to. */
static uint64_t read_credentials(const char *path, struct credentials *out_credentials)
{
    struct buf text;
    bool absent = false;
    buf_init(&text, CREDENTIALS_TEXT_LEN_MAX);
    credentials_init(out_credentials);
    assert_int_equal(atomic_file_read(path, &text, &absent), STATUS_OK);
    assert_int_equal(credentials_read(buf_slice(&text), out_credentials), STATUS_OK);
    buf_deinit(&text);
    return credentials_node_id(out_credentials);
}

/* A snapshot of a cluster that was born, and nothing else. */
static int set_up(void **state)
{
    struct place *place = calloc(1, sizeof *place);
    assert_non_null(place);
    (void)snprintf(place->dir, sizeof place->dir, "/var/tmp/tenure-offline-XXXXXX");
    assert_non_null(mkdtemp(place->dir));
    (void)snprintf(place->snapshot, sizeof place->snapshot, "%s/snapshot", place->dir);
    (void)snprintf(place->data, sizeof place->data, "%s/data", place->dir);
    struct command birth = {
        .op = {.kind = OP_KIND_BOOTSTRAP,
               .identity = {.id = {0xab}, .generation = 1, .generation_random = 7},
               .token_floor = 1000,
               .settings = settings_default()},
    };
    const struct entry entry = {.commands = &birth, .command_count = 1};
    struct fsm *fsm = fsm_create();
    struct buf bytes;
    fsm_apply(fsm, 2, &entry, nullptr, nullptr);
    buf_init(&bytes, 1u << 20);
    snapshot_encode(fsm, &bytes);
    write_file(place->snapshot, buf_slice(&bytes));
    buf_deinit(&bytes);
    fsm_destroy(fsm);
    *state = place;
    return 0;
}

static int tear_down(void **state)
{
    struct place *place = *state;
    char command[128];
    (void)snprintf(command, sizeof command, "rm -r %s", place->dir);
    assert_int_equal(system(command), 0);
    free(place);
    return 0;
}

UNIT(test_offline__is_asked_for_by_three_words)
{
    char *node[] = {"tenured", "--data", "recover", "--voters=3"};
    char *inspects[] = {"tenured", "--json", "--inspect=x"};
    char *longer[] = {"tenured", "--inspector", "x"};
    assert_false(offline_asked(4, node));
    assert_true(offline_asked(3, inspects));
    assert_false(offline_asked(3, longer));
}

UNIT_WITH(test_offline__what_means_nothing_is_refused, set_up, tear_down)
{
    struct place *place = *state;
    static const char *const lines[][2] = {
        {"--inspect", "needs a value"},
        {"--inspect=", "needs a value"},
        {"--inspect x --inspect y", "given twice"},
        {"--inspect x --recover y", "does not go with"},
        {"--inspect x --data y", "does not go with"},
        {"--inspect x --yes-i-know", "does not go with"},
        {"--restore x --dry-run", "does not go with"},
        {"--restore x --voters 3", "--voters: not an option here"},
        {"--recover x --dry-run=yes", "takes no value"},
        {"--restore x --token-floor 1x", "must be 0..2^62"},
        {"--restore x --token-floor 4611686018427387905", "must be 0..2^62"},
        {"--restore x --token-floor 18446744073709551617", "must be 0..2^62"},
        {"--restore x --wait-for-holders 30", "a duration in 0s..24h"},
        {"--restore x --wait-for-holders 25h", "a duration in 0s..24h"},
        {"--recover x", "--dry-run"}, /* and it is not there to be looked at */
    };
    for (size_t i = 0; i < sizeof lines / sizeof lines[0]; i++) {
        assert_int_equal(run(place, lines[i][0]), NODE_EXIT_CONFIG);
        expect(place->err, lines[i][1]);
        assert_string_equal(place->out, "");
    }
    assert_int_equal(run(place, "--inspect x --voters 3 --json"), NODE_EXIT_CONFIG);
    expect(place->out, "{\"error\": {\"code\": \"INVALID\", \"status\": \"INVALID\"");
}

UNIT_WITH(test_offline__inspects_a_snapshot, set_up, tear_down)
{
    struct place *place = *state;
    assert_int_equal(run_on(place, "--inspect %s", place->snapshot), NODE_EXIT_STOPPED);
    expect(place->out, "format_version: 1\n");
    expect(place->out, "cluster_id: ab000000000000000000000000000000\ngeneration: 1\nindex: 2\n");
    assert_int_equal(run_on(place, "--json --inspect %s", place->snapshot), NODE_EXIT_STOPPED);
    expect(place->out, "{\"format_version\": 1, ");
    expect(place->out, "\"token\": 1000, ");
    assert_int_equal(place->out[strlen(place->out) - 2], '}');
}

UNIT_WITH(test_offline__a_damaged_snapshot_is_refused, set_up, tear_down)
{
    struct place *place = *state;
    assert_int_equal(truncate(place->snapshot, 40), 0);
    assert_int_equal(run_on(place, "--inspect %s", place->snapshot), NODE_EXIT_REFUSED);
    expect(place->err, place->snapshot);
    char line[512];
    (void)snprintf(line, sizeof line, "--restore %s" NO_WAIT " --data %s", place->snapshot,
                   place->data);
    assert_int_equal(run(place, line), NODE_EXIT_REFUSED);
    assert_int_not_equal(access(place->data, F_OK), 0);
    write_file(place->snapshot, slice_from("", 0));
    assert_int_equal(run_on(place, "--inspect %s", place->snapshot), NODE_EXIT_REFUSED);
    assert_int_equal(run_on(place, "--inspect %s/none", place->dir), NODE_EXIT_REFUSED);
    expect(place->err, "No such file or directory");
}

UNIT_WITH(test_offline__restores_then_recovers, set_up, tear_down)
{
    struct place *place = *state;
    char line[512];
    (void)snprintf(line, sizeof line, "--restore %s" NO_WAIT " --data %s --token-floor",
                   place->snapshot, place->data);
    char with_floor[600];
    (void)snprintf(with_floor, sizeof with_floor, "%s 1000", line);
    assert_int_equal(run(place, with_floor), NODE_EXIT_CONFIG); /* it would raise nothing */
    expect(place->err, "1000 is not above the last token 1000");
    (void)snprintf(with_floor, sizeof with_floor, "%s 1001", line);
    uint64_t generation = 0;
    (void)mkdir(place->data, 0700);
    superseded_mark(place->data, SUPERSEDED_OLDER, 7); /* of a node that was here before */
    assert_int_equal(run(place, with_floor), NODE_EXIT_STOPPED);
    assert_int_equal(superseded_read(place->data, &generation), SUPERSEDED_NOT);
    expect(place->out, "generation: 1\n");
    assert_null(strstr(place->out, "cluster_id: ab00"));
    assert_int_equal(run(place, with_floor), NODE_EXIT_REFUSED); /* there is a cluster now */

    assert_int_equal(run_on(place, "--recover %s", place->data), NODE_EXIT_CONFIG);
    superseded_mark(place->data, SUPERSEDED_OLDER, 7);
    assert_int_equal(run_on(place, "--recover %s --yes-i-know" NO_WAIT, place->data),
                     NODE_EXIT_REFUSED);
    expect(place->err, "continues as generation 7 without this node");
    superseded_mark(place->data, SUPERSEDED_TWICE, 1); /* a person has chosen this one */
    assert_int_equal(run_on(place, "--recover %s --dry-run", place->data), NODE_EXIT_STOPPED);
    assert_int_equal(superseded_read(place->data, &generation), SUPERSEDED_TWICE);
    assert_int_equal(generation, 1);
    expect(place->out, "generation: 1\n");
    expect(place->out, "recovered: no\n");
    /* A recovered cluster has the newer table, and may have seen fewer terms. */
    expect(place->err, "highest generation, then the highest term, then the highest");
    assert_int_equal(run_on(place, "--json --recover %s --yes-i-know" NO_WAIT, place->data),
                     NODE_EXIT_STOPPED);
    expect(place->out, "\"generation\": 2, ");
    assert_int_equal(superseded_read(place->data, &generation), SUPERSEDED_NOT);
    expect(place->out, "\"recovered\": true, \"left_behind\": []}");
    assert_int_equal(run_on(place, "--inspect %s", place->data), NODE_EXIT_STOPPED);
    expect(place->out, "generation: 2\n");
}

#define MARGIN (UINT64_C(1) << 33)
#define EXACT  (UINT64_C(1) << 53)

/* Runs the restore, or the recovery, and returns the token that it prints. A floor of 0 is none. */
static uint64_t token_after(struct place *place, bool is_restore, uint64_t floor)
{
    char option[64] = "";
    char line[600];
    if (floor != 0) {
        (void)snprintf(option, sizeof option, " --token-floor %llu", (unsigned long long)floor);
    }
    (void)snprintf(line, sizeof line, "%s%s %s %s%s" NO_WAIT,
                   is_restore ? "--restore " : "--yes-i-know", is_restore ? place->snapshot : "",
                   is_restore ? "--data" : "--recover", place->data, option);
    assert_int_equal(run(place, line), NODE_EXIT_STOPPED);
    expect(place->out, "\ntoken: ");
    return strtoull(strstr(place->out, "\ntoken: ") + strlen("\ntoken: "), nullptr, 10);
}

UNIT_WITH(test_offline__a_floor_by_hand_gets_a_margin, set_up, tear_down)
{
    struct place *place = *state;
    assert_true(token_after(place, true, 1001) > 1001 + MARGIN);
    /* The margin stops at the wall clock, or the next loss would take the tokens backwards. */
    uint64_t clock = token_floor_now();
    uint64_t token = token_after(place, false, clock - MARGIN / 2);
    assert_in_range(token, clock, token_floor_now() + 1);
    uint64_t ahead = token_floor_now() + MARGIN / 2;
    token = token_after(place, false, ahead);
    assert_true(token > ahead + MARGIN);
    /* Now the state is ahead of the clock, and only the margin is above its lost tokens. */
    assert_true(token_after(place, false, token + 1) > token + MARGIN);
    /* A floor that has been passed is refused. Two restores could otherwise give the same token. */
    assert_int_equal(run_on(place, "--recover %s --yes-i-know" NO_WAIT, place->data),
                     NODE_EXIT_CONFIG);
}

UNIT_WITH(test_offline__the_clock_soon_passes_a_floor_just_ahead, set_up, tear_down)
{
    const uint64_t tokens_per_ms = 1024;
    uint64_t floor = token_floor_now() + 1000 * tokens_per_ms;
    assert_in_range(token_after(*state, true, floor), floor, floor + 100 * tokens_per_ms);
}

UNIT_WITH(test_offline__the_margin_shrinks_before_a_bound, set_up, tear_down)
{
    struct place *place = *state;
    assert_in_range(token_after(place, true, EXACT - 16 * MARGIN), EXACT - 15 * MARGIN,
                    EXACT - 15 * MARGIN + 1);
    assert_in_range(token_after(place, false, EXACT - 16000), EXACT - 15000, EXACT - 14999);
    /* An origin and a grant follow, whose token is the last one below 2^53. */
    assert_int_equal(token_after(place, false, EXACT - 4), EXACT - 3);
    assert_true(token_after(place, false, EXACT + 1) > EXACT + MARGIN);
    assert_true(token_after(place, false, TOKEN_FLOOR_MAX - 1000) < TOKEN_FLOOR_MAX);
    assert_int_equal(token_after(place, false, TOKEN_FLOOR_MAX), TOKEN_FLOOR_MAX + 1);
}

UNIT_WITH(test_offline__a_restore_first_warns_of_the_old_cluster, set_up, tear_down)
{
    struct place *place = *state;
    char line[512];
    (void)snprintf(line, sizeof line, "--restore %s" NO_WAIT " --data %s", place->snapshot,
                   place->data);
    assert_int_equal(run(place, line), NODE_EXIT_STOPPED);
    assert_ptr_equal(strstr(place->err, "This is a new cluster. Stop every node of the old one"),
                     place->err);
    expect(place->err, "replacing-a-node.md");
    expect(place->err, "\nLeases kept, each for a full TTL: 0.\n");
    assert_ptr_equal(strstr(place->out, "cluster_id: "), place->out);
}

UNIT_WITH(test_offline__a_dry_run_admits_a_repair, set_up, tear_down)
{
    struct place *place = *state;
    char line[512];
    (void)snprintf(line, sizeof line, "--restore %s" NO_WAIT " --data %s", place->snapshot,
                   place->data);
    assert_int_equal(run(place, line), NODE_EXIT_STOPPED);
    (void)snprintf(line, sizeof line, "%s/raft/snapshot-9-9-9.meta", place->data);
    write_file(line, slice_text("a crash came before the snapshot itself"));
    assert_int_equal(run_on(place, "--recover %s --dry-run", place->data), NODE_EXIT_STOPPED);
    expect(place->out, "files_mended: 1\n");
    assert_null(strstr(place->err, "Nothing was changed"));
    expect(place->err, "were repaired");
    assert_int_equal(run_on(place, "--recover %s --dry-run", place->data), NODE_EXIT_STOPPED);
    expect(place->out, "files_mended: 0\n");
    expect(place->err, "Nothing was changed. Run this on every survivor");
}

/* Whatever the survivor had been given, it lets others in. */
UNIT_WITH(test_offline__a_recovered_node_can_sign, set_up, tear_down)
{
    struct place *place = *state;
    char path[256];
    char line[512];
    (void)snprintf(line, sizeof line, "--restore %s" NO_WAIT " --data %s", place->snapshot,
                   place->data);
    assert_int_equal(run(place, line), NODE_EXIT_STOPPED);
    (void)snprintf(path, sizeof path, "%s/credentials", place->data);
    struct credentials credentials;
    uint64_t node_id = read_credentials(path, &credentials);
    assert_true(credentials.ca_key.len > 0);
    struct buf text;
    buf_init(&text, CREDENTIALS_TEXT_LEN_MAX);
    credentials_write(&credentials, CREDENTIALS_PART_ALL & ~CREDENTIALS_PART_SIGNING, &text);
    write_file(path, buf_slice(&text));
    buf_deinit(&text);
    credentials_deinit(&credentials);

    assert_int_equal(run_on(place, "--recover %s --yes-i-know" NO_WAIT, place->data),
                     NODE_EXIT_STOPPED);
    assert_int_equal(read_credentials(path, &credentials), node_id);
    assert_true(credentials.ca_key.len > 0);
    credentials_deinit(&credentials);
}

/* Hazard K15: what root has done here must not keep the node's user from starting. */
UNIT_WITH(test_offline__root_works_as_the_owner, set_up, tear_down)
{
    struct place *place = *state;
    const uid_t owner = 65534;
    if (geteuid() != 0) {
        skip();
    }
    assert_int_equal(chmod(place->snapshot, 0600), 0);
    assert_int_equal(mkdir(place->data, 0700), 0);
    assert_int_equal(chown(place->data, owner, owner), 0);
    assert_int_equal(chmod(place->dir, 0755), 0);
    char line[512];
    (void)snprintf(line, sizeof line, "--restore %s" NO_WAIT " --data %s", place->snapshot,
                   place->data);
    pid_t child = fork(); /* nobody becomes root again */
    assert_true(child >= 0);
    if (child == 0) {
        _exit((int)run(place, line));
    }
    int status = 0;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
    char path[128];
    struct stat about;
    (void)snprintf(path, sizeof path, "%s/identity", place->data);
    assert_int_equal(stat(path, &about), 0);
    assert_int_equal(about.st_uid, owner);
}
