/* access: the rules, credentials and quotas of the cluster's access policy. */
#include "client/cli/cli.h"

#include <errno.h>
#include <inttypes.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client/cli/output_file.h"
#include "client/cli/screen.h"

typedef enum tenure_error (*access_verb)(struct tenure_client *client,
                                         const struct tenure_access_call *call,
                                         struct tenure_reply **out_reply,
                                         struct tenure_failure *out_failure);

static enum exit_code change(struct cli *cli, const struct tenure_access_call *call,
                             const char *if_absent);
static enum exit_code change_binding(struct cli *cli, bool binds);
static enum exit_code make_token(struct cli *cli, const char *path);
static bool save_token(const struct cli *cli, struct output_file *file,
                       const struct tenure_reply *reply);
static enum exit_code refuse_file(const struct cli *cli, const char *path, const char *rest);
static enum exit_code show(struct cli *cli, access_verb verb);

enum exit_code command_access_grant(struct cli *cli)
{
    const struct options *options = &cli->options;
    if (options->arg_count != 3) {
        return usage_error(cli, "name a principal, a role and a namespace; quote a * in it",
                           nullptr);
    }
    const struct tenure_access_call call = {
        .action = "grant",
        .principal = options->args[0],
        .value = options->args[1],
        .ns = options->args[2],
        .owner_prefix = options->owner_prefix,
    };
    return change(cli, &call, nullptr);
}

enum exit_code command_access_revoke(struct cli *cli)
{
    const struct options *options = &cli->options;
    if (options->arg_count != 2) {
        return usage_error(cli, "name a principal and the namespace of its rule", nullptr);
    }
    const struct tenure_access_call call = {
        .action = "revoke", .principal = options->args[0], .ns = options->args[1]};
    return change(cli, &call, "there is no such rule; name the namespace as it was granted");
}

enum exit_code command_access_bind(struct cli *cli)
{
    return change_binding(cli, true);
}

enum exit_code command_access_unbind(struct cli *cli)
{
    return change_binding(cli, false);
}

enum exit_code command_access_remove(struct cli *cli)
{
    if (cli->options.arg_count != 1) {
        return usage_error(cli, "name one principal", nullptr);
    }
    const struct tenure_access_call call = {.action = "remove", .principal = cli->options.args[0]};
    return change(cli, &call, "there is no such principal");
}

enum exit_code command_access_token(struct cli *cli)
{
    const struct options *options = &cli->options;
    if (options->revoke != nullptr && options->arg_count == 0) {
        const struct tenure_access_call call = {.action = "revoke_token", .value = options->revoke};
        return change(cli, &call, "there is no such token");
    }
    if (options->revoke != nullptr || options->arg_count < 1 || options->arg_count > 2) {
        return usage_error(cli, "name a principal and perhaps a file, or only --revoke ID",
                           nullptr);
    }
    return make_token(cli, options->arg_count == 2 ? options->args[1] : "-");
}

enum exit_code command_access_mode(struct cli *cli)
{
    if (cli->options.arg_count != 1) {
        return usage_error(cli, "name a mode: off, audit or enforce", nullptr);
    }
    const struct tenure_access_call call = {.action = "mode", .value = cli->options.args[0]};
    return change(cli, &call, nullptr);
}

enum exit_code command_access_quota(struct cli *cli)
{
    const struct options *options = &cli->options;
    if (options->arg_count != 1 || (options->leases != nullptr) == options->remove) {
        return usage_error(cli, "name one namespace, and either --leases N or --remove", nullptr);
    }
    const struct tenure_access_call call = {
        .action = "quota", .ns = options->args[0], .value = options->leases};
    return change(cli, &call, options->remove ? "there is no such quota" : nullptr);
}

enum exit_code command_access_show(struct cli *cli)
{
    return show(cli, tenure_access_show);
}

enum exit_code command_access_whoami(struct cli *cli)
{
    return show(cli, tenure_whoami);
}

/* Makes one change. `if_absent` is the complaint if there was nothing to remove: a mistyped
 * revocation must not look like one that has worked. It is NULL for a change that adds. */
