/* Tenure has no messages of programs. It accepts a subscription only to the channels on which
 * client libraries listen for a change of the master, and refuses any other, so that no program
 * waits for a message that cannot come. */
#include "node/api/resp/sentinel.h"

#include <stdio.h>

#include "node/api/resp/commands.h"

#define DEFAULT_NAME "mymaster" /* as in Redis's sample sentinel.conf */

/* The channels, in the order of their bits in `struct resp_sentinel`. Only the first is a
 * pattern. */
static const char *const channels[] = {
    "*",
    "+switch-master",
    "+replica-reconf-done",
    "+slave-reconf-done",
    "+sentinel",
    "+slave",
    "+sdown",
    "-sdown",
    "+odown",
    "-odown",
    "__Booksleeve_MasterChanged", /* StackExchange.Redis subscribes to it at every server */
};

#define CHANNEL_COUNT (sizeof channels / sizeof channels[0])
#define PATTERN_BIT   1u
#define SWITCH_BIT    2u

static struct slice listed_names(const struct resp_caller *caller)
{
    const char *names = caller->shared->sentinel.names;
    return slice_text(names != NULL && names[0] != '\0' ? names : DEFAULT_NAME);
}

/* Removes the first name from a list with commas, and returns it. */
static struct slice take_name(struct slice *names)
{
    const uint8_t *comma = memchr(names->base, ',', names->len);
    struct slice name =
        slice_from(names->base, comma != NULL ? (size_t)(comma - names->base) : names->len);
    size_t taken_len = name.len + (comma != NULL ? 1 : 0);
    *names = slice_from(names->base + taken_len, names->len - taken_len);
    return name;
}

bool resp_master_names_are_valid(const char *names)
{
    for (struct slice rest = slice_text(names); rest.len > 0;) {
        struct slice name = take_name(&rest);
        if (name.len == 0 || name.len > RESP_MASTER_NAME_LEN_MAX ||
            memchr(name.base, ' ', name.len) != NULL) {
            return false;
        }
    }
    return true;
}

/* Writes a master's state: the fields that clients read. */
static void put_master(struct resp_writer *writer, struct slice name,
                       const struct resp_master *master, bool is_up)
{
    static const char *const constants[] = {"runid",      "",  "role-reported",       "master",
                                            "num-slaves", "0", "num-other-sentinels", "0",
                                            "quorum",     "1"};
    const uint32_t count = sizeof constants / sizeof constants[0];
    resp_put_map(writer, 4 + count / 2);
    resp_put_bulk(writer, slice_text("name"));
    resp_put_bulk(writer, name);
    resp_put_bulk(writer, slice_text("ip"));
    resp_put_bulk(writer, slice_text(master->host));
    resp_put_bulk(writer, slice_text("port"));
    resp_put_decimal(writer, master->port);
    resp_put_bulk(writer, slice_text("flags"));
    resp_put_bulk(writer, slice_text(is_up ? "master" : "s_down,o_down,master"));
    for (uint32_t i = 0; i < count; i++) {
        resp_put_bulk(writer, slice_text(constants[i]));
    }
}

static void put_masters(struct resp_caller *caller, const struct resp_master *master, bool is_up)
{
    uint32_t count = 0;
    for (struct slice rest = listed_names(caller); rest.len > 0; count++) {
        (void)take_name(&rest);
    }
    resp_put_array(&caller->writer, count);
    for (struct slice rest = listed_names(caller); rest.len > 0;) {
        put_master(&caller->writer, take_name(&rest), master, is_up);
    }
}

/* A node that is not ready answers IDONTKNOW, which Sentinel's specification has for a sentinel
 * that cannot tell. Predis would take a nil for an address. */
static void put_address(struct resp_caller *caller, struct slice name,
                        const struct resp_master *master, bool is_up)
{
    struct resp_sentinel *sentinel = &caller->sentinel;
    sentinel->name_len = name.len <= sizeof sentinel->name ? (uint32_t)name.len : 0;
    memcpy(sentinel->name, name.base, sentinel->name_len);
    if (!is_up) {
        resp_put_error(&caller->writer, "IDONTKNOW this node cannot serve locks now; ask another");
        return;
    }
    resp_put_array(&caller->writer, 2);
    resp_put_bulk(&caller->writer, slice_text(master->host));
    resp_put_decimal(&caller->writer, master->port);
}

void resp_sentinel(struct resp_caller *caller, const struct slice *args, uint32_t count)
{
    struct resp_shared *shared = caller->shared;
    struct resp_writer *writer = &caller->writer;
    bool lists = count == 1 && resp_is(args[0], "masters");
    bool describes = count == 2 && resp_is(args[0], "master");
    bool locates = count == 2 && resp_is(args[0], "get-master-addr-by-name");
    struct resp_master master;
    if (count == 2 && (resp_is(args[0], "replicas") || resp_is(args[0], "slaves") ||
                       resp_is(args[0], "sentinels"))) {
        resp_put_array(writer, 0);
    } else if (!lists && !describes && !locates) {
        resp_put_error(writer, "ERR unknown subcommand: Tenure offers SENTINEL MASTERS, and with a "
                               "name MASTER, GET-MASTER-ADDR-BY-NAME, REPLICAS and SENTINELS");
    } else if (lists && caller->sentinel.use == RESP_USE_SERVER) {
        resp_put_error(writer, "ERR after CONFIG or CLIENT ID, a connection is not to a sentinel");
    } else if (shared->sentinel.locate == NULL || !shared->sentinel.locate(caller, &master)) {
        resp_put_error(writer, "ERR on a unix socket, Sentinel needs tenured --redis-announce");
    } else {
        bool is_up = shared->is_serving(shared->serving_ctx);
        shared->sentinel.in_use = caller->sentinel.has_asked = true;
        if (lists) {
            caller->sentinel.use = RESP_USE_SENTINEL;
            put_masters(caller, &master, is_up);
        } else if (describes) {
            put_master(writer, args[1], &master, is_up);
        } else {
            put_address(caller, args[1], &master, is_up);
        }
    }
}

