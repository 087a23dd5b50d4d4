/* A digest is added here only with a test that runs its script on Redis and on this port; the case
 * cluster/redis_clients enforces that. */
#include "node/api/resp/scripts.h"

#include <stdio.h>

enum row_id {
    ROW_RELEASE,
    ROW_RELEASE_SIGNED,
    ROW_RELEASE_OK,
    ROW_EXPIRE,
    ROW_EXPIRE_SIGNED,
    ROW_EXPIRE_OK,
    ROW_EXTEND,
    ROW_OBTAIN,
    ROW_OBTAIN_OK,
    ROW_PTTL,
    ROW_PTTL_SIGNED,
    ROW_DEERFLOW_TAKE,
    ROW_DEERFLOW_CLAIM,
    ROW_COUNT,
};

static const struct resp_row rows[ROW_COUNT] = {
    [ROW_RELEASE] = {"release", RESP_VERB_RELEASE, RESP_STYLE_NUMBER, ""},
    [ROW_RELEASE_SIGNED] = {"release-signed", RESP_VERB_RELEASE, RESP_STYLE_SIGNED, ""},
    [ROW_RELEASE_OK] = {"release-ok", RESP_VERB_RELEASE, RESP_STYLE_STATUS, ""},
    [ROW_EXPIRE] = {"expire", RESP_VERB_EXPIRE, RESP_STYLE_NUMBER, "t"},
    [ROW_EXPIRE_SIGNED] = {"expire-signed", RESP_VERB_EXPIRE, RESP_STYLE_SIGNED, "t"},
    [ROW_EXPIRE_OK] = {"expire-ok", RESP_VERB_EXPIRE, RESP_STYLE_STATUS, "t"},
    [ROW_EXTEND] = {"extend", RESP_VERB_EXTEND, RESP_STYLE_NUMBER, "tr"},
    [ROW_OBTAIN] = {"obtain", RESP_VERB_OBTAIN, RESP_STYLE_NUMBER, "t"},
    [ROW_OBTAIN_OK] = {"obtain-ok", RESP_VERB_OBTAIN, RESP_STYLE_STATUS, "nt"},
    [ROW_PTTL] = {"pttl", RESP_VERB_PTTL_IF_MINE, RESP_STYLE_NUMBER, ""},
    [ROW_PTTL_SIGNED] = {"pttl-signed", RESP_VERB_PTTL_IF_MINE, RESP_STYLE_SIGNED, ""},
    [ROW_DEERFLOW_TAKE] = {"deerflow-take", RESP_VERB_DEERFLOW_TAKE, RESP_STYLE_NUMBER, "t"},
    [ROW_DEERFLOW_CLAIM] = {"deerflow-claim", RESP_VERB_DEERFLOW_CLAIM, RESP_STYLE_NUMBER, "td"},
};

