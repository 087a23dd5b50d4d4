/* A file that only the node's stricter checks refuse stops the start, with the node's message. */
#include "client/cli/commands/dev_password.h"

#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "client/config/config_secret.h"

#define FILE_LEN_MAX 4096u /* room for the longest password in UTF-16, plus white space */

static void percent_encode(struct slice text, char *out)
{
    for (size_t at = 0; at < text.len; at++) {
        uint8_t byte = text.base[at];
        bool is_plain = (byte < 0x80 && isalnum(byte)) || byte == '-' || byte == '_' || byte == '.';
        out += snprintf(out, sizeof "%FF", is_plain ? "%c" : "%%%02X", byte);
    }
}

const char *dev_password_read(const char *path, char out_encoded[DEV_PASSWORD_SIZE])
{
    FILE *file = fopen(path, "re");
    if (file == nullptr) {
        return strerror(errno);
    }
    uint8_t bytes[FILE_LEN_MAX];
    size_t len = fread(bytes, 1, sizeof bytes, file);
    (void)fclose(file);

    struct config_secret secret;
    config_secret_init(&secret, slice_from(bytes, len));
    bool fits = secret.value.len > 0 && secret.value.len <= DEV_PASSWORD_LEN_MAX;
    if (fits) {
        percent_encode(secret.value, out_encoded);
    }
    config_secret_deinit(&secret);
    return fits ? nullptr : "holds no password of 1 to 512 bytes; remove it to get a new one";
}
