/* The command line: what its files share.
 *
 * Everything goes through the installed interface (tenure.h, tenure_admin.h): the command line is
 * its first user. Exit codes and output: docs/cli.md. Texts that came from elsewhere are printed so
 * that no terminal can be driven by them. */
#ifndef CLIENT_CLI_CLI_H_
#define CLIENT_CLI_CLI_H_

#include <jansson.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include "client/tenure.h"
#include "client/tenure_admin.h"
#include "fsm/base/duration.h"
#include "fsm/base/units.h"

#define TTL_MS_DEFAULT  30000u
#define DEADLINE_MS_MIN 10u /* this and the next: of one call */
#define DEADLINE_MS_MAX 60000u
#define CODE_SIGNALLED  128 /* plus the signal's number, as in shells */

enum exit_code {
    EXIT_CODE_DONE = 0,
    EXIT_CODE_REFUSED = 1,
    EXIT_CODE_USAGE = 2, /* and INVALID */
    EXIT_CODE_UNAVAILABLE = 3,
    EXIT_CODE_UNKNOWN = 4,
    EXIT_CODE_LOST = 5, /* while holding */
    EXIT_CODE_DENIED = 6,
    EXIT_CODE_INCOMPATIBLE = 7,
    EXIT_CODE_INTERNAL = 8,
};

/* The options, as they were given. */
struct options {
    const char *socket;
    const char *ns;
    const char *owner; /* of writes; in list, count and watch a filter */
    const char *meta;
    const char *identity;
    const char *prefix;
    const char *after;
    const char *from; /* resume of an earlier watch */
    const char *state;
    const char *dir;
    const char *data;
    const char *ca_cert; /* files */
    const char *ca_key;
    uint64_t ttl_ms;
    uint64_t deadline_ms;
    uint64_t wait_ms;
    uint64_t grace_ms;
    uint64_t if_token;
    uint64_t set_version;
    uint64_t limit;
    uint64_t voters;
    uint64_t token_floor;
    uint64_t uses;
    bool has_ttl;
    bool has_deadline;
    bool has_wait;
    bool has_grace;
    bool has_if_token;
    bool has_set_version;
    bool has_limit;
    bool has_voters;
    bool has_token_floor;
    bool has_uses;
    bool destroy;
    bool ephemeral;
    bool adopt;
    bool reestablish;
    bool stale;
    bool json;
    bool ready;
    bool voter;
    bool no_tls;
    bool redis;
    bool stop;
    bool force;
    bool dry_run;
    bool yes_i_know;
    bool yes;
    bool all;
    bool from_stdin;
    bool help;
    char *input;       /* owned; with --stdin, the text that `args` point into */
    const char **args; /* what is no option, after the words of the command */
    size_t arg_count;
    char **behind; /* what stands behind `--`, as far as args; ended by NULL. NULL: no `--` */
};

/* One run of the command line. */
struct cli {
    struct options options;
    struct tenure_client *client;
    const char *command; /* its words */
    int own_code;        /* of the command that was run; OPTION_GROUP_RUN */
};

/* tenure_take, tenure_renew and their like. */
typedef enum tenure_error (*lease_verb)(struct tenure_client *client,
                                        const struct tenure_call *call,
                                        struct tenure_reply **out_reply,
                                        struct tenure_failure *out_failure);

