/* Reads the query of a request line, so that it means the same with each release of libmicrohttpd.
 *
 * libmicrohttpd 1.0.1 must not see a query. If a request has no header and nearly fills the
 * connection's memory, that release takes the last argument for a header, and crashes. It also
 * empties a value that has a stray '%'. So the query is hidden until the headers have arrived. */
#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include "node/api/http/http_internal.h"

#define VERSION_LEN (sizeof MHD_HTTP_VERSION_1_1 - 1)

/* The name of the header that add_stand_in() adds. Its address tells it from a client's. */
static const char stand_in_name[] = "Host";

static bool add_stand_in(struct MHD_Connection *connection, const char *target);
static size_t decode(char *text);

void *request_line_on_target(void *, const char *target, struct MHD_Connection *connection)
{
    struct http_request *request = request_of(connection);
    request->has_stand_in = add_stand_in(connection, target);
    request->query = nullptr;
    const union {
        const char *given;
        char *writable; /* the target is in the connection's buffer, which may be changed */
    } line = {.given = target};
    char *mark = strchr(line.writable, '?');
    if (mark != nullptr) {
        request->query = mark + 1;
        request->query_first = mark[1];
        mark[1] = '\0';
    }
    return nullptr;
}

bool request_line_add_query(struct http_request *request)
{
    char *rest = request->query;
    request->query = nullptr;
    if (rest != nullptr) {
        rest[0] = request->query_first;
    }
    while (rest != nullptr && rest[0] != '\0') {
        char *value = strsep(&rest, "&");
        char *name = strsep(&value, "=");
        size_t name_len = decode(name);
        size_t value_len = value != nullptr ? decode(value) : 0;
        if (MHD_set_connection_value_n(request->connection, MHD_GET_ARGUMENT_KIND, name, name_len,
                                       value, value_len) != MHD_YES) {
            return false;
        }
    }
    return true;
}

bool request_line_is_stand_in(const char *header_name)
{
    return header_name == stand_in_name;
}

/* libmicrohttpd 1.0.1 refuses HTTP/1.1 without a Host, as health checks send it, so each request
 * gets an empty one. The library takes the end of the last header's value for the end of what it
 * has read, so the value is the end of the request line. Other releases get no such header: 0.9
 * needs none, and the later ones may refuse a second Host. 1.0.0 refuses such a request too, but
 * the stand-in was never tested with it.
 *
 * The library's manual allows MHD_set_connection_value() only in the access handler, which runs
 * too late for this. If the earlier call stops working, cluster/http_syntax fails. */
static bool add_stand_in(struct MHD_Connection *connection, const char *target)
{
    if (strcmp(MHD_get_version(), "1.0.1") != 0) {
        return false;
    }
    const char *line_end = target + strlen(target) + 1 + VERSION_LEN;
    return MHD_set_connection_value(connection, MHD_HEADER_KIND, stand_in_name, line_end) ==
           MHD_YES;
}

/* Decodes a name or value of a query in place. Returns its length, since it may contain a NUL. A
 * stray '%' stands for itself; the releases of libmicrohttpd differ in what may follow it. */
static size_t decode(char *text)
{
    size_t len = 0;
    for (const char *at = text; *at != '\0'; at++) {
        char next = *at;
        if (next == '+') {
            next = ' ';
        } else if (next == '%' && isxdigit((uint8_t)at[1]) && isxdigit((uint8_t)at[2])) {
            const char digits[] = {at[1], at[2], '\0'};
            next = (char)strtoul(digits, nullptr, 16);
            at += 2;
        }
        text[len++] = next;
    }
    text[len] = '\0';
    return len;
}
