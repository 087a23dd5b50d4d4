/* Every parameter of a valid URL is a percent-encoded path. */
#include "client/cli/socket_url.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/un.h>
#include <unistd.h>

#include "fsm/base/phrases.h"

bool is_url(const char *socket)
{
    return socket != nullptr && strncasecmp(socket, "tenure://", strlen("tenure://")) == 0;
}

static void print_encoded(FILE *out, const char *path)
{
    for (const char *at = path; *at != '\0'; at++) {
        if (strchr("%#&", *at) != nullptr) {
            fprintf(out, "%%%02X", (unsigned)*at);
        } else {
            fputc(*at, out);
        }
    }
}

char *url_with_absolute_paths(const char *url)
{
    char *copy = nullptr;
    size_t copy_len = 0;
    FILE *out = open_memstream(&copy, &copy_len);
    if (out == nullptr) {
        return nullptr;
    }
    char *directory = getcwd(nullptr, 0);
    const char *at = url + strcspn(url, "?");
    (void)fwrite(url, 1, (size_t)(at - url), out);
    for (const char *equals; (equals = strchr(at, '=')) != nullptr;) {
        const char *path = equals + 1;
        (void)fwrite(at, 1, (size_t)(path - at), out);
        if (directory != nullptr && path[0] != '/' && strncasecmp(path, "%2f", 3) != 0) {
            print_encoded(out, directory);
            fputc('/', out);
        }
        at = path + strcspn(path, "&");
        (void)fwrite(path, 1, (size_t)(at - path), out);
    }
    free(directory);
    if (fclose(out) != 0) {
        free(copy);
        return nullptr;
    }
    return copy;
}

const char *url_advice_for(const struct tenure_failure *failure)
{
    if (strstr(failure->message, PHRASE_ONLY_FOR_ROOT) != nullptr) {
        return "Administration is local: run this on a node's host, without the URL.\n";
    }
    if (strstr(failure->message, PHRASE_OTHER_CLUSTER) != nullptr) {
        return "Also check that the URL names the port of --api, not the one of --listen.\n";
    }
    return failure->error == TENURE_ERROR_DENIED ? "" : nullptr;
}

bool export_socket(const char *path)
{
    if (is_url(path)) {
        char *url = url_with_absolute_paths(path);
        bool done = url != nullptr && setenv("TENURE_SOCKET", url, 1) == 0;
        free(url);
        return done;
    }
    char directory[PATH_MAX];
    struct sockaddr_un address;
    bool joins = path[0] != '/' && getcwd(directory, sizeof directory) != nullptr &&
                 (size_t)snprintf(address.sun_path, sizeof address.sun_path, "%s/%s", directory,
                                  path) < sizeof address.sun_path;
    return setenv("TENURE_SOCKET", joins ? address.sun_path : path, 1) == 0;
}
