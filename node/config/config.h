/* The configuration of a node: text -> one validated struct. Pure.
 *
 * One table lists every option; the file (libconfig syntax, names with underscores) and the command
 * line (`--name-with-hyphens VALUE`) go through the same parser and the same validator, and the
 * command line goes over the file. Whatever is not exactly an option with a value in its range is
 * refused with one line that says where, which field, which value and which rule: nothing is
 * guessed, cut or rounded.
 *
 * Durations are those of duration.h (`500ms`, `1.5s`), sizes whole numbers with a unit (`64MiB`,
 * `512KiB`, `1GiB`), both as text; counts are plain integers. */
#ifndef NODE_CONFIG_CONFIG_H_
#define NODE_CONFIG_CONFIG_H_

#include <stdbool.h>
#include <stdint.h>

#include "fsm/base/buf.h"
#include "fsm/base/slice.h"
#include "fsm/base/status.h"

#define CONFIG_PATH_LEN_MAX 1023u
/* libraft's paths have at most 1,024 bytes, of which it keeps 131 for a file's name, and its
 * directory is DATA/raft. */
#define CONFIG_DATA_LEN_MAX     888u
#define CONFIG_SOCKET_LEN_MAX   107u /* sun_path less its NUL */
#define CONFIG_ADDRESS_LEN_MAX  63u
#define CONFIG_ENDPOINT_LEN_MAX 259u /* that of node/os/endpoint.h */
#define CONFIG_NAME_LEN_MAX     64u
#define CONFIG_ZONE_LEN_MAX     32u /* that of gossip */
#define CONFIG_HOSTS_LEN_MAX    1023u
#define CONFIG_SCRIPTS_LEN_MAX  4095u
#define CONFIG_JOIN_MAX         16u
#define CONFIG_TOKEN_LEN_MAX    1024u
#define CONFIG_TOKEN_START      "tenure-join-"
#define CONFIG_TEXT_LEN_MAX     (1024u * 1024u) /* of a configuration file */
#define CONFIG_ERROR_LEN        512u

struct config {
    char data[CONFIG_PATH_LEN_MAX + 1];     /* data directory */
    char socket[CONFIG_SOCKET_LEN_MAX + 1]; /* of the local API */
    uint32_t socket_mode;
    char socket_group[CONFIG_NAME_LEN_MAX + 1]; /* name or number; empty: the process' own */
    bool insecure_socket_folder;                /* every user may write to it */
    char listen[CONFIG_ADDRESS_LEN_MAX + 1]; /* host:port of the peer links; empty: to be chosen */
    bool listen_both_families;               /* it was chosen for a name, as [::]:PORT */
    char advertise[CONFIG_ENDPOINT_LEN_MAX + 1]; /* empty: the address listened on */
    char join[CONFIG_JOIN_MAX][CONFIG_ENDPOINT_LEN_MAX + 1];
    unsigned join_count;
    char join_token[CONFIG_TOKEN_LEN_MAX + 1]; /* `join` was one, and not addresses; a secret */
    char join_file[CONFIG_PATH_LEN_MAX + 1];   /* that has a token; empty: none */
    uint64_t bootstrap_expect;                 /* 0: off; else join_count */
    char bootstrap_secret_file[CONFIG_PATH_LEN_MAX + 1];
    char name[CONFIG_NAME_LEN_MAX + 1]; /* for people; empty: the host's name */
    char zone[CONFIG_ZONE_LEN_MAX + 1]; /* members of one zone may fail together; empty: alone */
    bool no_vote;                       /* never a voter, nor a standby */
    bool ephemeral;                     /* likewise, and it stores nothing */
    uint64_t voters;                    /* 1, 3 or 5 */
    bool tls;                           /* see node_config_uses_tls() */
    bool insecure_network;
    uint32_t log_level;  /* enum log_level */
    uint32_t log_format; /* enum log_format */
    uint64_t tick_ms;
    uint64_t election_ms;
    uint64_t snapshot_entries;
    uint64_t snapshot_bytes; /* 0: the replica's default */
    uint64_t reserve_bytes;
    uint64_t connections_max;              /* 0: as many as descriptors.h leaves for callers */
    char http[CONFIG_ADDRESS_LEN_MAX + 1]; /* empty: off */
    char http_password_file[CONFIG_PATH_LEN_MAX + 1]; /* empty: none */
    char http_hosts[CONFIG_HOSTS_LEN_MAX + 1];        /* separated by commas */
    char redis[CONFIG_SOCKET_LEN_MAX + 1];            /* an address or a path; empty: off */
    char redis_password_file[CONFIG_PATH_LEN_MAX + 1];
    char redis_tls_cert[CONFIG_PATH_LEN_MAX + 1];
    char redis_tls_key[CONFIG_PATH_LEN_MAX + 1];
    bool redis_plaintext;
    char redis_scripts[CONFIG_SCRIPTS_LEN_MAX + 1]; /* SHA1=ROW, separated by commas */
};

/* Why not: one line without a newline, printable ASCII. */
struct config_error {
    char text[CONFIG_ERROR_LEN];
};

/* Everything at its default. */
void node_config_init(struct config *config);

/* Take over what the text of a file says; `name` is what error lines call it. STATUS_INVALID. */
NODISCARD enum status node_config_text(struct config *config, const char *name, struct slice text,
                                       struct config_error *out_error);

/* Take over one option of the command line, `option` without its hyphens, e.g. "socket-mode";
 * `value` NULL where none was given (only for switches). "no-" before a switch turns it off.
 * STATUS_INVALID. */
NODISCARD enum status node_config_option(struct config *config, const char *option,
                                         const char *value, struct config_error *out_error);

/* True when the option is a switch, which takes no value. */
bool node_config_option_is_switch(const char *option);

/* After everything was taken over: choose where to listen, if that is open, and say whether the
 * whole fits together. STATUS_INVALID. */
NODISCARD enum status node_config_validate(struct config *config, struct config_error *out_error);

/* Others are told to come to another machine's address, as far as this node's socket goes: without
 * a proxy there nobody finds it. */
bool node_config_needs_proxy(const struct config *config);

/* Whether links speak TLS: an insecure network is one without. */
bool node_config_uses_tls(const struct config *config);

/* Every option with the value it has, one a line, as a file would say it; but of a join token,
 * which is a secret, only the beginning. */
void node_config_print(const struct config *config, struct buf *out);

#endif
