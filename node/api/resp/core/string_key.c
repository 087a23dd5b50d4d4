/* Each command checks its arguments in the order in which Redis does, so that a command with two
 * mistakes gets the same error. */
#include "node/api/resp/core/string_key.h"

#include <inttypes.h>
#include <stdckdint.h>
#include <stdio.h>

#include "fsm/base/digits.h"

#define ANY (RESP_ARGS_READ_MAX)

#define ERROR_SYNTAX  "ERR syntax error"
#define ERROR_INTEGER "ERR value is not an integer or out of range"

/* How a command or an option states a time: as a bit mask of these. */
enum time_form {
    TIME_SECONDS = 1 << 0,
    TIME_ABSOLUTE = 1 << 1,
};

/* A command while it runs. */
struct run {
    const struct string_command *spec;
    const struct slice *args; /* the arguments after the command's name */
    uint32_t count;
    struct string_key *key;
    struct resp_writer *writer;
};

struct string_command {
    const char *name;
    void (*run)(const struct run *run);
    uint32_t count_min;
    uint32_t count_max;
    /* The distance between its keys: 1 if all arguments are keys, 2 for pairs of key and value, and
     * ANY if only the first is a key. 0 if it has no key. */
    uint32_t key_step;
    int variant; /* distinguishes the commands that share `run`: an enum time_form, or a sign */
};

/* The condition under which SET or DELEX acts. */
enum condition {
    CONDITION_NONE,
    CONDITION_ABSENT,
    CONDITION_PRESENT,
    CONDITION_EQUAL,
    CONDITION_UNEQUAL,
};

/* The options of SET and GETEX. */
struct options {
    enum condition condition;
    struct slice compared;
    bool get;
    bool keeps;               /* KEEPTTL for SET, and PERSIST for GETEX */
    const struct slice *time; /* the argument of EX, PX, EXAT or PXAT; NULL if there is none */
    int time_form;
};

static struct slice value_of(const struct string_key *key)
{
    return slice_from(key->value, key->value_len);
}

bool string_parse_integer(struct slice text, int64_t *out_number)
{
    size_t sign = text.len > 0 && text.base[0] == '-' ? 1 : 0;
    uint64_t size = 0;
    if (!decimal_parse_strict(slice_from(text.base + sign, text.len - sign), &size) ||
        size > (uint64_t)INT64_MAX + sign || (sign == 1 && size == 0)) {
        return false;
    }
    *out_number = sign == 1 ? -(int64_t)(size - 1) - 1 : (int64_t)size;
    return true;
}

static bool refuse(const struct run *run, const char *error)
{
    resp_put_error(run->writer, "%s", error);
    return false;
}

static bool read_integer(const struct run *run, struct slice text, int64_t *out_number)
{
    return string_parse_integer(text, out_number) || refuse(run, ERROR_INTEGER);
}

/* Reads a time as the milliseconds from now, which are 0 or less for a time that has passed. The
 * argument itself must be at least `min`. Returns false after writing an error. */
static bool read_time(const struct run *run, struct slice text, int form, int64_t min,
                      int64_t *out_ttl_ms)
{
    int64_t number = 0;
    int64_t at_ms = 0;
    int64_t now_ms = (int64_t)run->key->unix_ms;
    if (!read_integer(run, text, &number)) {
        return false;
    }
    if (number < min || ckd_mul(&at_ms, number, (form & TIME_SECONDS) != 0 ? 1000 : 1) ||
        ckd_add(&at_ms, at_ms, (form & TIME_ABSOLUTE) != 0 ? 0 : now_ms)) {
        resp_put_error(run->writer, "ERR invalid expire time in '%s' command", run->spec->name);
        return false;
    }
    *out_ttl_ms = at_ms > now_ms ? at_ms - now_ms : 0;
    return true;
}

static void put_value(const struct run *run)
{
    if (run->key->exists) {
        resp_put_bulk(run->writer, value_of(run->key));
    } else {
        resp_put_nil(run->writer);
    }
}

/* Deletes the key. Returns true if it existed. */
static bool remove_key(struct string_key *key)
{
    bool existed = key->exists;
    key->written = key->written || existed;
    key->exists = key->has_ttl = false;
    key->value_len = 0;
    return existed;
}

