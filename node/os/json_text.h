/* Encodes arbitrary bytes as a JSON string. */
#ifndef NODE_OS_JSON_TEXT_H_
#define NODE_OS_JSON_TEXT_H_

#include "fsm/base/buf.h"
#include "fsm/base/slice.h"

/* Appends `text` as a quoted JSON string of printable ASCII, so that it cannot inject terminal
 * escapes. A byte that is not valid UTF-8 becomes U+FFFD. */
void json_append_text(struct buf *out, struct slice text);

#endif
