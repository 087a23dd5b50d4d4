/* Builds and logs the messages of failures. */
#define _GNU_SOURCE

#include "error.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static void append_cause(struct error *error, const char *cause)
{
    size_t len = strlen(error->message);
    if (snprintf(error->message + len, sizeof error->message - len, ": %s", cause) < 0) {
        error->message[len] = '\0';
    }
}

void error_set(struct error *error, const char *format, ...)
{
    va_list values;
    va_start(values, format);
    vsnprintf(error->message, sizeof error->message, format, values);
    va_end(values);
}

void error_set_errno(struct error *error, int errnum, const char *format, ...)
{
    va_list values;
    va_start(values, format);
    vsnprintf(error->message, sizeof error->message, format, values);
    va_end(values);

    append_cause(error, strerror(errnum));
}

void error_wrap(struct error *error, const char *format, ...)
{
    struct error cause = *error;

    va_list values;
    va_start(values, format);
    vsnprintf(error->message, sizeof error->message, format, values);
    va_end(values);

    append_cause(error, cause.message);
}

void error_log(const struct error *error)
{
    dprintf(STDERR_FILENO, "gateway: %s\n", error->message);
}
