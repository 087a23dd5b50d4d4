/* The values of options: each kind has its own syntax, and a way to print it that reads back as the
 * same value. */
#include "node/config/config_value.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "client/config/config_secret.h"
#include "fsm/base/digits.h"
#include "fsm/base/duration.h"
#include "fsm/base/units.h"
#include "node/config/config_size.h"
#include "node/config/config_text.h"
#include "node/os/endpoint.h"

#define DIGITS_MAX 18u /* limit on decimal digits; any such number fits in 63 bits */

/* A smaller number without a unit was probably meant as MiB or KiB, and not as bytes. */
#define BARE_SIZE_MIN MIB

/* How many leading characters of a join token are shown when the configuration is printed. They
 * reveal only part of the cluster's id, and nothing of the secret. */
#define TOKEN_SHOWN 22

struct unit {
    const char *name;
    uint64_t factor;
};

static const char *const level_words[] = {"error", "warn", "info", "debug", nullptr};
static const char *const format_words[] = {"text", "json", nullptr};
static const char *const lease_words[] = {"notable", "off", "all", nullptr};

/* The units in which durations and sizes are printed, smallest first. */
static const struct unit duration_units[] = {
    {"ms", 1}, {"s", MS_PER_S}, {"m", 60 * MS_PER_S}, {"h", 3600 * MS_PER_S}, {nullptr, 0}};
static const struct unit size_units[] = {
    {"B", 1}, {"KiB", KIB}, {"MiB", MIB}, {"GiB", 1024 * MIB}, {nullptr, 0}};

static bool is_word(struct slice text, const char *word);
static const char *const *words_of(const struct spec *spec);
static bool set_text(void *field, const struct spec *spec, struct slice text);
static bool set_number(void *field, const struct spec *spec, const struct value *value);
static bool set_token(struct config *config, struct slice text);
static bool set_endpoints(struct config *config, struct slice text);
static bool parse_number(struct slice text, uint64_t *out_number);
static const char *read_size(const struct spec *spec, const struct value *value,
                             uint64_t *out_bytes);
static bool parse_duration(struct slice text, uint64_t *out_ms);
static bool parse_mode(struct slice text, uint32_t *out_mode);
static bool is_name(struct slice text);
static bool is_path(struct slice text);
static bool is_address(struct slice text);
static bool is_endpoint(struct slice text);
static bool is_hosts(struct slice text);
static void violate(const struct spec *spec, const struct value *value, const char *rule,
                    struct violation *out);
static void print_quantity(uint64_t number, const struct unit *units, struct buf *out);

enum status config_value_set(struct config *config, const struct spec *spec,
                             const struct value *value, struct violation *out_violation)
{
    void *field = (char *)config + spec->offset;
    bool text = value->kind == VALUE_KIND_TEXT;
    bool done = false;
    const char *rule = spec->rule;
    if (text && spec->kind != KIND_ENDPOINTS && config_text_has_token(value->text)) {
        /* Paths and names appear in the log. */
        violation_set_text(out_violation, spec->name, "a join token",
                           "is a secret: pass it with join, or in the file that join_file names");
        return STATUS_INVALID;
    }
    switch (spec->kind) {
    case KIND_PATH:
    case KIND_NAME:
    case KIND_ADDRESS:
    case KIND_ENDPOINT:
    case KIND_HOSTS:
        done = text && set_text(field, spec, value->text);
        break;
    case KIND_ENDPOINTS:
        done = text && (set_token(config, config_text_unquote(value->text)) ||
                        set_endpoints(config, config_text_unquote(value->text)));
        break;
    case KIND_MODE:
        done = text && parse_mode(value->text, field);
        break;
    case KIND_SWITCH:
        done = value->kind == VALUE_KIND_BOOL || (value->from_line && is_word(value->text, "true"));
        if (done) {
            *(bool *)field = value->kind == VALUE_KIND_BOOL ? value->truth : true;
        }
        break;
    case KIND_WORD:
        for (uint32_t i = 0; text && words_of(spec)[i] != nullptr; i++) {
            if (is_word(value->text, words_of(spec)[i])) {
                *(uint32_t *)field = i;
                done = true;
            }
        }
        break;
    case KIND_SIZE:
        rule = read_size(spec, value, field);
        done = rule == nullptr;
        break;
    case KIND_DURATION:
    case KIND_COUNT:
        done = set_number(field, spec, value);
        break;
    }
    if (!done) {
        violate(spec, value, rule, out_violation);
        return STATUS_INVALID;
    }
    return STATUS_OK;
}