/* Sets the value, and leaves the TTL as it is. */
static void store(struct string_key *key, struct slice value)
{
    if (value.len > sizeof key->value) {
        key->overflown = true;
        return;
    }
    key->replaced = key->replaced || !key->exists || !slice_equal(value_of(key), value);
    key->exists = key->written = true;
    key->value_len = (uint32_t)value.len;
    if (value.len > 0) {
        memcpy(key->value, value.base, value.len);
    }
}

/* Sets the value, and removes the TTL. */
static void overwrite(struct string_key *key, struct slice value)
{
    store(key, value);
    key->has_ttl = false;
}

static void expire(struct string_key *key, int64_t ttl_ms)
{
    if (ttl_ms <= 0) {
        (void)remove_key(key);
    } else {
        key->has_ttl = key->ttl_set = key->written = true;
        key->ttl_ms = ttl_ms;
    }
}

/* Removes the TTL. Returns true if there was one. */
static bool persist(struct string_key *key)
{
    bool had_ttl = key->has_ttl;
    key->written = key->written || had_ttl;
    key->has_ttl = false;
    return had_ttl;
}

static enum condition condition_named(struct slice word)
{
    return resp_is(word, "nx")     ? CONDITION_ABSENT
           : resp_is(word, "xx")   ? CONDITION_PRESENT
           : resp_is(word, "ifeq") ? CONDITION_EQUAL
           : resp_is(word, "ifne") ? CONDITION_UNEQUAL
                                   : CONDITION_NONE;
}

static bool holds(const struct string_key *key, enum condition condition, struct slice compared)
{
    bool equal = key->exists && slice_equal(value_of(key), compared);
    return condition == CONDITION_NONE || (condition == CONDITION_ABSENT && !key->exists) ||
           (condition == CONDITION_PRESENT && key->exists) ||
           (condition == CONDITION_EQUAL && equal) || (condition == CONDITION_UNEQUAL && !equal);
}

/* Returns the enum time_form of the option EX, PX, EXAT or PXAT, and -1 for any other word. */
static int time_form_named(struct slice word)
{
    static const char *const names[] = {"px", "ex", "pxat", "exat"};
    for (int form = 0; form < 4; form++) {
        if (resp_is(word, names[form])) {
            return form;
        }
    }
    return -1;
}

/* Parses the options of SET, or else of GETEX. An option may be repeated, but not contradicted.
 * Returns false after writing an error. */
static bool read_options(const struct run *run, bool is_set, struct options *options)
{
    for (uint32_t i = is_set ? 2 : 1; i < run->count; i++) {
        struct slice word = run->args[i];
        enum condition condition = is_set ? condition_named(word) : CONDITION_NONE;
        int form = time_form_named(word);
        bool has_next = i + 1 < run->count;
        if (condition != CONDITION_NONE && (condition < CONDITION_EQUAL || has_next) &&
            (options->condition == CONDITION_NONE || options->condition == condition)) {
            options->condition = condition;
            options->compared = condition >= CONDITION_EQUAL ? run->args[++i] : word;
        } else if (is_set && resp_is(word, "get")) {
            options->get = true;
        } else if (resp_is(word, is_set ? "keepttl" : "persist") && options->time == nullptr) {
            options->keeps = true;
        } else if (form >= 0 && has_next && !options->keeps &&
                   (options->time == nullptr || options->time_form == form)) {
            options->time = &run->args[++i];
            options->time_form = form;
        } else {
            return refuse(run, ERROR_SYNTAX);
        }
    }
    return true;
}

static void set_with(const struct run *run, struct slice value, const struct options *options)
{
    int64_t ttl_ms = 0;
    if (options->time != nullptr &&
        !read_time(run, *options->time, options->time_form, 1, &ttl_ms)) {
        return;
    }
    bool sets = holds(run->key, options->condition, options->compared);
    if (options->get) {
        put_value(run);
    } else if (sets) {
        resp_put_status(run->writer, "OK");
    } else {
        resp_put_nil(run->writer);
    }
    if (sets) {
        (options->keeps ? store : overwrite)(run->key, value);
    }
    if (sets && options->time != nullptr) {
        expire(run->key, ttl_ms);
    }
}