static const struct {
    const char *digest;
    enum row_id row;
} known[] = {
    /* SHA-1s of the Lua lock scripts of redis-py: release, extend, reacquire. */
    {"c3f8721cbb97f72bc19e972846bd7aaf91901658", ROW_RELEASE},
    {"a4e8783852e6b949f9ef3a97212805108459a890", ROW_EXTEND},
    {"1cac51482acf5858da00f6d685d68f886cd6b6b2", ROW_EXPIRE},
    /* SHA-1s of the Lua scripts of the application DeerFlow: take, claim, renew, release. */
    {"48111cded9ef1f6ecd1e35ab865a7984a4075199", ROW_DEERFLOW_TAKE},
    {"aa85cd897a8c7c71826d2b22614c3ebc17cf8d38", ROW_DEERFLOW_CLAIM},
    {"4d4e5f261bfcf2109d8d1270252ba6dd00910a1a", ROW_EXPIRE_SIGNED},
    {"55bcc76108f995f56739d6472af8ad5d13ec928c", ROW_RELEASE},
    /* SHA-1s of the Lua lock scripts of redsync 4.18: delete, touch, touch with SET NX. */
    {"e950836ed1e694540c503ef9972b8de518044d3b", ROW_RELEASE_SIGNED},
    {"d75bb8b5bd13532ddedd17762e772346e39b321e", ROW_EXPIRE},
    {"b6b55c439e02c6f52ffb8be7ec8c0d0ac816ea79", ROW_OBTAIN},
    /* SHA-1 of the Lua script with which redsync 4.11 deletes a lock. */
    {"00583931c4e4d483f6233879c133c71ed5393f9d", ROW_RELEASE},
    /* SHA-1s of the Lua lock scripts of redislock 0.9.4: obtain, refresh, release, pttl. */
    {"80a1b5f2cfccec3b7119ba7721d2127682b691a7", ROW_OBTAIN_OK},
    {"a7aba3bc5d6e99b3003da8b9d80a63b9f4092ecf", ROW_EXPIRE},
    {"cf0e94b2e9ffc7e04395cf88f7583fc309985910", ROW_RELEASE},
    {"6484da7d58920897fdc22b7f9afd1a3d47524ea8", ROW_PTTL_SIGNED},
    /* SHA-1s of the Lua lock scripts of redislock 0.10: obtain, refresh, release, pttl. */
    {"eb0c00d98f6f33b4262419a509002884540f30be", ROW_OBTAIN_OK},
    {"5a22d7e8431313862816d4416b5e46dd70fc340d", ROW_EXPIRE_OK},
    {"9470c810040e272ee6c579d8d4331aaf6332a7b1", ROW_RELEASE_OK},
    {"66e1084c2d842a7e8c271925aae90219fac4e129", ROW_PTTL},
    /* SHA-1 of Laravel's Lua script releaseLock. */
    {"647c65a442733a1aa440f99908d249d13b4d6c4a", ROW_RELEASE},
};

static bool add_script(struct resp_scripts *scripts, struct slice item, char *out_why);
static const char *parse_arg(char letter, struct slice arg, struct resp_action *action);
static void say_rows(const char *digest, char *out_why);

bool resp_scripts_read(struct slice text, struct resp_scripts *out_scripts,
                       char out_why[RESP_SCRIPTS_WHY_LEN])
{
    out_scripts->count = 0;
    for (size_t from = 0; text.len > 0 && from <= text.len;) {
        const uint8_t *comma = memchr(text.base + from, ',', text.len - from);
        size_t to = comma != nullptr ? (size_t)(comma - text.base) : text.len;
        while (from < to && text.base[from] == ' ') {
            from++;
        }
        if (!add_script(out_scripts, slice_from(text.base + from, to - from), out_why)) {
            return false;
        }
        from = to + 1;
    }
    return true;
}

const struct resp_row *resp_scripts_find(const struct resp_scripts *scripts, struct slice digest)
{
    for (size_t i = 0; i < sizeof known / sizeof known[0]; i++) {
        if (resp_is(digest, known[i].digest)) {
            return &rows[known[i].row];
        }
    }
    for (uint32_t i = 0; i < scripts->count; i++) {
        if (resp_is(digest, scripts->items[i].digest)) {
            return scripts->items[i].row;
        }
    }
    return nullptr;
}

bool resp_scripts_built_in(struct slice digest)
{
    static const struct resp_scripts none;
    return resp_scripts_find(&none, digest) != nullptr;
}

bool resp_digest_read(struct slice text, char out_digest[RESP_DIGEST_LEN + 1])
{
    if (text.len != RESP_DIGEST_LEN) {
        return false;
    }
    for (size_t at = 0; at < RESP_DIGEST_LEN; at++) {
        uint8_t byte = text.base[at];
        out_digest[at] = (char)(byte >= 'A' && byte <= 'F' ? byte - 'A' + 'a' : byte);
    }
    out_digest[RESP_DIGEST_LEN] = '\0';
    return strspn(out_digest, "0123456789abcdef") == RESP_DIGEST_LEN;
}

