/* One request for each way in which an operation can need a format. The numbers are copied from
 * "Format versions" in docs/upgrading.md, and not computed by the code under search. */
#ifndef TESTS_SEARCH_FORMATS_REQUESTS_H_
#define TESTS_SEARCH_FORMATS_REQUESTS_H_

#include "fsm/codec/command.h"

#define REQUEST_COUNT 15u

struct sample_request {
    const char *text;
    uint32_t required; /* below this format it is refused */
    struct op op;
};

struct sample_request request_at(unsigned idx);

/* Returns another owner's claim of the key that the waits ask for, so that they draw tickets. */
struct op request_of_rival(void);

/* Returns the oldest format that has all optional flags of `op`, or 0 if it has none. */
uint32_t request_optional_format(const struct op *op);

/* Returns true if `sent` has exactly those optional flags of `asked` that `format` has. */
bool request_is_fitted(const struct op *asked, const struct op *sent, uint32_t format);

#endif
