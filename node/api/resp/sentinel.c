/* Tenure has no messages of programs. It accepts a subscription only to the channels of a real
 * sentinel, and refuses any other, so that no program waits for a message that cannot come. */
#include "node/api/resp/sentinel.h"

#include <stdio.h>

#include "node/api/resp/commands.h"
#include "node/api/resp/scan.h"

#define DEFAULT_NAME "mymaster" /* as in Redis's sample sentinel.conf */

#define SWITCH_CHANNEL "+switch-master"

#define ERROR_NOT_READY "IDONTKNOW this node cannot serve locks now; ask another"

/* Nearly all channels of a sentinel begin with + or -, and any such name is accepted. Other names
 * and patterns must match one of these. */
static const char *const channels[] = {
    SWITCH_CHANNEL,
    "+sdown",
    "+odown",
    "+sentinel",
    "+slave",
    "+failover-end",
    "no-good-slave",
    "selected-slave",
    "failover-end-for-timeout",
    "failover-state-send-slaveof-noone",
    "__sentinel__:hello",
    "__Booksleeve_MasterChanged", /* StackExchange.Redis subscribes to it at every server */
};

struct subscription {
    bool is_pattern;
    struct slice name;
};

static struct slice listed_names(const struct resp_caller *caller)
{
    const char *names = caller->shared->sentinel.names;
    return slice_text(names != nullptr && names[0] != '\0' ? names : DEFAULT_NAME);
}

/* Removes the first name from a list with commas, and returns it. */
static struct slice take_name(struct slice *names)
{
    const uint8_t *comma = memchr(names->base, ',', names->len);
    struct slice name =
        slice_from(names->base, comma != nullptr ? (size_t)(comma - names->base) : names->len);
    size_t taken_len = name.len + (comma != nullptr ? 1 : 0);
    *names = slice_from(names->base + taken_len, names->len - taken_len);
    return name;
}

