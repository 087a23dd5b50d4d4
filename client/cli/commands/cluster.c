/* cluster init, transfer, remove, replace and leave, and the printing of replies that are
 * tables. */
#include "client/cli/cli.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "client/cli/commands/doctor.h"
#include "client/cli/commands/members.h"
#include "client/cli/screen.h"
#include "client/cli/wait_notice.h"

#define ID_LEN      16u   /* hexadecimal digits of a member's id */
#define COLUMNS_MAX 32u   /* the most columns that a table shows */
#define PEM_LEN_MAX 8192u /* the longest PEM file that a node accepts, in bytes */

/* Default timeout of a reconfiguration, in which a standby may first have to catch up and be
 * promoted to voter. */
#define RECONFIG_DEADLINE_MS 30000u

typedef enum tenure_error cluster_call(struct tenure_client *client,
                                       const struct tenure_cluster_call *call,
                                       struct tenure_reply **out_reply,
                                       struct tenure_failure *out_failure);

static enum exit_code reconfigure(struct cli *cli, cluster_call *ask, size_t ids_min,
                                  size_t ids_max);
static enum exit_code init_cluster(const struct cli *cli, const struct tenure_cluster_call *call);
static void print_next_after_init(const struct cli *cli);
static void put_names(const struct tenure_reply *members, const char *text, char *out, size_t len);
static const char *name_of(const struct tenure_reply *members, const char *id);
static char *read_text(const char *path);
static void show_table(const struct tenure_reply *reply);
static void print_cell(FILE *out, const struct tenure_field *field);
static size_t width_of(const struct tenure_field *field);

enum exit_code command_cluster_init(struct cli *cli)
{
    const struct options *options = &cli->options;
    struct tenure_cluster_call call = {
        .voters = options->voters,
        .has_token_floor = options->has_token_floor,
        .token_floor = options->token_floor,
    };
    if (!no_args(cli)) {
        return EXIT_CODE_USAGE;
    }
    if ((options->ca_cert == nullptr) != (options->ca_key == nullptr)) {
        return usage_error(cli, "give both --ca-cert and --ca-key, or neither", nullptr);
    }
    char *cert = options->ca_cert == nullptr ? nullptr : read_text(options->ca_cert);
    char *key = cert == nullptr ? nullptr : read_text(options->ca_key);
    call.ca_cert = cert;
    call.ca_key = key;
    enum exit_code code = EXIT_CODE_USAGE; /* for an unreadable file, already reported */
    if (options->ca_cert != nullptr && key == nullptr) {
        free(cert);
        return code;
    }
    code = init_cluster(cli, &call);
    if (key != nullptr) {
        explicit_bzero(key, strlen(key));
    }
    free(cert);
    free(key);
    return code;
}

static enum exit_code init_cluster(const struct cli *cli, const struct tenure_cluster_call *call)
{
    struct tenure_reply *before = nullptr;
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if ((screen_is_used(cli) &&
         tenure_status(cli->client, nullptr, &before, &failure) != TENURE_ERROR_NONE) ||
        tenure_cluster_init(cli->client, call, &reply, &failure) != TENURE_ERROR_NONE) {
        tenure_reply_free(before);
        return report_failure(cli, &failure);
    }
    if (before == nullptr) {
        show_fields(cli, reply);
    } else {
        const char *name = reply_text(before, "name");
        bool is_new = reply_text(before, "cluster_id")[0] == '\0';
        if (name[0] != '\0') {
            print_name(stdout, name);
        } else {
            print_text(stdout, "This node");
        }
        fputs(is_new ? " has created the cluster " : " already belongs to the cluster ", stdout);
        print_text(stdout, reply_text(reply, "cluster_id"));
        puts(is_new ? ", and is its first voter." : "; nothing was changed.");
    }
    tenure_reply_free(before);
    tenure_reply_free(reply);
    print_next_after_init(cli);
    return EXIT_CODE_DONE;
}

static void print_next_after_init(const struct cli *cli)
{
    struct tenure_reply *status = nullptr;
    if (cli->options.json ||
        tenure_status(cli->client, nullptr, &status, nullptr) != TENURE_ERROR_NONE) {
        return;
    }
    uint64_t wanted = reply_number(status, "voters_designed");
    uint64_t missing = sub_or_zero_u64(wanted, max_u64(reply_number(status, "members"), 1));
    (void)fflush(stdout);
    doctor_warn_of_addresses(status);
    if (missing == 0) {
        fputs("Next, check the cluster:\n  tenure status\n", stderr);
    } else if (reply_number(status, "tls") != 0) {
        fprintf(stderr,
                "Next, create a join token for the other nodes:\n"
                "  (umask 077; tenure cluster invite --uses %llu > join-token)\n",
                (unsigned long long)missing);
    } else {
        fputs("Next, start the other nodes, with the --no-tls and any --insecure-network of this "
              "one:\n  tenured --no-tls --join ",
              stderr);
        print_text(stderr, reply_text(status, "address"));
        fputs(" --advertise ADDRESS:PORT\n", stderr);
    }
    tenure_reply_free(status);
}

