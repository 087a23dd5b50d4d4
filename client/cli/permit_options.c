/* The numbers are checked here, because the library takes 0 for "not given". */
#include "client/cli/permit_options.h"

#include <inttypes.h>
#include <string.h>

#include "fsm/base/digits.h"

#define RULE_AMOUNT "must be a whole number in 1..4294967295"
#define RULE_PERMIT                                                                                \
    "must be KEY=LIMIT, KEY=WEIGHT/LIMIT or KEY=exclusive, with whole numbers in 1..4294967295 "   \
    "or the LIMIT `none`"
#define RULE_OTHER_KEY                                                                             \
    "must name another key than the lease's; a semaphore is `tenure hold KEY --limit N`"

static void insert_share(const struct options *options, struct permit_list *list);
static uint64_t places_of(const struct tenure_permit *permit);
static bool check_sharing(const struct cli *cli);
static bool check_amount(const struct cli *cli, const char *option, uint64_t amount);
static bool parse_amounts(const char *text, struct tenure_permit *permit);
static bool parse_amount(struct slice text, uint64_t *out_amount);
static bool refuse_value(const struct cli *cli, const char *option, const char *value,
                         const char *rule);

bool options_share_key(const struct options *options)
{
    return options->has_permit_limit || options->shared;
}

bool permit_list_parse(const struct cli *cli, struct permit_list *out_list)
{
    const struct options *options = &cli->options;
    out_list->count = 0;
    if (!check_sharing(cli)) {
        return false;
    }
    for (size_t i = 0; i < options->permit_count; i++) {
        const char *text = options->permits[i];
        const char *equals = strrchr(text, '='); /* the last one, since a key may contain others */
        char *key = out_list->keys[out_list->count];
        struct tenure_permit *permit = &out_list->permits[out_list->count++];
        *permit = (struct tenure_permit){.key = key};
        if (equals == nullptr || equals == text || !parse_amounts(equals + 1, permit)) {
            return refuse_value(cli, "--permit", text, RULE_PERMIT);
        }
        (void)snprintf(key, sizeof out_list->keys[0], "%.*s", (int)(equals - text), text);
        if (permit->limit != 0 && permit->weight > permit->limit) {
            return refuse_value(cli, "--permit", text, "must not have a WEIGHT above its LIMIT");
        }
        if (strcmp(key, options->args[0]) == 0) {
            return refuse_value(cli, "--permit", text, RULE_OTHER_KEY);
        }
    }
    if (options_share_key(options)) {
        insert_share(options, out_list);
    }
    return true;
}

struct amount_text amount_text(uint64_t amount, const char *whole)
{
    struct amount_text result;
    if (amount >= TENURE_WHOLE_KEY) {
        (void)snprintf(result.text, sizeof result.text, "%s", whole);
    } else {
        (void)snprintf(result.text, sizeof result.text, "%" PRIu64, amount);
    }
    return result;
}

/* Puts the permit on the command's key behind the last narrower one. A waiter keeps its place at
 * each key up to the one that refuses it, so one user's backlog would otherwise block all users. */
static void insert_share(const struct options *options, struct permit_list *list)
{
    const struct tenure_permit share = {
        .key = options->args[0], .weight = options->weight, .limit = options->permit_limit};
    size_t at = list->count++;
    for (; at > 0 && places_of(&list->permits[at - 1]) >= places_of(&share); at--) {
        list->permits[at] = list->permits[at - 1];
    }
    list->permits[at] = share;
}

static uint64_t places_of(const struct tenure_permit *permit)
{
    uint64_t limit = permit->limit != 0 ? permit->limit : TENURE_WHOLE_KEY;
    return permit->exclusive ? 1 : limit / max_u64(permit->weight, 1);
}

static bool check_sharing(const struct cli *cli)
{
    const struct options *options = &cli->options;
    bool shares = options_share_key(options);
    const char *conflict = nullptr;
    if (options->shared && options->has_permit_limit) {
        conflict = "--shared admits any number of readers, so it excludes --limit";
    } else if (options->has_weight && !options->has_permit_limit) {
        conflict = "--weight needs --limit; a --permit has its own, as in KEY=2/10";
    } else if (options->permit_limit != 0 && options->weight > options->permit_limit) {
        conflict = "--weight must not be above --limit";
    } else if (shares && options->identity != nullptr) {
        conflict = "--identity needs the key's own lease, so it excludes --limit and --shared";
    } else if (shares && options->permit_count == TENURE_PERMITS_MAX) {
        conflict = "a lease has at most 8 permits, and --limit or --shared is one of them";
    }
    if (conflict != nullptr) {
        (void)usage_error(cli, conflict, nullptr);
        return false;
    }
    return (!options->has_permit_limit || check_amount(cli, "--limit", options->permit_limit)) &&
           (!options->has_weight || check_amount(cli, "--weight", options->weight));
}

static bool check_amount(const struct cli *cli, const char *option, uint64_t amount)
{
    char digits[24];
    (void)snprintf(digits, sizeof digits, "%" PRIu64, amount);
    return (amount >= 1 && amount <= UINT32_MAX) || refuse_value(cli, option, digits, RULE_AMOUNT);
}

/* Parses what follows the key of a --permit. Returns false if it breaks RULE_PERMIT. */
static bool parse_amounts(const char *text, struct tenure_permit *permit)
{
    if (strcmp(text, "exclusive") == 0) {
        permit->exclusive = true;
        return true;
    }
    const char *slash = strchr(text, '/');
    const char *limit = slash != nullptr ? slash + 1 : text;
    if (slash != nullptr &&
        !parse_amount(slice_from(text, (size_t)(slash - text)), &permit->weight)) {
        return false;
    }
    return strcmp(limit, "none") == 0 || parse_amount(slice_text(limit), &permit->limit);
}

static bool parse_amount(struct slice text, uint64_t *out_amount)
{
    return decimal_parse(text, out_amount) && *out_amount >= 1 && *out_amount <= UINT32_MAX;
}

/* Reports INVALID in the form in which a node would, and returns false. */
static bool refuse_value(const struct cli *cli, const char *option, const char *value,
                         const char *rule)
{
    struct tenure_failure failure = {.error = TENURE_ERROR_INVALID, .status = "INVALID"};
    (void)snprintf(failure.field, sizeof failure.field, "%s", option);
    (void)snprintf(failure.value, sizeof failure.value, "%s", value);
    (void)snprintf(failure.rule, sizeof failure.rule, "%s", rule);
    (void)snprintf(failure.message, sizeof failure.message, "%s %s, got: %s", option, rule,
                   failure.value);
    (void)report_failure(cli, &failure);
    return false;
}
