/* Fuzz target: a client's URL and its token file (client/net). An accepted URL names a token file
 * and either nodes or a socket, and holds no token. An accepted file yields a token. */
#include <stdlib.h>
#include <string.h>

#include "client/net/token_file.h"
#include "client/net/url.h"
#include "fsm/base/check.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    char *text = strndup(len > 0 ? (const char *)data : "", len);
    struct url url;
    CHECK(text != nullptr);
    if (url_parse(text, &url) == nullptr) {
        CHECK(url_is_meant(text) && !token_is_within(text) && url.token_file[0] != '\0');
        CHECK((url.node_count > 0) != (url.socket[0] == '/') && url.node_count <= URL_NODES_MAX);
    }
    free(text);
    struct buf bytes;
    struct token_file file;
    buf_init(&bytes, len + 1);
    buf_append(&bytes, data, len);
    if (token_file_parse(&bytes, &file)) {
        char token[TOKEN_FILE_TOKEN_LEN + 1] = "";
        memcpy(token, file.token.base, file.token.len);
        CHECK(token_is_within(token));
        CHECK(file.root.len == 0 || file.root.base + file.root.len == bytes.base + bytes.len);
    }
    buf_deinit(&bytes);
    return 0;
}