const char *resp_row_parse(const struct resp_row *row, const struct resp_command *command,
                           struct resp_action *action)
{
    static const char *const usages[] = {
        "INVALID this script takes one key and the lock's value",
        "INVALID this script takes one key, the lock's value and one more argument",
        "INVALID this script takes one key, the lock's value and two more arguments",
    };
    size_t more_count = strlen(row->args);
    CHECK(more_count < sizeof usages / sizeof usages[0]);
    if (!resp_is(command->args[2], "1") || command->count != 5 + more_count) {
        return usages[more_count];
    }
    action->verb = row->verb;
    action->style = row->style;
    action->key = command->args[3];
    action->value = command->args[4];
    /* Parse backwards, because the valid range of a TTL depends on the flag that follows it. */
    const char *error = nullptr;
    for (size_t i = more_count; error == nullptr && i-- > 0;) {
        error = parse_arg(row->args[i], command->args[5 + i], action);
    }
    return error;
}

bool resp_ttl_parse(struct slice arg, uint64_t unit_ms, struct resp_action *action)
{
    uint64_t number = 0;
    bool adds = action->verb == RESP_VERB_EXTEND;
    if (!resp_number(arg, &number) || number > TTL_MS_MAX / unit_ms || (number == 0 && !adds)) {
        return false;
    }
    action->ttl_ms = max_u64(number * unit_ms, adds ? 0 : TTL_MS_MIN);
    return true;
}

static const char *parse_arg(char letter, struct slice arg, struct resp_action *action)
{
    if (letter == 't') {
        return resp_ttl_parse(arg, 1, action) ? nullptr : RESP_ERROR_TTL;
    }
    if (letter == 'n') {
        bool fits = resp_number(arg, &action->token_len) && action->token_len > 0 &&
                    action->token_len <= action->value.len;
        return fits ? nullptr : "INVALID the token's length must be 1..the value's length";
    }
    CHECK(letter == 'r' || letter == 'd');
    if (resp_is(arg, "1")) {
        action->verb = letter == 'r' ? RESP_VERB_EXPIRE : RESP_VERB_DEERFLOW_DESTROY;
        return nullptr;
    }
    return resp_is(arg, "0") ? nullptr : "INVALID the script's third argument must be 0 or 1";
}

/* Parses one `SHA1=ROW`, which maps a Lua script's digest to the name of a built-in behaviour, and
 * adds it to `scripts`. Returns false with a message if it is invalid. A digest that is already
 * known is accepted if it maps to the same behaviour, since an upgrade may have built that script
 * in. */
static bool add_script(struct resp_scripts *scripts, struct slice item, char *out_why)
{
    char digest[RESP_DIGEST_LEN + 1];
    if (scripts->count == RESP_SCRIPTS_MAX || item.len <= RESP_DIGEST_LEN ||
        item.base[RESP_DIGEST_LEN] != '=' ||
        !resp_digest_read(slice_from(item.base, RESP_DIGEST_LEN), digest)) {
        (void)snprintf(out_why, RESP_SCRIPTS_WHY_LEN,
                       "must be at most %u of SHA1=ROW, separated by commas, each SHA1 of 40 "
                       "hexadecimal digits",
                       RESP_SCRIPTS_MAX);
        return false;
    }
    struct slice name = slice_from(item.base + RESP_DIGEST_LEN + 1, item.len - RESP_DIGEST_LEN - 1);
    const struct resp_row *row = rows;
    while (row < rows + ROW_COUNT && !slice_equal(name, slice_text(row->name))) {
        row++;
    }
    if (row == rows + ROW_COUNT) {
        say_rows(digest, out_why);
        return false;
    }
    const struct resp_row *present = resp_scripts_find(scripts, slice_text(digest));
    if (present != nullptr && present != row) {
        (void)snprintf(out_why, RESP_SCRIPTS_WHY_LEN, "%s is %s already", digest, present->name);
        return false;
    }
    memcpy(scripts->items[scripts->count].digest, digest, sizeof digest);
    scripts->items[scripts->count++].row = row;
    return true;
}

static void say_rows(const char *digest, char *out_why)
{
    int len = snprintf(out_why, RESP_SCRIPTS_WHY_LEN, "the row of %s must be one of", digest);
    for (size_t i = 0; i < ROW_COUNT; i++) {
        CHECK(len > 0 && (size_t)len < RESP_SCRIPTS_WHY_LEN);
        len += snprintf(out_why + len, RESP_SCRIPTS_WHY_LEN - (size_t)len, "%s %s",
                        i > 0 ? "," : "", rows[i].name);
    }
}