/* Returns the bit of the channel with this name if it is among the bits `among`, and else 0. */
static uint32_t channel_bit(struct slice name, uint32_t among)
{
    for (uint32_t i = 0; i < CHANNEL_COUNT; i++) {
        if (slice_equal(name, slice_text(channels[i]))) {
            return 1u << i & among;
        }
    }
    return 0;
}

/* Confirms a change of the subscriptions. `channel` is NULL if there was none to end. */
static void confirm(struct resp_caller *caller, const char *verb, const struct slice *channel)
{
    struct resp_writer *writer = &caller->writer;
    resp_put_push(writer, 3);
    resp_put_bulk(writer, slice_text(verb));
    if (channel != NULL) {
        resp_put_bulk(writer, *channel);
    } else {
        resp_put_nil(writer);
    }
    resp_put_integer(writer, __builtin_popcount(caller->sentinel.channels));
}

static void subscribe(struct resp_caller *caller, const struct slice *args, uint32_t count,
                      uint32_t among)
{
    for (uint32_t i = 0; i < count; i++) {
        if (channel_bit(args[i], among) == 0) {
            resp_put_error(&caller->writer, "INVALID Tenure carries no messages: only Sentinel's "
                                            "channels, such as +switch-master, are offered");
            return;
        }
    }
    if (among == PATTERN_BIT) {
        caller->shared->sentinel.in_use = true; /* Lettuce asks only one of its sentinels */
    }
    for (uint32_t i = 0; i < count; i++) {
        caller->sentinel.channels |= channel_bit(args[i], among);
        confirm(caller, among == PATTERN_BIT ? "psubscribe" : "subscribe", &args[i]);
    }
}

static void unsubscribe(struct resp_caller *caller, const struct slice *args, uint32_t count,
                        uint32_t among)
{
    const char *verb = among == PATTERN_BIT ? "punsubscribe" : "unsubscribe";
    uint32_t *subscribed = &caller->sentinel.channels;
    if (count == 0 && (*subscribed & among) == 0) {
        confirm(caller, verb, NULL);
    }
    while (count == 0 && (*subscribed & among) != 0) {
        struct slice name = slice_text(channels[__builtin_ctz(*subscribed & among)]);
        *subscribed &= ~channel_bit(name, among);
        confirm(caller, verb, &name);
    }
    for (uint32_t i = 0; i < count; i++) {
        *subscribed &= ~channel_bit(args[i], among);
        confirm(caller, verb, &args[i]);
    }
}

void resp_subscribe(struct resp_caller *caller, const struct slice *args, uint32_t count)
{
    subscribe(caller, args, count, ~PATTERN_BIT);
}

void resp_psubscribe(struct resp_caller *caller, const struct slice *args, uint32_t count)
{
    subscribe(caller, args, count, PATTERN_BIT);
}

void resp_unsubscribe(struct resp_caller *caller, const struct slice *args, uint32_t count)
{
    unsubscribe(caller, args, count, ~PATTERN_BIT);
}

void resp_punsubscribe(struct resp_caller *caller, const struct slice *args, uint32_t count)
{
    unsubscribe(caller, args, count, PATTERN_BIT);
}

bool resp_only_listens(const struct resp_caller *caller)
{
    return caller->sentinel.channels != 0 && !caller->writer.resp3;
}

/* Writes a +switch-master message. The node does not know the client's old master, and clients do
 * not use that part, so the message has the new one twice. */
static void put_switch(struct resp_caller *caller, struct slice name, bool by_pattern)
{
    struct resp_writer *writer = &caller->writer;
    struct resp_master master;
    if (!caller->shared->sentinel.locate(caller, &master)) {
        return;
    }
    char text[RESP_MASTER_NAME_LEN_MAX + 2 * (ENDPOINT_TEXT_LEN_MAX + 1) + 1];
    (void)snprintf(text, sizeof text, "%.*s %s %u %s %u", (int)name.len, (const char *)name.base,
                   master.host, master.port, master.host, master.port);
    resp_put_push(writer, by_pattern ? 4 : 3);
    resp_put_bulk(writer, slice_text(by_pattern ? "pmessage" : "message"));
    if (by_pattern) {
        resp_put_bulk(writer, slice_text("*"));
    }
    resp_put_bulk(writer, slice_text("+switch-master"));
    resp_put_bulk(writer, slice_text(text));
}

void resp_announce_master(struct resp_caller *caller)
{
    const struct resp_sentinel *sentinel = &caller->sentinel;
    if ((sentinel->channels & SWITCH_BIT) != 0 && sentinel->name_len > 0) {
        put_switch(caller, slice_from(sentinel->name, sentinel->name_len), false);
    }
    if ((sentinel->channels & PATTERN_BIT) != 0) {
        for (struct slice rest = listed_names(caller); rest.len > 0;) {
            put_switch(caller, take_name(&rest), true);
        }
    }
}