/* Reads a PEM file, or standard input for "-", into a new string. Prints an error and returns NULL
 * on failure. */
static char *read_text(const char *path)
{
    char *text = calloc(1, PEM_LEN_MAX + 2);
    FILE *file = strcmp(path, "-") == 0 ? stdin : fopen(path, "re");
    if (file == stdin && isatty(STDIN_FILENO)) {
        wait_notice_print("PEM text; Ctrl-D ends it");
    }
    size_t len = text == nullptr || file == nullptr ? 0 : fread(text, 1, PEM_LEN_MAX + 1, file);
    const char *why = file == nullptr || ferror(file) != 0 ? strerror(errno)
                      : len == 0                           ? "is empty"
                      : len > PEM_LEN_MAX                  ? "is longer than 8192 bytes"
                                                           : nullptr;
    if (file != nullptr && file != stdin) {
        (void)fclose(file);
    }
    if (why != nullptr) {
        complain(path, why);
        free(text);
        text = nullptr;
    }
    return text;
}

enum exit_code command_cluster_transfer(struct cli *cli)
{
    return reconfigure(cli, tenure_cluster_transfer, 0, 1);
}

enum exit_code command_cluster_remove(struct cli *cli)
{
    enum exit_code code = reconfigure(cli, tenure_cluster_remove, 1, 1);
    if (code == EXIT_CODE_DONE && !cli->options.dry_run && !cli->options.json) {
        (void)fflush(stdout);
        fputs("Its TLS keys stay valid until `tenure cluster rotate-authority --new-root`: see "
              "security.md, Shut a node out.\n",
              stderr);
    }
    return code;
}

enum exit_code command_cluster_replace(struct cli *cli)
{
    return reconfigure(cli, tenure_cluster_replace, 1, 1);
}

enum exit_code command_cluster_leave(struct cli *cli)
{
    if (!no_args(cli)) {
        return EXIT_CODE_USAGE;
    }
    bool asks = !cli->options.dry_run && screen_should_ask(cli);
    enum exit_code code = asks ? members_confirm_leave(cli) : EXIT_CODE_DONE;
    return code == EXIT_CODE_DONE ? reconfigure(cli, tenure_cluster_leave, 0, 0) : code;
}

/* Runs a reconfiguration command, whose arguments name `ids_min` to `ids_max` members, and prints
 * the leader's description of the result. */
