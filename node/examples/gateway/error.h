/* The cause of a failure, as one line for people.
 *
 * A function that can fail returns false, NULL or -1, and fills its last parameter, `error`. Each
 * caller may add what it was trying to do. The one that handles the failure logs it, once:
 *
 *     cannot start the sandbox: cannot lock sandboxes/alice: Not a directory */
#ifndef NODE_EXAMPLES_GATEWAY_ERROR_H_
#define NODE_EXAMPLES_GATEWAY_ERROR_H_

struct error {
    char message[1024]; /* a longer message is cut off */
};

/* Sets the message. */
__attribute__((format(printf, 2, 3))) void error_set(struct error *error, const char *format, ...);

/* Sets the message, and appends the description of `errnum`, which is a value of errno. */
__attribute__((format(printf, 3, 4))) void error_set_errno(struct error *error, int errnum,
                                                           const char *format, ...);

/* Puts more context in front of the message. */
__attribute__((format(printf, 2, 3))) void error_wrap(struct error *error, const char *format, ...);

/* Writes the message to standard error. Any thread may call it. */
void error_log(const struct error *error);

#endif
