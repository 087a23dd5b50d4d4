/* Whether a node has a certificate from the root depends on its role, which changes while it runs.
 * So a start refuses only the options under which it never can have one. */
#include "node/server/base/api_port.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "fsm/base/alloc.h"
#include "node/api/port/listener.h"

#define BACKLOG 1024
#define WARN_NS (60 * NS_PER_S) /* the interval between warnings about a missing certificate */

struct api_port {
    struct cluster *cluster;
    struct api *api;
    struct server_tls *tls;
    char address[ADDRESS_TEXT_LEN];
    uint64_t warn_ns; /* the earliest time of the next warning about a missing certificate */
};

static enum status prepare(const struct config *config, struct api_port *port, char *out_why,
                           int *out_fd);
static const char *validate_options(const struct config *config);
static const struct root_leaf *on_leaf(void *ctx);

enum status api_port_check(const struct config *config, char out_why[API_PORT_WHY_LEN])
{
    if (config->api[0] == '\0') {
        return STATUS_OK;
    }
    struct api_port port = {0};
    int fd = -1;
    enum status st = prepare(config, &port, out_why, &fd);
    if (st == STATUS_OK) {
        (void)close(fd);
    }
    server_tls_destroy(port.tls);
    return st;
}

enum status api_port_open(struct cluster *cluster, struct api *api, uint32_t descriptors,
                          char out_why[API_PORT_WHY_LEN], struct api_port **out_port)
{
    struct api_port *port = xmalloc(sizeof *port);
    *port = (struct api_port){.cluster = cluster, .api = api};
    int fd = -1;
    enum status st = prepare(&cluster->context->config, port, out_why, &fd);
    if (st != STATUS_OK) {
        api_port_destroy(port);
        return st;
    }
    server_tls_use_root(port->tls, on_leaf, port);
    uint64_t wanted = cluster->context->config.connections_max;
    uint32_t refusing_max = (uint32_t)min_u64(API_REFUSING_MAX, descriptors / 2);
    const struct api_network network = {
        .fd = fd,
        .tls = port->tls,
        .connections_max = (uint32_t)min_u64(wanted > 0 ? wanted : API_CONNECTIONS_MAX,
                                             descriptors - refusing_max),
        .descriptors = descriptors,
    };
    api_listen(api, &network);
    LOG_EVENT(cluster->context->log, LOG_LEVEL_INFO, "api_listening",
              log_text("address", port->address),
              log_u64("connections_max", network.connections_max));
    *out_port = port;
    return STATUS_OK;
}

void api_port_destroy(struct api_port *port)
{
    if (port != nullptr) {
        server_tls_destroy(port->tls);
        free(port);
    }
}

void api_port_add_status(const struct api_port *port, struct fields *out)
{
    if (port == nullptr) {
        return;
    }
    bool has_own = port->cluster->context->config.api_tls_cert[0] != '\0';
    bool has_root = keyring_port_certificate(port->cluster->keyring) != nullptr;
    fields_add_text(out, "api_address", port->address);
    fields_add_text(out, "api_certificate", has_own ? "own" : has_root ? "cluster" : "none");
}

void api_port_add_metrics(const struct api_port *port, struct fields *out)
{
    if (port == nullptr) {
        return;
    }
    struct api_network_stats stats;
    api_network_stats(port->api, &stats);
    fields_add_u64(out, "tenure_network_connections", stats.connections);
    fields_add_u64(out, "tenure_network_connections_accepted_total", stats.accepted);
    fields_add_u64(out, "tenure_network_connections_refused_total", stats.refused);
    fields_add_u64(out, "tenure_network_connections_dropped_total", stats.dropped);
}

struct server_tls *api_port_tls(const struct api_port *port)
{
    return port != nullptr ? port->tls : nullptr;
}

/* Loads the operator's certificate into port->tls, and binds the listening socket. */
static enum status prepare(const struct config *config, struct api_port *port, char *out_why,
                           int *out_fd)
{
    struct address address;
    char tls_why[SERVER_TLS_WHY_LEN];
    const char *why = address_parse(slice_text(config->api), &address) == STATUS_OK
                          ? validate_options(config)
                          : ADDRESS_RULE;
    if (why != nullptr) {
        (void)snprintf(out_why, API_PORT_WHY_LEN, "api: %s: %s", config->api, why);
        return STATUS_INVALID;
    }
    port->tls = server_tls_create(config->api_tls_cert, config->api_tls_key, tls_why);
    if (port->tls == nullptr) {
        (void)snprintf(out_why, API_PORT_WHY_LEN, "api: %s", tls_why);
        return STATUS_INVALID;
    }
    enum status st = listener_open(&address, BACKLOG, "the API", out_why, out_fd);
    address_format(&address, port->address);
    return st;
}

/* Returns NULL, or what is wrong with the port's options. */
static const char *validate_options(const struct config *config)
{
    bool has_own = config->api_tls_cert[0] != '\0';
    if (has_own != (config->api_tls_key[0] != '\0')) {
        return "your own certificate needs both --api-tls-cert and --api-tls-key";
    }
    if (!has_own && !node_config_uses_tls(config)) {
        return "is always TLS, and a cluster with --no-tls issues no certificate: give it "
               "--api-tls-cert and --api-tls-key";
    }
    if (!has_own && config->ephemeral) {
        return "an ephemeral node gets no certificate from the cluster: give it --api-tls-cert and "
               "--api-tls-key, or open the port on the voters";
    }
    return nullptr;
}

static const struct root_leaf *on_leaf(void *ctx)
{
    struct api_port *port = ctx;
    struct context *context = port->cluster->context;
    const struct root_leaf *leaf = keyring_present_port_certificate(port->cluster->keyring);
    uint64_t now_ns = loop_now_ns(context->loop);
    if (leaf == nullptr && now_ns >= port->warn_ns) {
        port->warn_ns = now_ns + WARN_NS;
        LOG_EVENT(context->log, LOG_LEVEL_WARN, "api_certificate_missing",
                  log_text("why", "a client asked for the cluster's certificate, which only voters "
                                  "and standbys have; a sidecar needs --api-tls-cert, and its "
                                  "clients need ca_file"));
    }
    return leaf;
}