void config_value_print(const struct config *config, const struct spec *spec, struct buf *out)
{
    const void *field = (const char *)config + spec->offset;
    char text[64];
    switch (spec->kind) {
    case KIND_PATH:
    case KIND_NAME:
    case KIND_ADDRESS:
    case KIND_ENDPOINT:
    case KIND_HOSTS:
        config_append(out, "\"");
        for (const char *at = field; *at != '\0'; at++) {
            config_append(out, *at == '"' || *at == '\\' ? "\\" : "");
            buf_append_u8(out, (uint8_t)*at);
        }
        config_append(out, "\"");
        return;
    case KIND_ENDPOINTS:
        config_append(out, "\"");
        if (config->join_token[0] != '\0') {
            (void)snprintf(text, sizeof text, "%.*s...", TOKEN_SHOWN, config->join_token);
            config_append(out, text);
        }
        for (unsigned i = 0; i < config->join_count; i++) {
            config_append(out, i > 0 ? "," : "");
            config_append(out, config->join[i]);
        }
        config_append(out, "\"");
        return;
    case KIND_MODE:
        (void)snprintf(text, sizeof text, "\"%04o\"", *(const uint32_t *)field);
        break;
    case KIND_SWITCH:
        (void)snprintf(text, sizeof text, "%s", *(const bool *)field ? "true" : "false");
        break;
    case KIND_WORD:
        (void)snprintf(text, sizeof text, "\"%s\"", words_of(spec)[*(const uint32_t *)field]);
        break;
    case KIND_DURATION:
        print_quantity(*(const uint64_t *)field, duration_units, out);
        return;
    case KIND_SIZE:
        print_quantity(*(const uint64_t *)field, size_units, out);
        return;
    case KIND_COUNT:
        (void)snprintf(text, sizeof text, "%" PRIu64, *(const uint64_t *)field);
        break;
    }
    config_append(out, text);
}

void config_append(struct buf *out, const char *text)
{
    buf_append(out, text, strlen(text));
}

/* A fixed word may be written in any letter case. */
static bool is_word(struct slice text, const char *word)
{
    return text.len == strlen(word) && strncasecmp((const char *)text.base, word, text.len) == 0;
}

static const char *const *words_of(const struct spec *spec)
{
    return spec->offset == offsetof(struct config, log_format)   ? format_words
           : spec->offset == offsetof(struct config, log_leases) ? lease_words
                                                                 : level_words;
}

static bool set_text(void *field, const struct spec *spec, struct slice text)
{
    if (text.len < spec->min || text.len > spec->max) {
        return false;
    }
    bool fine = spec->kind == KIND_PATH      ? is_path(text)
                : spec->kind == KIND_NAME    ? is_name(text)
                : text.len == 0              ? true
                : spec->kind == KIND_HOSTS   ? is_hosts(text)
                : spec->kind == KIND_ADDRESS ? is_address(text)
                                             : is_endpoint(text);
    if (fine) {
        char *to = field;
        if (text.len > 0) {
            memcpy(to, text.base, text.len);
        }
        to[text.len] = '\0';
    }
    return fine;
}

static bool set_number(void *field, const struct spec *spec, const struct value *value)
{
    uint64_t number = 0;
    bool known = false;
    if (spec->kind == KIND_DURATION) {
        known = value->kind == VALUE_KIND_TEXT && parse_duration(value->text, &number);
    } else if (value->kind == VALUE_KIND_INTEGER) {
        known = value->number >= 0;
        number = (uint64_t)value->number;
    } else if (value->kind == VALUE_KIND_TEXT && value->from_line) {
        known = parse_number(value->text, &number);
    }
    if (!known || number < spec->min || number > spec->max) {
        return false;
    }
    bool votes = spec->offset == offsetof(struct config, voters) ||
                 spec->offset == offsetof(struct config, bootstrap_expect);
    if (votes && number > 0 && number % 2 == 0) {
        return false;
    }
    *(uint64_t *)field = number;
    return true;
}

/* Stores `text` as the join token, and returns true, if it has a token's prefix, length and
 * characters. options.c decodes and fully validates it later. */
static bool set_token(struct config *config, struct slice text)
{
    bool fine = slice_starts_with(text, slice_text(CONFIG_TOKEN_START)) &&
                text.len <= CONFIG_TOKEN_LEN_MAX && is_name(text);
    if (fine) {
        memset(config->join, 0, sizeof config->join);
        config->join_count = 0;
        memset(config->join_token, 0, sizeof config->join_token);
        memcpy(config->join_token, text.base, text.len);
    }
    return fine;
}

/* Parses comma-separated addresses into config->join, and returns false if they are invalid. They
 * replace any earlier list or token, since the command line overrides the file. */
static bool set_endpoints(struct config *config, struct slice text)
{
    char join[CONFIG_JOIN_MAX][CONFIG_ENDPOINT_LEN_MAX + 1] = {{0}};
    unsigned count = 0;
    size_t from = 0;
    if (text.len == 0) {
        return false;
    }
    while (from <= text.len) {
        size_t to = from;
        while (to < text.len && text.base[to] != ',') {
            to++;
        }
        struct slice one = slice_from(text.base + from, to - from);
        if (count == CONFIG_JOIN_MAX || one.len > CONFIG_ENDPOINT_LEN_MAX || !is_endpoint(one)) {
            return false;
        }
        memcpy(join[count++], one.base, one.len);
        from = to + 1;
    }
    memset(config->join_token, 0, sizeof config->join_token);
    memcpy(config->join, join, sizeof join);
    config->join_count = count;
    return true;
}

