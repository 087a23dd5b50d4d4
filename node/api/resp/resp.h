/* The Redis port (--redis): a listening socket and its connections, for lock clients only.
 *
 * Everything is bounded. A command has at most 64 KiB and 2.5 s. Input that waits behind it stays
 * in the socket from 64 KiB on, and no command begins while 64 KiB of replies wait. A connection
 * ends:
 *
 *   - without the password: after RESP_UNAUTHENTICATED_NS, RESP_UNAUTHENTICATED_LEN_MAX bytes or a
 * few commands, and the oldest such one makes room when there are too many. So does one whose TLS
 *     handshake is not over;
 *   - when a command stays incomplete for RESP_INCOMPLETE_NS;
 *   - when it takes none of its replies for RESP_UNREAD_NS;
 *   - when it keeps much while all together keep RESP_RETAINED_LEN_MAX of input, or of output.
 *
 * Idle connections stay, since clients pool them; TCP keep-alive finds the dead ones. */
#ifndef NODE_API_RESP_RESP_H_
#define NODE_API_RESP_RESP_H_

#include "node/api/port.h"
#include "node/api/resp/commands.h"
#include "node/api/service.h"
#include "node/config/config.h"
#include "node/dispatch/dispatch.h"
#include "node/os/log.h"
#include "node/os/loop.h"

#define RESP_CONNECTIONS_MAX         10000u /* Redis's default */
#define RESP_UNAUTHENTICATED_MAX     1024u
#define RESP_UNAUTHENTICATED_LEN_MAX 16384u
#define RESP_UNAUTHENTICATED_NS      (10 * NS_PER_S)
#define RESP_INCOMPLETE_NS           (10 * NS_PER_S)
#define RESP_UNREAD_NS               (5 * NS_PER_S)
#define RESP_RETAINED_LEN_MAX        (32 * MIB)
#define RESP_WHY_LEN                 512u

struct resp;

/* All borrowed for the life of the port. */
struct resp_config {
    const struct config *options; /* redis*, and socket_* for a unix socket */
    struct loop *loop;
    struct log *log;
    struct dispatch *dispatch;
    const char *version;
    uint32_t connections_max;
    struct slice (*peek)(void *ctx, struct slice ns, struct slice key); /* of struct resp_table */
    bool (*has_format)(void *ctx); /* true if the cluster can store Redis locks */
    void *ctx;
    struct service_node node; /* its status says whether locks work */
};

/* What resp_open would refuse, without changing a file; OK where the port is off. INVALID, IN_USE
 * or IO, with a sentence. */
NODISCARD enum status resp_check(const struct config *options, char out_why[RESP_WHY_LEN]);

/* For options that have the port on. */
NODISCARD enum status resp_open(const struct resp_config *config, char out_why[RESP_WHY_LEN],
                                struct resp **out_resp);

/* At the end of every turn, after dispatch_turn: one write for each connection that has replies. */
void resp_flush(struct resp *resp);

/* IP:PORT with the port that was picked, or the socket's path. */
const char *resp_address(const struct resp *resp);

const struct resp_stats *resp_stats(const struct resp *resp);
const struct port_stats *resp_port_stats(const struct resp *resp);

/* Writes what is answered and abandons the rest; the dispatcher is not used after this call. `cb`
 * later, when the port is freed. */
void resp_close(struct resp *resp, void (*cb)(void *ctx), void *ctx);

#endif
