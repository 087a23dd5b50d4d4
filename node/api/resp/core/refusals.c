/* A refusal is recognized by the code of its error reply, so that no command can forget to report
 * one. */
#include "node/api/resp/core/refusals.h"

#include <stdio.h>
#include <string.h>

/* Clients send these when they connect, to learn what the server offers, and expect errors. */
static const char *const probes[] = {"command", "config", "cluster", "readonly", "readwrite"};

static bool is_probe(const char *command)
{
    for (size_t i = 0; i < sizeof probes / sizeof probes[0]; i++) {
        if (strcmp(command, probes[i]) == 0) {
            return true;
        }
    }
    return false;
}

bool resp_refusals_answers_probe(const char *command, struct slice reply)
{
    if (strcmp(command, "client") == 0) {
        return slice_starts_with(reply, slice_text("-ERR unknown subcommand"));
    }
    if (strcmp(command, "sentinel") == 0) { /* StackExchange.Redis asks whether it is a sentinel */
        return slice_starts_with(reply, slice_text("-ERR after CONFIG"));
    }
    return is_probe(command) && slice_starts_with(reply, slice_text("-ERR "));
}

void resp_refusals_name(struct slice name, char out_name[RESP_NAME_LEN])
{
    bool is_word = name.len > 0 && name.len < RESP_NAME_LEN;
    for (size_t at = 0; is_word && at < name.len; at++) {
        uint8_t byte = name.base[at];
        out_name[at] = (char)(byte >= 'A' && byte <= 'Z' ? byte - 'A' + 'a' : byte);
        is_word = (out_name[at] >= 'a' && out_name[at] <= 'z') || byte == '_' || byte == '.';
    }
    if (!is_word) {
        out_name[0] = '?';
    }
    out_name[is_word ? name.len : 1] = '\0';
}

bool resp_refusals_note(struct resp_refusals *refusals, const char *command, const char *digest,
                        struct slice reply)
{
    if (slice_starts_with(reply, slice_text("-ERR unknown command"))) {
        reply = slice_text("-ERR unknown command\r\n"); /* the rest repeats what the client sent */
    } else if (!slice_starts_with(reply, slice_text("-INVALID ")) &&
               !slice_starts_with(reply, slice_text("-INCOMPATIBLE "))) {
        return false;
    }
    if (is_probe(command)) {
        return false;
    }
    refusals->count++;
    refusals->script_count += digest[0] != '\0' ? 1 : 0;
    (void)snprintf(refusals->command, sizeof refusals->command, "%s", command);
    (void)snprintf(refusals->digest, sizeof refusals->digest, "%s", digest);
    (void)snprintf(refusals->why, sizeof refusals->why, "%.*s", (int)reply.len - 3,
                   (const char *)reply.base + 1);
    return true;
}
