/* Turns the options --permit, --limit, --weight and --shared into the permits of a call. */
#ifndef CLIENT_CLI_PERMIT_OPTIONS_H_
#define CLIENT_CLI_PERMIT_OPTIONS_H_

#include "client/cli/cli.h"

/* The permits point into the list itself, so a list must not be copied. */
struct permit_list {
    struct tenure_permit permits[TENURE_PERMITS_MAX];
    size_t count;
    /* Room for one byte more than the longest key, so that the node refuses a key that is cut. */
    char keys[TENURE_PERMITS_MAX][512 + 2];
};

/* Returns true if the options ask for a share of the command's key, and not for the key itself. */
bool options_share_key(const struct options *options);

/* Fills *out_list with each --permit, and with the permit on the command's key if
 * options_share_key(). Prints an error and returns false if a number is out of range or the options
 * contradict each other. The node checks the keys. */
bool permit_list_parse(const struct cli *cli, struct permit_list *out_list);

struct amount_text {
    char text[24];
};

/* Returns a weight, a sum of weights or a limit in digits, or the word `whole` if it stands for the
 * whole key (TENURE_WHOLE_KEY). */
struct amount_text amount_text(uint64_t amount, const char *whole);

#endif
