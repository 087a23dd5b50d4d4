/* inet_pton() parses. The formatter is ours, since inet_ntop() prints the last bytes of some IPv6
 * addresses as IPv4, and nodes compare addresses as strings. */
#include "node/os/address.h"

#include <arpa/inet.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "fsm/base/check.h"
#include "fsm/base/digits.h"

#define GROUPS 8u

static struct address unmap(const struct address *address);
static bool covers(const struct address *wide, const struct address *other);
static bool parse_ip(int family, struct slice text, uint8_t *out_ip);
static void format_v6(const uint8_t *ip, char out_text[ADDRESS_TEXT_LEN]);

static struct slice part(struct slice text, size_t from, size_t to)
{
    return slice_from(text.base + from, to - from);
}

enum status address_parse(struct slice text, struct address *out_address)
{
    struct address address = {0};
    if (text.len == 0 || text.len >= ADDRESS_TEXT_LEN) {
        return STATUS_INVALID;
    }
    size_t colon = text.len;
    while (colon > 0 && text.base[colon - 1] != ':') {
        colon--;
    }
    if (colon < 2 || !address_parse_port(part(text, colon, text.len), &address.port)) {
        return STATUS_INVALID;
    }
    struct slice host = part(text, 0, colon - 1);
    if (slice_equal(host, slice_text("localhost"))) {
        host = slice_text("127.0.0.1");
    }
    bool parsed;
    if (host.base[0] == '[') {
        address.v6 = true;
        parsed = host.len > 2 && host.base[host.len - 1] == ']' &&
                 parse_ip(AF_INET6, part(host, 1, host.len - 1), address.ip);
    } else {
        parsed = parse_ip(AF_INET, host, address.ip);
    }
    if (!parsed) {
        return STATUS_INVALID;
    }
    *out_address = address;
    return STATUS_OK;
}

/* Accepts only digits: no sign, and no leading zero except in "0" itself. */
bool address_parse_port(struct slice text, uint16_t *out_port)
{
    uint64_t port = 0;
    if (!decimal_parse_strict(text, &port) || port > UINT16_MAX) {
        return false;
    }
    *out_port = (uint16_t)port;
    return true;
}

void address_format(const struct address *address, char out_text[ADDRESS_TEXT_LEN])
{
    if (address->v6) {
        format_v6(address->ip, out_text);
        size_t len = strlen(out_text);
        (void)snprintf(out_text + len, ADDRESS_TEXT_LEN - len, ":%u", (unsigned)address->port);
        return;
    }
    (void)snprintf(out_text, ADDRESS_TEXT_LEN, "%u.%u.%u.%u:%u", (unsigned)address->ip[0],
                   (unsigned)address->ip[1], (unsigned)address->ip[2], (unsigned)address->ip[3],
                   (unsigned)address->port);
}

bool address_equal(const struct address *a, const struct address *b)
{
    return a->v6 == b->v6 && a->port == b->port && memcmp(a->ip, b->ip, sizeof a->ip) == 0;
}

bool address_is_loopback(const struct address *address)
{
    static const uint8_t mapped[12] = {[10] = 0xff, [11] = 0xff};
    static const uint8_t one[16] = {[15] = 1};
    if (!address->v6) {
        return address->ip[0] == 127;
    }
    if (memcmp(address->ip, mapped, sizeof mapped) == 0) {
        return address->ip[12] == 127;
    }
    return memcmp(address->ip, one, sizeof one) == 0;
}

bool address_is_any(const struct address *address)
{
    for (unsigned i = 0; i < sizeof address->ip; i++) {
        if (address->ip[i] != 0) {
            return false;
        }
    }
    return true;
}

bool address_overlaps(const struct address *a, const struct address *b)
{
    struct address first = unmap(a);
    struct address second = unmap(b);
    return a->port != 0 && (covers(&first, &second) || covers(&second, &first));
}

/* Turns an IPv4-mapped IPv6 address into the IPv4 address. */
static struct address unmap(const struct address *address)
{
    static const uint8_t mapped[12] = {[10] = 0xff, [11] = 0xff};
    if (!address->v6 || memcmp(address->ip, mapped, sizeof mapped) != 0) {
        return *address;
    }
    struct address v4 = {.port = address->port};
    memcpy(v4.ip, address->ip + sizeof mapped, sizeof address->ip - sizeof mapped);
    return v4;
}

static bool covers(const struct address *wide, const struct address *other)
{
    return address_equal(wide, other) ||
           (wide->port == other->port && address_is_any(wide) && (wide->v6 || !other->v6));
}

/* Parses an IP address, and returns true if it is valid. Rejects IPv6 scopes, and leading zeros
 * such as "010", which many parsers read as octal. */
static bool parse_ip(int family, struct slice text, uint8_t *out_ip)
{
    char string[ADDRESS_TEXT_LEN] = "";
    CHECK(text.len < sizeof string);
    memcpy(string, text.base, text.len);
    return strlen(string) == text.len && inet_pton(family, string, out_ip) == 1;
}

/* Formats an IPv6 address in brackets. The first longest run of two or more zero groups becomes
 * "::". */
static void format_v6(const uint8_t *ip, char out_text[ADDRESS_TEXT_LEN])
{
    unsigned groups[GROUPS];
    unsigned best = 0;
    unsigned best_len = 0;
    unsigned run = 0;
    for (unsigned i = 0; i < GROUPS; i++) {
        groups[i] = (unsigned)ip[2 * i] << 8 | ip[2 * i + 1];
        run = groups[i] == 0 ? run + 1 : 0;
        if (run >= 2 && run > best_len) {
            best_len = run;
            best = i + 1 - run;
        }
    }
    size_t len = 0;
    out_text[len++] = '[';
    for (unsigned i = 0; i < GROUPS; i++) {
        if (best_len > 0 && i >= best && i < best + best_len) {
            if (i == best) {
                out_text[len++] = ':';
                out_text[len++] = ':';
            }
            continue;
        }
        bool first = i == 0 || (best_len > 0 && i == best + best_len);
        int written =
            snprintf(out_text + len, ADDRESS_TEXT_LEN - len, "%s%x", first ? "" : ":", groups[i]);
        CHECK(written > 0);
        len += (size_t)written;
    }
    out_text[len++] = ']';
    out_text[len] = '\0';
}