/* Which options a command takes, beside those that all take. */
enum option_group {
    OPTION_GROUP_WRITE = 1 << 0, /* --owner */
    OPTION_GROUP_TTL = 1 << 1,
    OPTION_GROUP_META = 1 << 2,
    OPTION_GROUP_GUARD = 1 << 3, /* --if-token */
    OPTION_GROUP_CLAIM = 1 << 4,
    OPTION_GROUP_RENEW = 1 << 5,
    OPTION_GROUP_READ = 1 << 6,
    OPTION_GROUP_FILTER = 1 << 7,
    OPTION_GROUP_PAGE = 1 << 8,
    OPTION_GROUP_READY = 1 << 9,
    OPTION_GROUP_INIT = 1 << 10,
    OPTION_GROUP_DEV = 1 << 11,
    OPTION_GROUP_SET = 1 << 12,
    OPTION_GROUP_NAMESPACE = 1 << 13,
    OPTION_GROUP_FLOOR = 1 << 14, /* --token-floor */
    OPTION_GROUP_DATA = 1 << 15,
    OPTION_GROUP_INVITE = 1 << 16,
    OPTION_GROUP_RECOVER = 1 << 17,
    OPTION_GROUP_RECONFIG = 1 << 18, /* --dry-run */
    OPTION_GROUP_FORCE = 1 << 19,
    OPTION_GROUP_RUN = 1 << 20, /* --wait; runs a command and ends with its exit code */
    OPTION_GROUP_WAIT = 1 << 21,
    OPTION_GROUP_WATCH = 1 << 22,
    OPTION_GROUP_HOLDER = 1 << 23, /* --owner, of leases that exist already */
    OPTION_GROUP_RENEW_TTL = 1 << 24,
    OPTION_GROUP_KEYS = 1 << 25,    /* --stdin */
    OPTION_GROUP_CONFIRM = 1 << 26, /* --yes */
    OPTION_GROUP_OFFLINE = 1 << 27, /* has no option; asks no node */
};

/* Read options and arguments off argv (without the words of the command) into cli->options. False:
 * usage, and why was said. */
bool options_parse(struct cli *cli, unsigned groups, int argc, char **argv);

/* How many of the first arguments are options and their values: what may stand before the command.
 */
int options_leading(int argc, char **argv);

/* Reports an unknown option among those, whose value would pass for the command. False: none. */
bool options_refuse_leading(int leading, char **argv);

/* False: usage, and why was said. */
bool no_args(const struct cli *cli);

/* A whole number in decimal digits and nothing else. */
bool parse_u64(const char *text, uint64_t *out_value);

/* Fills options.args from standard input. Unless it returns EXIT_CODE_DONE it has said why. */
enum exit_code keys_read_stdin(struct cli *cli);

/* Where tenured is: beside this program, or by PATH; PATH_MAX bytes. False: why was said. */
bool find_program(char *out);

/* --- Deadlines. */

/* Whole milliseconds until that instant of tenure_now_ns; 0 if it has passed. */
uint64_t ms_until(uint64_t end_ns);

/* --deadline, or its default. */
uint64_t deadline_of_command_ms(const struct options *options);

/* The deadline for a call that should end at `end_ns`: at least the shortest that is allowed. */
uint64_t deadline_left_ms(uint64_t end_ns);

/* The deadline for a call that waits that long at the node, and then has the usual time. */
uint64_t deadline_for_wait_ms(uint64_t wait_ms);

/* --- Output. */

/* `text` with everything escaped that could drive a terminal or reorder what it shows. */
void print_text(FILE *out, const char *text);
void print_bytes(FILE *out, const void *bytes, size_t len);

/* One word of a line: an owner, metadata, a member's name. With a blank or a quote in it, it is
 * quoted as the node's log quotes it; else it is printed as print_text does. */
void print_name(FILE *out, const char *name);
void print_name_bytes(FILE *out, const void *bytes, size_t len);

/* As print_name, for a word that no `field=` precedes: also quoted if it reads as a field. */
void print_key(FILE *out, const char *key);

/* "KEY OUTCOME name=value ...", a line. */
void print_outcome(FILE *out, const struct cli *cli, const struct tenure_outcome *outcome);
enum exit_code exit_code_of_outcome(enum tenure_outcome_kind kind);

/* One line on stderr: "tenure: ...". The pieces are printed as print_text does, but
 * for backslashes. Here and in the next two, join tokens and PEM blocks are left out. */
void complain(const char *what, const char *value);

/* EXIT_CODE_USAGE; says why as complain does and, with --json, on stdout. */
enum exit_code usage_error(const struct cli *cli, const char *what, const char *value);