static enum exit_code change(struct cli *cli, const struct tenure_access_call *call,
                             const char *if_absent)
{
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (tenure_access_change(cli->client, call, &reply, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    bool changed = reply_number(reply, "count") > 0;
    if (cli->options.json) {
        show_fields(cli, reply);
    } else if (changed || if_absent == nullptr) {
        printf("%s version=%" PRIu64 "\n", changed ? "changed" : "unchanged",
               reply_number(reply, "version"));
    }
    tenure_reply_free(reply);
    if (!changed && if_absent != nullptr) {
        complain(if_absent, nullptr);
        return EXIT_CODE_REFUSED;
    }
    return EXIT_CODE_DONE;
}

static enum exit_code change_binding(struct cli *cli, bool binds)
{
    const struct options *options = &cli->options;
    if (options->arg_count != 1 || (options->uid != nullptr) == (options->gid != nullptr)) {
        return usage_error(cli, "name one principal, and either --uid N or --gid N", nullptr);
    }
    const struct tenure_access_call call = {
        .action = options->uid != nullptr ? (binds ? "bind_uid" : "unbind_uid")
                                          : (binds ? "bind_gid" : "unbind_gid"),
        .principal = options->args[0],
        .value = options->uid != nullptr ? options->uid : options->gid,
    };
    return change(cli, &call, binds ? nullptr : "there is no such binding");
}

/* The file is opened first, so that a bad path costs no token. A token that cannot be saved is
 * revoked, since a principal has room for only a few. */
static enum exit_code make_token(struct cli *cli, const char *path)
{
    bool prints = names_standard_output(path);
    struct output_file *file = prints && cli->options.json ? nullptr : output_file_open(path);
    if (file == nullptr && !(prints && cli->options.json)) {
        return refuse_file(cli, path, "");
    }
    struct tenure_access_call call = {.principal = cli->options.args[0]};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    enum exit_code code = EXIT_CODE_DONE;
    if (tenure_access_token(cli->client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        code = report_failure(cli, &failure);
    } else if (!save_token(cli, file, reply)) {
        int error = errno;
        struct tenure_reply *revoked = nullptr;
        call = (struct tenure_access_call){.action = "revoke_token",
                                           .value = reply_text(reply, "token_id")};
        bool is_gone =
            tenure_access_change(cli->client, &call, &revoked, &failure) == TENURE_ERROR_NONE;
        tenure_reply_free(revoked);
        errno = error;
        code = refuse_file(cli, path, is_gone ? "" : "; revoke the new token");
    } else if (!cli->options.json) {
        fprintf(stderr, "Made token %s. It is a secret, and cannot be shown again.\n",
                reply_text(reply, "token_id"));
    }
    if (code == EXIT_CODE_UNKNOWN) {
        complain("if `tenure access show` lists a new token, revoke it", nullptr);
    }
    struct stat about;
    if (code == EXIT_CODE_DONE && prints && fstat(STDOUT_FILENO, &about) == 0 &&
        S_ISREG(about.st_mode) && (about.st_mode & S_IROTH) != 0) {
        complain("every user may read that file; name it as an argument to get mode 0600", nullptr);
    }
    if (file != nullptr) {
        output_file_close(file);
    }
    tenure_reply_free(reply);
    return code;
}

/* Writes the token file to `file`, or into the JSON output if that is NULL. */
static bool save_token(const struct cli *cli, struct output_file *file,
                       const struct tenure_reply *reply)
{
    const char *text = reply_text(reply, "token_file");
    if (file != nullptr &&
        !(output_file_write(file, text, strlen(text)) && output_file_commit(file))) {
        return false;
    }
    if (cli->options.json) {
        json_t *object = json_object();
        json_set(object, "version", json_number(reply_number(reply, "version")));
        json_set(object, "token_id", json_text(reply_text(reply, "token_id")));
        if (file == nullptr) {
            json_set(object, "token_file", json_text(text));
        }
        json_print(object);
    }
    return file != nullptr || (fflush(stdout) == 0 && !ferror(stdout));
}

static enum exit_code refuse_file(const struct cli *cli, const char *path, const char *rest)
{
    struct tenure_failure failure = {.error = TENURE_ERROR_INVALID, .status = "INVALID"};
    (void)snprintf(failure.message, sizeof failure.message, "cannot write %.300s: %s%s", path,
                   strerror(errno), rest);
    return report_failure(cli, &failure);
}

/* Prints the rows of a policy: a table at a terminal, and in a pipe one line of words for each. */
static enum exit_code show(struct cli *cli, access_verb verb)
{
    static const char *const headings[] = {"KIND",         "PRINCIPAL", "NAMESPACE", "VALUE",
                                           "OWNER PREFIX", "LAST USED", nullptr};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (!no_args(cli)) {
        return EXIT_CODE_USAGE;
    }
    if (verb(cli->client, nullptr, &reply, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    if (cli->options.json) {
        show_rows(cli, "policy", reply);
        tenure_reply_free(reply);
        return EXIT_CODE_DONE;
    }
    static const char *const names[] = {"kind",  "principal",    "namespace",
                                        "value", "owner_prefix", "last_used"};
    struct table *table = screen_is_used(cli) ? table_create(headings) : nullptr;
    /* A line in a pipe has no last use, because scripts count on its words. */
    size_t count = sizeof names / sizeof names[0] - (table == nullptr ? 1 : 0);
    for (size_t i = 0; i < reply_row_count(reply); i++) {
        struct tenure_reply row = reply_row(reply, i);
        for (size_t column = 0; column < count; column++) {
            const char *text = reply_text(&row, names[column]);
            if (table != nullptr && text[0] == '\0') {
                table_add_words(table, "");
            } else if (table != nullptr) {
                table_add(table, COLOUR_NONE, text);
            } else if (text[0] != '\0') {
                fputs(column > 0 ? " " : "", stdout);
                print_name(stdout, text);
            }
        }
        fputs(table == nullptr ? "\n" : "", stdout);
    }
    table_destroy(table);
    tenure_reply_free(reply);
    return EXIT_CODE_DONE;
}
