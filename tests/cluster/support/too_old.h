/* The compiler reads this before each source file of tenured_too_old, to give it an old hello. */
#ifndef TESTS_CLUSTER_SUPPORT_TOO_OLD_H_
#define TESTS_CLUSTER_SUPPORT_TOO_OLD_H_

#include "node/net/link/link_frame.h"

#undef LINK_FRAME_VERSION_MIN
#undef LINK_FRAME_VERSION_MAX

#define LINK_FRAME_VERSION_MIN 1u
#define LINK_FRAME_VERSION_MAX 2u

#endif
