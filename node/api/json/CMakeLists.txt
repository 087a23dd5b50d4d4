# The JSON API under /v1/ on the HTTP port.
tenure_library(node-json SOURCES
    json_api.c
    json_order.c
    json_params.c
    json_read_order.c
    json_reply.c
    json_request.c
    json_stream.c
    openapi.c
    openapi_schemas.c
    LIBS node-http node-api PkgConfig::JANSSON PkgConfig::SODIUM Tenure::msgpack
)