/* Exit code of an error; says why on stderr and, with --json, on stdout. */
enum exit_code report_failure(const struct cli *cli, const struct tenure_failure *failure);
enum exit_code exit_code_of(enum tenure_error error);

json_t *json_text(const char *text);  /* also when it is not UTF-8; NULL: null */
json_t *json_number(uint64_t number); /* beyond 2^53 as text */
void json_set(json_t *object, const char *name, json_t *value);
json_t *json_of_field(const struct tenure_field *field);
void json_set_bytes(json_t *object, const char *name, const void *bytes, size_t len);
void json_set_position(json_t *object, const struct tenure_reply *reply);

/* Print the value in plain ASCII without controls. */
void json_write(const json_t *value);

/* The same on a line of its own, and free it. */
void json_print(json_t *object);
void json_print_to(FILE *out, json_t *object);

/* The field of that name; NULL, "" and 0 where there is none. */
const struct tenure_field *reply_field(const struct tenure_reply *reply, const char *name);
const char *reply_text(const struct tenure_reply *reply, const char *name);
uint64_t reply_number(const struct tenure_reply *reply, const char *name);

/* The rows of a reply, each as a reply that borrows its fields. */
size_t reply_row_count(const struct tenure_reply *reply);
struct tenure_reply reply_row(const struct tenure_reply *reply, size_t idx);

/* The named values of a reply, a line each, or as one object. */
void show_fields(const struct cli *cli, const struct tenure_reply *reply);
void print_field_value(FILE *out, const struct tenure_field *field);

/* The rows of a reply as a table, or as one object with an array of that name. */
void show_rows(const struct cli *cli, const char *name, const struct tenure_reply *reply);

/* 16 hexadecimal digits, as such rows have them. */
bool parse_id(const char *text, uint64_t *out_id);

/* --- The commands. */
enum exit_code command_take(struct cli *cli);
enum exit_code command_claim(struct cli *cli);
enum exit_code command_renew(struct cli *cli);
enum exit_code command_heartbeat(struct cli *cli);
enum exit_code command_release(struct cli *cli);
enum exit_code command_hold(struct cli *cli);
enum exit_code command_teardown(struct cli *cli);
enum exit_code command_renew_all(struct cli *cli);
enum exit_code command_release_all(struct cli *cli);
enum exit_code command_purge(struct cli *cli);
enum exit_code command_owner(struct cli *cli);
enum exit_code command_list(struct cli *cli);
enum exit_code command_count(struct cli *cli);
enum exit_code command_namespaces(struct cli *cli);
enum exit_code command_watch(struct cli *cli);
enum exit_code command_status(struct cli *cli);
enum exit_code command_metrics(struct cli *cli);
enum exit_code command_doctor(struct cli *cli);
enum exit_code command_cluster_init(struct cli *cli);
enum exit_code command_cluster_secret(struct cli *cli);
enum exit_code command_cluster_members(struct cli *cli);
enum exit_code command_cluster_transfer(struct cli *cli);
enum exit_code command_cluster_remove(struct cli *cli);
enum exit_code command_cluster_replace(struct cli *cli);
enum exit_code command_cluster_leave(struct cli *cli);
enum exit_code command_cluster_settings(struct cli *cli);
enum exit_code command_cluster_set(struct cli *cli);
enum exit_code command_cluster_invite(struct cli *cli);
enum exit_code command_cluster_invites(struct cli *cli);
enum exit_code command_cluster_revoke(struct cli *cli);
enum exit_code command_cluster_rotate_keys(struct cli *cli);
enum exit_code command_cluster_rotate_authority(struct cli *cli);
enum exit_code command_cluster_dev(struct cli *cli);
enum exit_code command_cluster_recover(struct cli *cli);
enum exit_code command_snapshot_save(struct cli *cli);
enum exit_code command_snapshot_inspect(struct cli *cli);
enum exit_code command_snapshot_restore(struct cli *cli);

#endif
