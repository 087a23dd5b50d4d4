/* With -O2 -flto, GCC 16.2 drops the bound of the inner loop, which then runs off the table.
 *
 * The pass vrp1 gives `st` the range 0 to STATUS_COUNT - 1, ivopts makes `st` the loop's counter
 * again, and dom3 then folds its test. -fno-tree-vrp avoids that. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/check.h"
#include "fsm/base/slice.h"
#include "fsm/base/status.h"

struct field {
    const char *name;
    struct slice text;
};

static enum status found;

void check_fail(const char *what)
{
    (void)puts(what);
    abort();
}

// NOLINTNEXTLINE(clang-diagnostic-unknown-attributes): only GCC compiles this file
[[gnu::noipa]] static void find(const struct field *fields, unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        const struct field *field = &fields[i];
        for (enum status st = 0; strcmp(field->name, "status") == 0 && st < STATUS_COUNT; st++) {
            if (slice_equal(field->text, slice_text(status_name(st)))) {
                found = st;
            }
        }
    }
}

int main(void)
{
    find(&(struct field){"status", slice_text("IO")}, 1);
    return found == STATUS_IO ? EXIT_SUCCESS : EXIT_FAILURE;
}
