/* Keeps join tokens out of messages. Pure. */
#ifndef NODE_CONFIG_CONFIG_TEXT_H_
#define NODE_CONFIG_CONFIG_TEXT_H_

#include "fsm/base/slice.h"

/* Returns true if `text` contains a join token, or a prefix of one that is long enough to include
 * part of its secret. */
bool config_text_has_token(struct slice text);

/* Replaces with "[hidden]", in place, every word of `message` that could be a join token or a piece
 * of one. */
void config_text_redact(char *message);

#endif
