/* What other parts of the library need of a held teardown. */
#ifndef CLIENT_KEEPER_TEARDOWN_H_
#define CLIENT_KEEPER_TEARDOWN_H_

#include "client/tenure.h"

/* Registers `on_end`, which tenure_teardown_end() calls after its attempt to release the marker. */
void teardown_on_end(struct tenure_teardown *teardown, void (*on_end)(void *ctx), void *ctx);

#endif
