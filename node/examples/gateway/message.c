/* Unix sockets, and the messages that go over them. */
#define _GNU_SOURCE

#include "message.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

#include "timing.h"

#define TIMEOUT_MS 2000u
#define TEXT_SIZE  256 /* several times the longest word and number */

/* Returns a new socket, and the address to which the caller binds or connects it. */
static int create_socket(const char *path, struct sockaddr_un *out_address, struct error *error)
{
    size_t len = strlen(path);
    if (len > MESSAGE_PATH_LEN_MAX) {
        error_set(error, "the path %s is too long for a socket", path);
        return -1;
    }
    *out_address = (struct sockaddr_un){.sun_family = AF_UNIX};
    memcpy(out_address->sun_path, path, len);

    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        error_set_errno(error, errno, "cannot create a socket for %s", path);
    }
    return fd;
}

int message_listen(const char *path, struct error *error)
{
    struct sockaddr_un address;
    int fd = create_socket(path, &address, error);
    if (fd < 0) {
        return -1;
    }

    unlink(path); /* if a file remains, bind() reports that */
    if (bind(fd, (struct sockaddr *)&address, sizeof address) != 0 || listen(fd, SOMAXCONN) != 0) {
        error_set_errno(error, errno, "cannot listen at %s", path);
        close(fd);
        return -1;
    }
    return fd;
}

int message_connect(const char *path, struct error *error)
{
    struct sockaddr_un address;
    int fd = create_socket(path, &address, error);
    if (fd < 0) {
        return -1;
    }

    /* The timeout for sending also limits connect(), which waits while the backlog is full. */
    struct timeval timeout = {.tv_sec = TIMEOUT_MS / 1000};
    if (setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout) != 0 ||
        connect(fd, (struct sockaddr *)&address, sizeof address) != 0) {
        error_set_errno(error, errno, "cannot connect to %s", path);
        close(fd);
        return -1;
    }
    return fd;
}

bool message_send(int fd, const char *word, uint64_t number, struct error *error)
{
    if (dprintf(fd, "%s %" PRIu64 "\n", word, number) < 0) {
        error_set_errno(error, errno, "cannot send a line");
        return false;
    }
    return true;
}

static bool wait_readable(int fd, uint64_t deadline_ns, struct error *error)
{
    struct pollfd peer = {.fd = fd, .events = POLLIN};
    int ready = poll(&peer, 1, (int)deadline_ms_left(deadline_ns));
    if (ready < 0) {
        error_set_errno(error, errno, "cannot wait for a line");
        return false;
    }
    if (ready == 0) {
        error_set(error, "no whole line came within %u ms", TIMEOUT_MS);
        return false;
    }
    return true;
}

/* Reads up to a newline or the end of the stream, and makes a string of it without the newline. */
static bool read_text(int fd, char *text, size_t size, struct error *error)
{
    uint64_t deadline_ns = deadline_after(TIMEOUT_MS);
    size_t len = 0;
    while (memchr(text, '\n', len) == NULL) {
        if (len == size - 1) {
            error_set(error, "the line is too long");
            return false;
        }
        if (!wait_readable(fd, deadline_ns, error)) {
            return false;
        }
        ssize_t received = read(fd, text + len, size - 1 - len);
        if (received < 0) {
            error_set_errno(error, errno, "cannot receive a line");
            return false;
        }
        if (received == 0) {
            break;
        }
        len += (size_t)received;
    }
    if (len == 0) {
        error_set(error, "the peer has closed the connection");
        return false;
    }
    text[len] = '\0';
    text[strcspn(text, "\r\n")] = '\0';
    return true;
}

bool message_receive(int fd, struct message *out_message, struct error *error)
{
    char text[TEXT_SIZE] = "";
    if (!read_text(fd, text, sizeof text, error)) {
        return false;
    }

    char *space = strchr(text, ' ');
    if (space == NULL) {
        error_set(error, "the line has no space");
        return false;
    }
    *space = '\0';
    if (!message_is_word(text)) {
        error_set(error, "the line must begin with 1 to %d of a-z0-9_-", MESSAGE_WORD_LEN_MAX);
        return false;
    }
    if (!message_parse_number(space + 1, &out_message->number)) {
        error_set(error, "the line must end with a number");
        return false;
    }
    memcpy(out_message->word, text, strlen(text) + 1);
    return true;
}

bool message_is_word(const char *text)
{
    size_t len = strspn(text, "abcdefghijklmnopqrstuvwxyz0123456789_-");
    return len > 0 && len <= MESSAGE_WORD_LEN_MAX && text[len] == '\0';
}

bool message_parse_number(const char *text, uint64_t *out_number)
{
    /* strtoull() alone would accept spaces and a minus sign. */
    size_t len = strspn(text, "0123456789");
    if (len == 0 || text[len] != '\0') {
        return false;
    }
    errno = 0;
    uint64_t number = strtoull(text, NULL, 10);
    if (errno != 0) {
        return false;
    }
    *out_number = number;
    return true;
}
