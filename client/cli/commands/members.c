/* cluster members, and members by name. */
#include "client/cli/commands/members.h"

#include <ctype.h>
#include <string.h>

#include "client/cli/screen.h"

static void print_members(const struct tenure_reply *members);
static size_t match_members(const struct tenure_reply *members, const char *word, bool by_prefix,
                            size_t *out_idx);
static bool is_name_prefix(const char *word, const char *name);

enum exit_code command_cluster_members(struct cli *cli)
{
    struct tenure_reply *members = nullptr;
    struct tenure_failure failure;
    if (!no_args(cli)) {
        return EXIT_CODE_USAGE;
    }
    if (tenure_members(cli->client, nullptr, &members, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    if (screen_is_used(cli)) {
        print_members(members);
    } else {
        show_rows(cli, "members", members);
    }
    tenure_reply_free(members);
    return EXIT_CODE_DONE;
}

enum exit_code members_resolve(const struct cli *cli, const char *word, uint64_t *out_id)
{
    if (parse_id(word, out_id)) {
        return EXIT_CODE_DONE;
    }
    if (word[0] == '\0') {
        return usage_error(cli, "NODE is empty", nullptr);
    }
    struct tenure_reply *members = nullptr;
    struct tenure_failure failure;
    if (tenure_members(cli->client, nullptr, &members, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    size_t idx = 0;
    size_t count = match_members(members, word, false, &idx);
    count = count > 0 ? count : match_members(members, word, true, &idx);
    struct tenure_reply row = count == 1 ? reply_row(members, idx) : (struct tenure_reply){0};
    enum exit_code code = EXIT_CODE_DONE;
    if (!parse_id(reply_text(&row, "id"), out_id)) {
        code = usage_error(
            cli, count > 1 ? "several members match, so give an id" : "no member matches", word);
        fputs("`tenure cluster members` lists the names and ids.\n", stderr);
    }
    tenure_reply_free(members);
    return code;
}

enum exit_code members_confirm_leave(const struct cli *cli)
{
    struct tenure_reply *members = nullptr;
    struct tenure_failure failure;
    if (tenure_members(cli->client, nullptr, &members, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    size_t voters = 0;
    bool is_self_voter = false;
    bool has_successor = false;
    for (size_t i = 0; i < reply_row_count(members); i++) {
        struct tenure_reply row = reply_row(members, i);
        bool is_voter = strcmp(reply_text(&row, "role"), "voter") == 0;
        voters += is_voter ? 1 : 0;
        is_self_voter |= is_voter && reply_number(&row, "self") != 0;
        has_successor |= !is_voter && reply_number(&row, "ephemeral") == 0 &&
                         strcmp(reply_text(&row, "state"), "up") == 0;
    }
    tenure_reply_free(members);
    if (voters != 3 || !is_self_voter || has_successor) {
        return EXIT_CODE_DONE;
    }
    return screen_confirm("No standby can replace this node, so the cluster would drop from 3 "
                          "voters to 1 and survive no failure. Leave anyway?")
               ? EXIT_CODE_DONE
               : EXIT_CODE_REFUSED;
}

static void print_members(const struct tenure_reply *members)
{
    static const char *const headings[] = {
        "NAME", "ID", "ADDRESS", "ROLE", "STATE", "FOR", "LAG", "VERSION", "NOTES", nullptr,
    };
    if (reply_row_count(members) == 0) {
        complain("no members: this node belongs to no cluster yet", nullptr);
    }
    struct table *table = table_create(headings);
    for (size_t i = 0; i < reply_row_count(members); i++) {
        struct tenure_reply row = reply_row(members, i);
        const char *state = reply_text(&row, "state");
        bool is_up = strcmp(state, "up") == 0;
        table_add(table, COLOUR_NONE, reply_text(&row, "name"));
        table_add(table, COLOUR_NONE, reply_text(&row, "id"));
        table_add(table, COLOUR_NONE, reply_text(&row, "address"));
        table_add(table, COLOUR_NONE,
                  reply_number(&row, "leader") != 0 ? "leader" : reply_text(&row, "role"));
        enum colour alarm = strcmp(state, "down") == 0 ? COLOUR_RED : COLOUR_YELLOW;
        table_add(table, is_up ? COLOUR_GREEN : alarm, state);
        table_add(table, COLOUR_NONE,
                  duration_rough(reply_number(&row, "since_s") * MS_PER_S).text);
        const struct tenure_field *lag = reply_field(&row, "lag_entries");
        if (lag != nullptr && lag->text == nullptr) {
            table_add_number(table, lag->number);
        } else {
            table_add(table, COLOUR_NONE, "");
        }
        table_add(table, COLOUR_NONE, reply_text(&row, "version"));
        char notes[sizeof ",self,ephemeral,plaintext,old-keys"] = "";
        (void)snprintf(notes, sizeof notes, "%s%s%s%s", reply_number(&row, "self") ? ",self" : "",
                       reply_number(&row, "ephemeral") ? ",ephemeral" : "",
                       is_up && reply_number(&row, "tls") == 0 ? ",plaintext" : "",
                       reply_number(&row, "old_keys") ? ",old-keys" : "");
        table_add(table, COLOUR_NONE, notes + 1);
    }
    table_destroy(table);
}

/* Returns how many members have the name `word` or, with `by_prefix`, an id or a name that begins
 * with it. Sets *out_idx to the row of the last match. */
static size_t match_members(const struct tenure_reply *members, const char *word, bool by_prefix,
                            size_t *out_idx)
{
    size_t count = 0;
    for (size_t i = 0; i < reply_row_count(members); i++) {
        struct tenure_reply row = reply_row(members, i);
        const char *name = reply_text(&row, "name");
        bool is_id_prefix = strncmp(reply_text(&row, "id"), word, strlen(word)) == 0;
        if (by_prefix ? is_id_prefix || is_name_prefix(word, name) : strcmp(word, name) == 0) {
            *out_idx = i;
            count++;
        }
    }
    return count;
}

/* Returns true if `word` is a prefix of `name` that does not end inside a number. A repeated
 * `cluster remove node1` must not remove node10. */
static bool is_name_prefix(const char *word, const char *name)
{
    size_t len = strlen(word);
    return strncmp(name, word, len) == 0 &&
           !(isdigit((unsigned char)name[len - 1]) && isdigit((unsigned char)name[len]));
}