bool resp_master_names_are_valid(const char *names)
{
    for (struct slice rest = slice_text(names); rest.len > 0;) {
        struct slice name = take_name(&rest);
        if (name.len == 0 || name.len > RESP_MASTER_NAME_LEN_MAX ||
            memchr(name.base, ' ', name.len) != nullptr) {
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

/* A node that is not ready answers with an error, so that the client asks the next node. Sentinel's
 * specification has only an address or a nil here, but Predis would take a nil for an address. */
static void put_address(struct resp_caller *caller, struct slice name,
                        const struct resp_master *master, bool is_up)
{
    struct resp_sentinel *sentinel = &caller->sentinel;
    sentinel->name_len = name.len <= sizeof sentinel->name ? (uint32_t)name.len : 0;
    memcpy(sentinel->name, name.base, sentinel->name_len);
    if (!is_up) {
        resp_put_error(&caller->writer, ERROR_NOT_READY);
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
    } else if (shared->sentinel.locate == nullptr || !shared->sentinel.locate(caller, &master)) {
        resp_put_error(writer, "ERR on a unix socket, Sentinel needs tenured --redis-announce");
    } else {
        bool is_up = shared->is_serving(shared->serving_ctx);
        shared->sentinel.in_use = caller->sentinel.has_asked = true;
        if (lists) {
            caller->sentinel.use = RESP_USE_SENTINEL;
            put_masters(caller, &master, is_up);
        } else if (describes && !is_up && shared->sentinel.has_given_up) {
            resp_put_error(writer, ERROR_NOT_READY); /* node-redis stays for the flag s_down */
        } else if (describes) {
            put_master(writer, args[1], &master, is_up);
        } else {
            put_address(caller, args[1], &master, is_up);
        }
    }
}

/* Reads the subscription at the offset *at, and moves that on. Returns false after the last. */
static bool next_subscription(const struct resp_sentinel *sentinel, size_t *at,
                              struct subscription *out_subscription)
{
    if (*at == sentinel->subscriptions.len) {
        return false;
    }
    const uint8_t *entry = sentinel->subscriptions.base + *at;
    *out_subscription = (struct subscription){entry[0] != 0, slice_from(entry + 2, entry[1])};
    *at += 2u + entry[1];
    return true;
}

/* Returns true if the subscription gets the channel's messages. The sign may be missing, as it is
 * in Redis's manual and in node-redis. */
static bool covers(struct subscription subscription, const char *channel)
{
    bool (*matches)(struct slice, struct slice) =
        subscription.is_pattern ? resp_pattern_matches : slice_equal;
    return matches(subscription.name, slice_text(channel)) ||
           (channel[0] == '+' && matches(subscription.name, slice_text(channel + 1)));
}

static bool is_offered(struct subscription subscription)
{
    struct slice name = subscription.name;
    if (name.len == 0 || name.len > UINT8_MAX) {
        return false;
    }
    bool offered = name.base[0] == '+' || name.base[0] == '-';
    for (size_t i = 0; !offered && i < sizeof channels / sizeof channels[0]; i++) {
        offered = covers(subscription, channels[i]);
    }
    return offered;
}

/* Ends the subscription if the client has it. */
static void forget(struct resp_sentinel *sentinel, struct subscription ended)
{
    struct buf *all = &sentinel->subscriptions;
    struct subscription each;
    for (size_t at = 0, end = 0; next_subscription(sentinel, &end, &each); at = end) {
        if (each.is_pattern == ended.is_pattern && slice_equal(each.name, ended.name)) {
            memmove(all->base + at, all->base + end, all->len - end);
            all->len -= end - at;
            sentinel->count--;
            return;
        }
    }
}

/* Confirms a change that leaves `count` subscriptions. `name` is NULL if there was none to end. */
static void confirm(struct resp_writer *writer, const char *verb, const struct slice *name,
                    uint32_t count)
{
    resp_put_push(writer, 3);
    resp_put_bulk(writer, slice_text(verb));
    if (name != nullptr) {
        resp_put_bulk(writer, *name);
    } else {
        resp_put_nil(writer);
    }
    resp_put_integer(writer, count);
}

static void subscribe(struct resp_caller *caller, const struct slice *args, uint32_t count,
                      bool is_pattern)
{
    struct resp_sentinel *sentinel = &caller->sentinel;
    size_t len = sentinel->subscriptions.len;
    for (uint32_t i = 0; i < count; i++) {
        len += 2 + args[i].len;
        if (!is_offered((struct subscription){is_pattern, args[i]})) {
            resp_put_error(&caller->writer, "INVALID Tenure carries no messages: only Sentinel's "
                                            "channels, such as +switch-master, are offered");
            return;
        }
    }
    if (len > RESP_SUBSCRIPTIONS_LEN_MAX) {
        resp_put_error(&caller->writer, "INVALID a connection's channels have at most %u bytes",
                       RESP_SUBSCRIPTIONS_LEN_MAX);
        return;
    }
    for (uint32_t i = 0; i < count; i++) {
        struct subscription added = {is_pattern, args[i]};
        forget(sentinel, added);
        buf_append(&sentinel->subscriptions, (uint8_t[]){is_pattern, (uint8_t)args[i].len}, 2);
        buf_append(&sentinel->subscriptions, args[i].base, args[i].len);
        confirm(&caller->writer, is_pattern ? "psubscribe" : "subscribe", &args[i],
                ++sentinel->count);
        /* ioredis and Lettuce listen to all their sentinels, but ask only one. */
        caller->shared->sentinel.in_use |= covers(added, SWITCH_CHANNEL);
    }
}

static void unsubscribe(struct resp_caller *caller, const struct slice *args, uint32_t count,
                        bool is_pattern)
{
    struct resp_sentinel *sentinel = &caller->sentinel;
    const char *verb = is_pattern ? "punsubscribe" : "unsubscribe";
    uint32_t count_before = sentinel->count;
    struct subscription each;
    for (size_t at = 0; count == 0 && next_subscription(sentinel, &at, &each);) {
        if (each.is_pattern == is_pattern) {
            confirm(&caller->writer, verb, &each.name, sentinel->count - 1);
            forget(sentinel, each);
            at = 0;
        }
    }
    if (count == 0 && sentinel->count == count_before) {
        confirm(&caller->writer, verb, nullptr, sentinel->count);
    }
    for (uint32_t i = 0; i < count; i++) {
        forget(sentinel, (struct subscription){is_pattern, args[i]});
        confirm(&caller->writer, verb, &args[i], sentinel->count);
    }
}

void resp_subscribe(struct resp_caller *caller, const struct slice *args, uint32_t count)
{
    subscribe(caller, args, count, false);
}

void resp_psubscribe(struct resp_caller *caller, const struct slice *args, uint32_t count)
{
    subscribe(caller, args, count, true);
}

void resp_unsubscribe(struct resp_caller *caller, const struct slice *args, uint32_t count)
{
    unsubscribe(caller, args, count, false);
}

void resp_punsubscribe(struct resp_caller *caller, const struct slice *args, uint32_t count)
{
    unsubscribe(caller, args, count, true);
}

bool resp_only_listens(const struct resp_caller *caller)
{
    return caller->sentinel.count > 0 && !caller->writer.resp3;
}

/* Writes a +switch-master message. The node does not know the client's old master, and clients do
 * not use that part, so the message has the new one twice. */
static void put_switch(struct resp_caller *caller, struct slice name, struct subscription by)
{
    struct resp_writer *writer = &caller->writer;
    struct resp_master master;
    if (!caller->shared->sentinel.locate(caller, &master)) {
        return;
    }
    char text[RESP_MASTER_NAME_LEN_MAX + 2 * (ENDPOINT_TEXT_LEN_MAX + 1) + 1];
    (void)snprintf(text, sizeof text, "%.*s %s %u %s %u", (int)name.len, (const char *)name.base,
                   master.host, master.port, master.host, master.port);
    resp_put_push(writer, by.is_pattern ? 4 : 3);
    resp_put_bulk(writer, slice_text(by.is_pattern ? "pmessage" : "message"));
    if (by.is_pattern) {
        resp_put_bulk(writer, by.name);
    }
    resp_put_bulk(writer, by.is_pattern ? slice_text(SWITCH_CHANNEL) : by.name);
    resp_put_bulk(writer, slice_text(text));
}

void resp_announce_master(struct resp_caller *caller)
{
    const struct resp_sentinel *sentinel = &caller->sentinel;
    struct subscription each;
    for (size_t at = 0; next_subscription(sentinel, &at, &each);) {
        if (!covers(each, SWITCH_CHANNEL)) {
            continue;
        }
        if (!each.is_pattern && sentinel->name_len > 0) {
            put_switch(caller, slice_from(sentinel->name, sentinel->name_len), each);
            continue;
        }
        for (struct slice rest = listed_names(caller); rest.len > 0;) {
            put_switch(caller, take_name(&rest), each);
        }
    }
}