static void run_set(const struct run *run)
{
    struct options options = {0};
    if (read_options(run, true, &options)) {
        set_with(run, run->args[1], &options);
    }
}

static void run_setex(const struct run *run)
{
    set_with(run, run->args[2],
             &(struct options){.time = &run->args[1], .time_form = run->spec->variant});
}

static void run_getset(const struct run *run)
{
    set_with(run, run->args[1], &(struct options){.get = true});
}

static void run_mset(const struct run *run)
{
    set_with(run, run->args[run->count - 1], &(struct options){0});
}

static void run_setnx(const struct run *run)
{
    resp_put_integer(run->writer, run->key->exists ? 0 : 1);
    if (!run->key->exists) {
        overwrite(run->key, run->args[run->count - 1]);
    }
}

static void run_mget(const struct run *run)
{
    resp_put_array(run->writer, run->count);
    for (uint32_t i = 0; i < run->count; i++) {
        put_value(run);
    }
}

static void run_getdel(const struct run *run)
{
    put_value(run);
    (void)remove_key(run->key);
}

static void run_getex(const struct run *run)
{
    struct options options = {0};
    int64_t ttl_ms = 0;
    if (!read_options(run, false, &options) ||
        (run->key->exists && options.time != nullptr &&
         !read_time(run, *options.time, options.time_form, 1, &ttl_ms))) {
        return;
    }
    put_value(run);
    if (options.keeps) {
        (void)persist(run->key);
    } else if (options.time != nullptr && run->key->exists) {
        expire(run->key, ttl_ms);
    }
}

static void run_del(const struct run *run)
{
    resp_put_integer(run->writer, remove_key(run->key) ? 1 : 0);
}

static void run_delex(const struct run *run)
{
    enum condition condition = run->count == 3 ? condition_named(run->args[1]) : CONDITION_NONE;
    if (run->count > 1 && condition < CONDITION_EQUAL) {
        (void)refuse(run, ERROR_SYNTAX);
        return;
    }
    bool deletes = holds(run->key, condition, run->args[run->count - 1]);
    resp_put_integer(run->writer, deletes && remove_key(run->key) ? 1 : 0);
}

static void run_delifeq(const struct run *run)
{
    bool deletes = holds(run->key, CONDITION_EQUAL, run->args[1]);
    resp_put_integer(run->writer, deletes && remove_key(run->key) ? 1 : 0);
}

static void run_exists(const struct run *run)
{
    resp_put_integer(run->writer, run->key->exists ? run->count : 0);
}

/* Returns true if the key still has the TTL with which it was read. */
static bool runs_down(const struct string_key *key)
{
    return key->has_ttl && !key->ttl_set;
}

static void run_expire(const struct run *run)
{
    enum { NX = 1, XX = 2, GT = 4, LT = 8 };
    unsigned flags = 0;
    for (uint32_t i = 2; i < run->count; i++) {
        struct slice word = run->args[i];
        unsigned flag = (resp_is(word, "nx") ? NX : 0u) | (resp_is(word, "xx") ? XX : 0u) |
                        (resp_is(word, "gt") ? GT : 0u) | (resp_is(word, "lt") ? LT : 0u);
        if (flag == 0) {
            resp_put_error(run->writer, "ERR Unsupported option %.*s", (int)min_u64(word.len, 32),
                           (const char *)word.base);
            return;
        }
        flags |= flag;
    }
    struct string_key *key = run->key;
    int64_t ttl_ms = 0;
    if ((flags & NX) != 0 && flags != NX) {
        (void)refuse(run, "ERR NX and XX, GT or LT options at the same time are not compatible");
    } else if ((flags & (GT | LT)) == (GT | LT)) {
        (void)refuse(run, "ERR GT and LT options at the same time are not compatible");
    } else if (read_time(run, run->args[1], run->spec->variant, INT64_MIN, &ttl_ms)) {
        unsigned met = !key->has_ttl          ? NX | LT
                       : ttl_ms > key->ttl_ms ? XX | GT
                       : ttl_ms < key->ttl_ms ? XX | LT
                                              : XX;
        key->ttl_read = key->ttl_read || ((flags & (GT | LT)) != 0 && runs_down(key));
        bool sets = key->exists && (flags & ~met) == 0;
        if (sets) {
            expire(key, ttl_ms);
        }
        resp_put_integer(run->writer, sets ? 1 : 0);
    }
}

