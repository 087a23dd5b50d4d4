/* The JSON API under /v1/ on the HTTP port; docs/http.md describes it.
 *
 * Each method that json_api_serves() is a route. A request needs a bearer token, is translated into
 * the protocol's message, and takes the same path to the dispatcher as a request on the socket. */
#ifndef NODE_API_JSON_JSON_API_H_
#define NODE_API_JSON_JSON_API_H_

#include "node/api/access.h"
#include "node/api/http/http.h"

struct json_api;

struct json_api_config {
    struct loop *loop;
    struct dispatch *dispatch;
    struct access *access;
};

/* Adds the API to the server. */
struct json_api *json_api_create(struct http *http, const struct json_api_config *config);

/* Call it at the end of every loop turn. */
void json_api_turn(struct json_api *api);

/* Call it after http_close(), which ends all calls. */
void json_api_destroy(struct json_api *api);

#endif
