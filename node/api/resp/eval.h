/* The commands about Lua scripts: EVAL, EVALSHA, their read-only forms, and SCRIPT. No I/O.
 *
 * A script has up to two ways to be executed: its text runs as a transaction (transaction.h), or a
 * row stands in for it (scripts.h). If the first way declines, without any effect, the other is
 * tried. A built-in digest takes its row first, which is faster. One of --redis-scripts takes its
 * row last, since nothing has checked that the row does what the script does. */
#ifndef NODE_API_RESP_EVAL_H_
#define NODE_API_RESP_EVAL_H_

#include "node/api/resp/commands.h"

/* Starts EVAL, EVALSHA or a read-only form, with at least two arguments. Returns as
 * resp_command_run() does. */
bool resp_eval(struct resp_caller *caller, const struct resp_command *command,
               struct resp_action *out_action);

/* Starts the last script again, by the way in caller->eval.other_way, which must not be NONE. */
bool resp_eval_other_way(struct resp_caller *caller, struct resp_action *out_action);

/* Queues such a command after MULTI. Returns false after writing an error. */
bool resp_eval_queue(struct resp_caller *caller, const struct resp_command *command);

/* Answers SCRIPT LOAD, SCRIPT EXISTS and SCRIPT FLUSH. Returns false, without a reply, if the
 * command is none of these. */
bool resp_script(struct resp_caller *caller, const struct resp_command *command);

#endif