static void run_ttl(const struct run *run)
{
    struct string_key *key = run->key;
    key->ttl_read = key->ttl_read || runs_down(key);
    int form = run->spec->variant;
    uint64_t ms = (uint64_t)key->ttl_ms + ((form & TIME_ABSOLUTE) != 0 ? key->unix_ms : 0);
    int64_t time = (int64_t)((form & TIME_SECONDS) != 0 ? (ms + 500) / 1000 : ms);
    resp_put_integer(run->writer, !key->exists ? -2 : !key->has_ttl ? -1 : time);
}

static void run_persist(const struct run *run)
{
    resp_put_integer(run->writer, persist(run->key) ? 1 : 0);
}

static void run_incr(const struct run *run)
{
    int64_t step = 1;
    int64_t number = 0;
    if (run->count > 1 && !read_integer(run, run->args[1], &step)) {
        return;
    }
    if (ckd_mul(&step, step, run->spec->variant)) {
        (void)refuse(run, "ERR decrement would overflow");
    } else if (run->key->exists && !string_parse_integer(value_of(run->key), &number)) {
        (void)refuse(run, ERROR_INTEGER);
    } else if (ckd_add(&number, number, step)) {
        (void)refuse(run, "ERR increment or decrement would overflow");
    } else {
        char text[24];
        (void)snprintf(text, sizeof text, "%" PRId64, number);
        store(run->key, slice_text(text));
        resp_put_integer(run->writer, number);
    }
}

static void run_append(const struct run *run)
{
    uint8_t joined[META_LEN_MAX];
    struct slice tail = run->args[1];
    size_t len = run->key->value_len + tail.len;
    if (len <= sizeof joined) {
        memcpy(joined, run->key->value, run->key->value_len);
        memcpy(joined + run->key->value_len, tail.base, tail.len);
    }
    store(run->key, slice_from(joined, len));
    resp_put_integer(run->writer, (int64_t)len);
}

static void run_strlen(const struct run *run)
{
    resp_put_integer(run->writer, run->key->value_len);
}

static void run_getrange(const struct run *run)
{
    int64_t first = 0;
    int64_t last = 0;
    if (!read_integer(run, run->args[1], &first) || !read_integer(run, run->args[2], &last)) {
        return;
    }
    int64_t len = run->key->value_len;
    bool reversed = last < 0 && first < 0 && first > last;
    first = first >= 0 ? first : first + len > 0 ? first + len : 0;
    last = last >= 0 ? last : last + len > 0 ? last + len : 0;
    last = last < len ? last : len - 1;
    bool empty = reversed || first > last;
    resp_put_bulk(run->writer, slice_from(run->key->value + (empty ? 0 : first),
                                          empty ? 0 : (size_t)(last - first + 1)));
}

static void run_type(const struct run *run)
{
    resp_put_status(run->writer, run->key->exists ? "string" : "none");
}

static void run_time(const struct run *run)
{
    resp_put_array(run->writer, 2);
    resp_put_decimal(run->writer, run->key->unix_ms / 1000);
    resp_put_decimal(run->writer, run->key->unix_ms % 1000 * 1000);
}

static void run_ping(const struct run *run)
{
    if (run->count == 0) {
        resp_put_status(run->writer, "PONG");
    } else {
        resp_put_bulk(run->writer, run->args[0]);
    }
}

/* The columns are: name, function, least and most arguments, distance between keys, variant.
 * Lookup is linear, so the most frequent come first. */
