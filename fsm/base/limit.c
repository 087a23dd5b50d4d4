/* This function has a file to itself, so that a program can link another in its place. */
#include "fsm/base/limit.h"

uint32_t limit_of(const char *, uint32_t value)
{
    return value;
}
