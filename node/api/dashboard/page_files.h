/* The files of node/api/dashboard/page, which page_files.c compiles into the program. */
#ifndef NODE_API_DASHBOARD_PAGE_FILES_H_
#define NODE_API_DASHBOARD_PAGE_FILES_H_

#include "fsm/base/slice.h"

struct page_file {
    const char *path; /* the URL path: "/" for index.html, else "/NAME" */
    const char *type; /* Content-Type */
    struct slice bytes;
};

/* Returns the static array of the dashboard's files, and its length in *out_count. */
const struct page_file *page_files(size_t *out_count);

#endif
