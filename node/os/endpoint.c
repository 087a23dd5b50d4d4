/* Host names follow RFC 1123, plus the underscore that container engines allow. A name whose last
 * label is a number is rejected: the C library would read 127.1 or 0x7f000001 as an address, and a
 * mistyped address should not be treated as a name. */
#include "node/os/endpoint.h"

#include <string.h>

#define LABEL_LEN_MAX 63u

static bool is_name(struct slice text);
static bool is_label(struct slice label);
static bool is_number(struct slice label);
static bool is_reachable(const struct address *address, const struct address *listen);
static bool is_link_local(const struct address *address);

enum status endpoint_parse(struct slice text, struct endpoint *out_endpoint)
{
    struct endpoint endpoint = {0};
    if (address_parse(text, &endpoint.address) == STATUS_OK) {
        *out_endpoint = endpoint;
        return STATUS_OK;
    }
    const uint8_t *colon = text.len == 0 ? nullptr : memrchr(text.base, ':', text.len);
    if (colon == nullptr) {
        return STATUS_INVALID;
    }
    struct slice name = slice_from(text.base, (size_t)(colon - text.base));
    struct slice port = slice_from(colon + 1, text.len - name.len - 1);
    if (!is_name(name) || !address_parse_port(port, &endpoint.address.port)) {
        return STATUS_INVALID;
    }
    memcpy(endpoint.name, name.base, name.len);
    *out_endpoint = endpoint;
    return STATUS_OK;
}

bool endpoint_is_name(struct slice text)
{
    return is_name(text);
}

bool endpoint_choose(const struct address *found, unsigned count, const struct address *listen,
                     const struct address *present, struct address *out_address)
{
    const struct address *chosen = nullptr;
    for (unsigned i = 0; i < count; i++) {
        bool stays = present != nullptr && address_equal(&found[i], present);
        if (is_reachable(&found[i], listen) && (chosen == nullptr || stays)) {
            chosen = &found[i];
        }
    }
    if (chosen != nullptr) {
        *out_address = *chosen;
    }
    return chosen != nullptr;
}

/* Returns true if peers could reach a node that listens on `listen` at `address`. A machine's own
 * name often resolves to 127.0.1.1, which other machines cannot use. */
static bool is_reachable(const struct address *address, const struct address *listen)
{
    bool both = listen->v6 && address_is_any(listen); /* such a socket accepts IPv4 too */
    return !address_is_any(address) && (both || address->v6 == listen->v6) &&
           (!address_is_loopback(address) || address_is_loopback(listen)) &&
           (!is_link_local(address) || is_link_local(listen));
}

/* Returns true for fe80::/10 and 169.254.0.0/16. These work only on one network segment, and the
 * former only if the connecting host names its interface. */
static bool is_link_local(const struct address *address)
{
    const uint8_t *ip = address->ip;
    return address->v6 ? ip[0] == 0xfe && (ip[1] & 0xc0) == 0x80 : ip[0] == 169 && ip[1] == 254;
}

/* Returns true if `text` is valid labels separated by dots, with an optional trailing dot, and the
 * last label is not a number. */
static bool is_name(struct slice text)
{
    if (text.len == 0 || text.len > ENDPOINT_NAME_LEN_MAX) {
        return false;
    }
    size_t len = text.base[text.len - 1] == '.' ? text.len - 1 : text.len;
    struct slice label = {0};
    for (size_t from = 0; from <= len; from += label.len + 1) {
        size_t to = from;
        while (to < len && text.base[to] != '.') {
            to++;
        }
        label = slice_from(text.base + from, to - from);
        if (!is_label(label)) {
            return false;
        }
    }
    return !is_number(label);
}

static bool is_label(struct slice label)
{
    if (label.len == 0 || label.len > LABEL_LEN_MAX || label.base[0] == '-' ||
        label.base[label.len - 1] == '-') {
        return false;
    }
    for (size_t i = 0; i < label.len; i++) {
        uint8_t byte = label.base[i];
        bool letter = (byte >= 'a' && byte <= 'z') || (byte >= 'A' && byte <= 'Z');
        if (!letter && !(byte >= '0' && byte <= '9') && byte != '-' && byte != '_') {
            return false;
        }
    }
    return true;
}

/* Returns true if the C library would read the label as a number: decimal, octal, or hexadecimal
 * after 0x. */
static bool is_number(struct slice label)
{
    bool hexadecimal = label.len > 1 && label.base[0] == '0' && (label.base[1] | 0x20) == 'x';
    for (size_t i = hexadecimal ? 2 : 0; i < label.len; i++) {
        uint8_t byte = label.base[i];
        bool digit = byte >= '0' && byte <= '9';
        if (!digit && !(hexadecimal && (byte | 0x20) >= 'a' && (byte | 0x20) <= 'f')) {
            return false;
        }
    }
    return true;
}
