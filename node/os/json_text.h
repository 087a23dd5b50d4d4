/* Any bytes as a JSON string. Pure. */
#ifndef NODE_OS_JSON_TEXT_H_
#define NODE_OS_JSON_TEXT_H_

#include "fsm/base/buf.h"
#include "fsm/base/slice.h"

/* Appends the text in quotes, as printable ASCII, so that it can't drive a terminal. A byte that is
 * not UTF-8 becomes U+FFFD. */
void json_append_text(struct buf *out, struct slice text);

#endif