/* Parses a decimal number without a sign or a leading zero. Returns false for anything else. */
static bool parse_number(struct slice text, uint64_t *out_number)
{
    return text.len <= DIGITS_MAX && decimal_parse_strict(text, out_number);
}

/* Returns NULL and stores the bytes, or returns the rule that `value` breaks. */
static const char *read_size(const struct spec *spec, const struct value *value,
                             uint64_t *out_bytes)
{
    struct config_size size = {0};
    if (value->kind == VALUE_KIND_INTEGER && value->number >= 0) {
        size.bytes = (uint64_t)value->number;
    } else if (value->kind != VALUE_KIND_TEXT || !config_size_parse(value->text, &size)) {
        return spec->rule;
    }
    if (!size.has_unit && size.bytes > 0 && size.bytes < BARE_SIZE_MIN) {
        return "needs a unit, as in 256MiB or 2GiB";
    }
    if (size.bytes < spec->min || size.bytes > spec->max) {
        return spec->rule;
    }
    *out_bytes = size.bytes;
    return nullptr;
}

static bool parse_duration(struct slice text, uint64_t *out_ms)
{
    struct duration_text copy = {{0}};
    if (text.len == 0 || text.len >= sizeof copy.text) {
        return false;
    }
    memcpy(copy.text, text.base, text.len);
    return duration_parse(copy.text, out_ms);
}

static bool parse_mode(struct slice text, uint32_t *out_mode)
{
    uint32_t mode = 0;
    for (size_t i = 0; i < text.len; i++) {
        if (text.base[i] < '0' || text.base[i] > '7') {
            return false;
        }
        mode = mode << 3 | (uint32_t)(text.base[i] - '0');
        if (mode > 0777) {
            return false;
        }
    }
    if (text.len < 3 || text.len > 4) {
        return false;
    }
    *out_mode = mode;
    return true;
}

static bool is_name(struct slice text)
{
    for (size_t i = 0; i < text.len; i++) {
        uint8_t byte = text.base[i];
        bool letter = (byte >= 'a' && byte <= 'z') || (byte >= 'A' && byte <= 'Z');
        bool other = (byte >= '0' && byte <= '9') || byte == '.' || byte == '_' || byte == '-';
        if (!letter && !other) {
            return false;
        }
    }
    return true;
}

static bool is_path(struct slice text)
{
    for (size_t i = 0; i < text.len; i++) {
        if (text.base[i] < 0x20 || text.base[i] == 0x7f) {
            return false;
        }
    }
    return true;
}

static bool is_address(struct slice text)
{
    struct address address;
    return address_parse(text, &address) == STATUS_OK;
}

static bool is_endpoint(struct slice text)
{
    struct endpoint endpoint;
    return endpoint_parse(text, &endpoint) == STATUS_OK;
}

static bool is_hosts(struct slice text)
{
    for (size_t from = 0, to = 0; from <= text.len; from = ++to) {
        while (to < text.len && text.base[to] != ',') {
            to++;
        }
        if (!endpoint_is_name(slice_from(text.base + from, to - from))) {
            return false;
        }
    }
    return true;
}

static void violate(const struct spec *spec, const struct value *value, const char *rule,
                    struct violation *out)
{
    switch (value->kind) {
    case VALUE_KIND_TEXT:
        if (value->from_line) {
            violation_set(out, spec->name, value->text, rule);
        } else {
            char quoted[VIOLATION_VALUE_LEN_MAX];
            int len = snprintf(quoted, sizeof quoted, "\"%.*s\"",
                               (int)min_u64(value->text.len, sizeof quoted),
                               value->text.len > 0 ? (const char *)value->text.base : "");
            size_t shown = min_u64((uint64_t)len, sizeof quoted - 1);
            violation_set(out, spec->name, slice_from(quoted, shown), rule);
        }
        return;
    case VALUE_KIND_INTEGER: {
        char number[24];
        (void)snprintf(number, sizeof number, "%" PRId64, value->number);
        violation_set_text(out, spec->name, number, rule);
        return;
    }
    case VALUE_KIND_BOOL:
        violation_set_text(out, spec->name, value->truth ? "true" : "false", rule);
        return;
    case VALUE_KIND_OTHER:
        violation_set_text(out, spec->name, value->what, rule);
        return;
    }
}

/* Appends `number` as a quoted string, in the largest unit that represents it exactly. */
static void print_quantity(uint64_t number, const struct unit *units, struct buf *out)
{
    unsigned best = 0;
    for (unsigned i = 1; number > 0 && units[i].name != nullptr; i++) {
        if (number % units[i].factor == 0) {
            best = i;
        }
    }
    char text[64];
    (void)snprintf(text, sizeof text, "\"%" PRIu64 "%s\"", number / units[best].factor,
                   units[best].name);
    config_append(out, text);
}