static const struct string_command commands[] = {
    {"get", put_value, 1, 1, ANY, 0},
    {"del", run_del, 1, ANY, 1, 0},
    {"set", run_set, 2, ANY, ANY, 0},
    {"pexpire", run_expire, 2, ANY, ANY, 0},
    {"pttl", run_ttl, 1, 1, ANY, 0},
    {"exists", run_exists, 1, ANY, 1, 0},
    {"expire", run_expire, 2, ANY, ANY, TIME_SECONDS},
    {"ttl", run_ttl, 1, 1, ANY, TIME_SECONDS},
    {"unlink", run_del, 1, ANY, 1, 0},
    {"delex", run_delex, 1, ANY, ANY, 0},
    {"delifeq", run_delifeq, 2, 2, ANY, 0},
    {"setnx", run_setnx, 2, 2, ANY, 0},
    {"setex", run_setex, 3, 3, ANY, TIME_SECONDS},
    {"psetex", run_setex, 3, 3, ANY, 0},
    {"getset", run_getset, 2, 2, ANY, 0},
    {"getdel", run_getdel, 1, 1, ANY, 0},
    {"getex", run_getex, 1, ANY, ANY, 0},
    {"mget", run_mget, 1, ANY, 1, 0},
    {"mset", run_mset, 2, ANY, 2, 0},
    {"msetnx", run_setnx, 2, ANY, 2, 0},
    {"pexpireat", run_expire, 2, ANY, ANY, TIME_ABSOLUTE},
    {"expireat", run_expire, 2, ANY, ANY, TIME_ABSOLUTE | TIME_SECONDS},
    {"pexpiretime", run_ttl, 1, 1, ANY, TIME_ABSOLUTE},
    {"expiretime", run_ttl, 1, 1, ANY, TIME_ABSOLUTE | TIME_SECONDS},
    {"persist", run_persist, 1, 1, ANY, 0},
    {"touch", run_exists, 1, ANY, 1, 0},
    {"incr", run_incr, 1, 1, ANY, 1},
    {"decr", run_incr, 1, 1, ANY, -1},
    {"incrby", run_incr, 2, 2, ANY, 1},
    {"decrby", run_incr, 2, 2, ANY, -1},
    {"append", run_append, 2, 2, ANY, 0},
    {"strlen", run_strlen, 1, 1, ANY, 0},
    {"getrange", run_getrange, 3, 3, ANY, 0},
    {"type", run_type, 1, 1, ANY, 0},
    {"time", run_time, 0, 0, 0, 0},
    {"ping", run_ping, 0, 1, 0, 0},
    {"echo", run_ping, 1, 1, 0, 0},
};

const struct string_command *string_command_find(struct slice name)
{
    for (size_t i = 0; i < sizeof commands / sizeof commands[0]; i++) {
        if (resp_is(name, commands[i].name)) {
            return &commands[i];
        }
    }
    return nullptr;
}

const char *string_command_name(const struct string_command *spec)
{
    return spec->name;
}

bool string_command_writes(const struct string_command *spec)
{
    return spec->key_step != 0 && spec->run != put_value && spec->run != run_mget &&
           spec->run != run_exists && spec->run != run_ttl && spec->run != run_strlen &&
           spec->run != run_getrange && spec->run != run_type;
}

enum string_keys string_command_key(const struct string_command *spec,
                                    const struct resp_command *command, struct slice *out_key)
{
    uint32_t count = command->count - 1;
    if (count < spec->count_min || count > spec->count_max ||
        (spec->key_step == 2 && count % 2 != 0)) {
        return STRING_KEYS_ARITY;
    }
    if (spec->key_step == 0) {
        return STRING_KEYS_NONE;
    }
    if (command->count > RESP_ARGS_MAX) {
        return STRING_KEYS_SEVERAL;
    }
    for (uint32_t i = 1 + spec->key_step; i <= count; i += spec->key_step) {
        if (!slice_equal(command->args[i], command->args[1])) {
            return STRING_KEYS_SEVERAL;
        }
    }
    *out_key = command->args[1];
    return STRING_KEYS_ONE;
}

void string_command_run(const struct string_command *spec, const struct resp_command *command,
                        struct string_key *key, struct resp_writer *writer)
{
    spec->run(&(struct run){.spec = spec,
                            .args = command->args + 1,
                            .count = command->count - 1,
                            .key = key,
                            .writer = writer});
}
