/* What other parts of the library need of a held teardown. */
#ifndef CLIENT_KEEPER_TEARDOWN_H_
#define CLIENT_KEEPER_TEARDOWN_H_

#include "client/tenure.h"

/* Call that at the end of tenure_teardown_end, when the marker was released. */
void teardown_on_end(struct tenure_teardown *teardown, void (*on_end)(void *ctx), void *ctx);

#endif
