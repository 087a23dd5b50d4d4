/* An address is probed by binding it as a node would, with SO_REUSEADDR. */
#include "client/cli/commands/dev_clients.h"

#include <arpa/inet.h>
#include <errno.h>
#include <poll.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "client/cli/output_file.h"

#define PRINCIPAL   "dev"
#define RETRY_MS    50
#define CALL_MS_MAX 30000u

static bool can_bind(const char *ip, uint16_t port)
{
    struct sockaddr_in where = {.sin_family = AF_INET, .sin_port = htons(port)};
    if (inet_pton(AF_INET, ip, &where.sin_addr) != 1 || where.sin_addr.s_addr == INADDR_ANY) {
        return false;
    }
    const int yes = 1;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        return false;
    }
    bool is_bound = setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes) == 0 &&
                    bind(fd, (const struct sockaddr *)&where, sizeof where) == 0;
    (void)close(fd);
    return is_bound;
}

bool dev_ip_is_local(const char *ip)
{
    return can_bind(ip, 0);
}

bool dev_address_is_on(const char *address, const char *ip)
{
    return strncmp(address, ip, strlen(ip)) == 0 && address[strlen(ip)] == ':';
}

bool dev_address_is_free(const char *address, const char *ip)
{
    uint64_t port = 0;
    return dev_address_is_on(address, ip) && parse_u64(address + strlen(ip) + 1, &port) &&
           port <= UINT16_MAX && can_bind(ip, (uint16_t)port);
}

/* Grants the role and makes the token. A repeated grant changes nothing, so both can be retried. */
static enum tenure_error token_request(struct tenure_client *client,
                                       struct tenure_reply **out_reply,
                                       struct tenure_failure *out_failure)
{
    const struct tenure_access_call token = {.deadline_ms = CALL_MS_MAX, .principal = PRINCIPAL};
    struct tenure_access_call grant = token;
    grant.action = "grant";
    grant.value = "take";
    grant.ns = "*";
    struct tenure_reply *granted = nullptr;
    enum tenure_error error = tenure_access_change(client, &grant, &granted, out_failure);
    tenure_reply_free(granted);
    return error != TENURE_ERROR_NONE ? error
                                      : tenure_access_token(client, &token, out_reply, out_failure);
}

enum exit_code dev_token_make(struct cli *cli, struct tenure_client *client, const char *path,
                              uint64_t until_ns)
{
    if (access(path, F_OK) == 0) {
        return EXIT_CODE_DONE;
    }
    struct output_file *file = output_file_open(path);
    if (file == nullptr) {
        complain(path, strerror(errno));
        return EXIT_CODE_INTERNAL;
    }
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    enum tenure_error error;
    while ((error = token_request(client, &reply, &failure)) == TENURE_ERROR_UNAVAILABLE &&
           tenure_now_ns() < until_ns) {
        (void)poll(nullptr, 0, RETRY_MS);
    }
    enum exit_code code = EXIT_CODE_DONE;
    if (error != TENURE_ERROR_NONE) {
        code = report_failure(cli, &failure);
    } else {
        const char *text = reply_text(reply, "token_file");
        if (!output_file_write(file, text, strlen(text)) || !output_file_commit(file)) {
            complain(path, strerror(errno));
            code = EXIT_CODE_INTERNAL;
        }
    }
    output_file_close(file);
    tenure_reply_free(reply);
    return code;
}