static enum exit_code reconfigure(struct cli *cli, cluster_call *ask, size_t ids_min,
                                  size_t ids_max)
{
    const struct options *options = &cli->options;
    struct tenure_cluster_call call = {
        .deadline_ms = options->has_deadline ? options->deadline_ms : RECONFIG_DEADLINE_MS,
        .force = options->force,
        .dry_run = options->dry_run,
    };
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (options->arg_count < ids_min) {
        return usage_error(cli, "name a member by its name or id", nullptr);
    }
    if (options->arg_count > ids_max) {
        return usage_error(cli, "unexpected argument", options->args[ids_max]);
    }
    enum exit_code code = options->arg_count == 1
                              ? members_resolve(cli, options->args[0], &call.node_id)
                              : EXIT_CODE_DONE;
    if (code != EXIT_CODE_DONE) {
        return code;
    }
    /* Read first, since a removed member has no name any more. */
    struct tenure_reply *members = nullptr;
    if (screen_is_used(cli) &&
        tenure_members(cli->client, nullptr, &members, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    char text[sizeof failure.message];
    if (ask(cli->client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        if (members != nullptr) {
            put_names(members, failure.message, text, sizeof text);
            memcpy(failure.message, text, strlen(text) + 1);
        }
        code = report_failure(cli, &failure);
    } else if (members != nullptr) {
        put_names(members, reply_text(reply, "text"), text, sizeof text);
        print_text(stdout, text);
        fputc('\n', stdout);
    } else {
        show_fields(cli, reply);
    }
    tenure_reply_free(members);
    tenure_reply_free(reply);
    return code;
}

/* Copies the leader's message `text` to `out`, replacing each member's id with its name. */
static void put_names(const struct tenure_reply *members, const char *text, char *out, size_t len)
{
    size_t used = 0;
    out[0] = '\0';
    while (*text != '\0' && used < len) {
        size_t word_len = max_u64(strspn(text, "0123456789abcdef"), 1);
        const char *name = word_len == ID_LEN ? name_of(members, text) : nullptr;
        int added = name != nullptr ? snprintf(out + used, len - used, "%s", name)
                                    : snprintf(out + used, len - used, "%.*s", (int)word_len, text);
        used += (size_t)added;
        text += word_len;
    }
}

/* Returns the name of the member with this id, or NULL if it has none or shares it with another. */
static const char *name_of(const struct tenure_reply *members, const char *id)
{
    const char *name = "";
    size_t count = 0;
    for (size_t i = 0; i < reply_row_count(members); i++) {
        struct tenure_reply row = reply_row(members, i);
        name = strncmp(reply_text(&row, "id"), id, ID_LEN) == 0 ? reply_text(&row, "name") : name;
    }
    for (size_t i = 0; i < reply_row_count(members); i++) {
        struct tenure_reply row = reply_row(members, i);
        count += strcmp(reply_text(&row, "name"), name) == 0 ? 1 : 0;
    }
    return name[0] != '\0' && count == 1 ? name : nullptr;
}

void show_rows(const struct cli *cli, const char *name, const struct tenure_reply *reply)
{
    if (!cli->options.json) {
        show_table(reply);
        return;
    }
    json_t *rows = json_array();
    for (size_t at = 0; reply->row_len > 0 && at < reply->field_count; at += reply->row_len) {
        json_t *row = json_object();
        for (size_t i = 0; i < reply->row_len; i++) {
            const struct tenure_field *field = &reply->fields[at + i];
            json_set(row, field->name, json_of_field(field));
        }
        json_array_append_new(rows, row);
    }
    json_t *object = json_object();
    json_set(object, name, rows);
    json_print(object);
}

/* Returns how many columns to print. A last column `ephemeral` is left out unless a row has it set,
 * because scripts count columns. */
static size_t count_columns(const struct tenure_reply *reply)
{
    bool needed = reply->field_count == 0;
    for (size_t end = reply->row_len; end > 0 && end <= reply->field_count; end += reply->row_len) {
        const struct tenure_field *last = &reply->fields[end - 1];
        needed = needed || strcmp(last->name, "ephemeral") != 0 || last->number != 0;
    }
    return needed || reply->row_len == 0 ? reply->row_len : reply->row_len - 1;
}

/* Prints the reply's rows as a table, with each column as wide as its widest cell. */
static void show_table(const struct tenure_reply *reply)
{
    size_t columns = min_u64(count_columns(reply), COLUMNS_MAX);
    size_t widths[COLUMNS_MAX] = {0};
    if (columns == 0) {
        return;
    }
    for (size_t at = 0; at < reply->field_count; at += reply->row_len) {
        for (size_t i = 0; i < columns; i++) {
            size_t width = width_of(&reply->fields[at + i]);
            size_t name = strlen(reply->fields[at + i].name);
            width = name > width ? name : width;
            widths[i] = width > widths[i] ? width : widths[i];
        }
    }
    for (size_t i = 0; i < columns; i++) {
        print_text(stdout, reply->fields[i].name);
        size_t len = strlen(reply->fields[i].name);
        printf("%*s", i + 1 == columns ? 1 : (int)(widths[i] - len + 2),
               i + 1 == columns ? "\n" : "");
    }
    for (size_t at = 0; at < reply->field_count; at += reply->row_len) {
        for (size_t i = 0; i < columns; i++) {
            const struct tenure_field *field = &reply->fields[at + i];
            print_cell(stdout, field);
            printf("%*s", i + 1 == columns ? 1 : (int)(widths[i] - width_of(field) + 2),
                   i + 1 == columns ? "\n" : "");
        }
    }
}

static void print_cell(FILE *out, const struct tenure_field *field)
{
    if (field->text != nullptr) {
        print_name(out, field->text);
    } else {
        print_field_value(out, field);
    }
}

/* Returns the printed length of a field in bytes, including quotes and escapes. */
static size_t width_of(const struct tenure_field *field)
{
    char *text = nullptr;
    size_t len = 0;
    FILE *memory = open_memstream(&text, &len);
    if (memory != nullptr) {
        print_cell(memory, field);
        (void)fclose(memory);
    }
    free(text);
    return len;
}

bool parse_id(const char *text, uint64_t *out_id)
{
    uint64_t id = 0;
    if (strlen(text) != ID_LEN || strspn(text, "0123456789abcdef") != ID_LEN) {
        return false;
    }
    for (size_t i = 0; i < ID_LEN; i++) {
        unsigned digit = (unsigned char)text[i];
        id = id << 4 | (digit <= '9' ? digit - '0' : digit - 'a' + 10u);
    }
    *out_id = id;
    return true;
}
