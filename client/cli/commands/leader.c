/* leader: the lease of an election's key, once or after each change. */
#include "client/cli/cli.h"

#define TOKEN_UNSEEN UINT64_MAX /* differs from every lease's token, and from the 0 of none */

static enum exit_code follow_leader(const struct cli *cli);
static enum exit_code show_leader(const struct cli *cli, uint64_t *token);

enum exit_code command_leader(struct cli *cli)
{
    if (cli->options.arg_count != 1) {
        return usage_error(
            cli, "expected the key of one election; `tenure status` shows the cluster's leader",
            nullptr);
    }
    if (cli->options.follow) {
        return follow_leader(cli);
    }
    uint64_t token = TOKEN_UNSEEN;
    enum exit_code code = show_leader(cli, &token);
    return code == EXIT_CODE_DONE && token == 0 ? EXIT_CODE_REFUSED : code;
}

/* Reads the lease after each change, since a change does not carry the metadata. A watch begins
 * with the change LIST_AGAIN, which brings the first line. */
static enum exit_code follow_leader(const struct cli *cli)
{
    const struct tenure_watch_options wanted = {.key = cli->options.args[0]};
    struct tenure_watch *watch = nullptr;
    struct tenure_failure failure;
    if (tenure_watch_create(cli->client, &wanted, &watch, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    uint64_t token = TOKEN_UNSEEN;
    enum exit_code code = EXIT_CODE_DONE;
    while (code == EXIT_CODE_DONE && fflush(stdout) == 0) {
        const struct tenure_change *change = nullptr;
        if (tenure_watch_next(watch, 0, &change, &failure) != TENURE_ERROR_NONE) {
            code = report_failure(cli, &failure);
        } else if (change != nullptr) {
            code = show_leader(cli, &token);
        }
    }
    tenure_watch_destroy(watch);
    return code;
}

/* Prints the key's lease, unless its token is *token. Stores the token there, or 0 for no lease. */
static enum exit_code show_leader(const struct cli *cli, uint64_t *token)
{
    const struct tenure_item item = {.key = cli->options.args[0]};
    const struct tenure_call call = {.items = &item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (tenure_owner(cli->client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    struct tenure_lease lease = reply->leases[0];
    lease.key = item.key;
    if (lease.token != *token && cli->options.json) {
        json_t *object = json_object();
        json_set(object, "leader", json_of_lease(&lease));
        json_set_position(object, reply);
        json_print(object);
    } else if (lease.token != *token) {
        print_lease(&lease);
        putchar('\n');
    }
    *token = lease.token;
    tenure_reply_free(reply);
    return EXIT_CODE_DONE;
}
