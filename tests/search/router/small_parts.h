/* The search compiles its own request.c after this header, so that each key is one command. */
#ifndef TESTS_SEARCH_ROUTER_SMALL_PARTS_H_
#define TESTS_SEARCH_ROUTER_SMALL_PARTS_H_

#include "node/router/request.h"

#undef REQUEST_FINE_KEYS_MAX
#define REQUEST_FINE_KEYS_MAX 1u

#endif
