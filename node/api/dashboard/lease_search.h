/* Searches through the leases of all namespaces, in the order of namespace and key.
 *
 * A lease matches if each word of the query stands in its namespace, key or owner, whatever the
 * case of ASCII letters. A hidden owner (dashboard_json.h) matches nothing. There is no index for
 * that, so a search reads the table: one page of `list` in a turn of the loop, and a bounded number
 * of pages for a request. The reply says where the next request goes on.
 *
 *   q          the words; absent: every lease
 *   state      own or del; absent: both
 *   limit      1..LEASE_SEARCH_LIMIT_MAX matches; absent: the maximum
 *   ns, after  begin behind this key of this namespace; absent: at the first lease
 *
 *   {"leases": [...], "examined": count, "next": {"ns": ..., "after": ...} or null at the end}
 *
 * The reads are stale ones, so a node with a table answers also while there is no leader. */
#ifndef NODE_API_DASHBOARD_LEASE_SEARCH_H_
#define NODE_API_DASHBOARD_LEASE_SEARCH_H_

#include "node/api/http/http.h"
#include "node/dispatch/dispatch.h"

#define LEASE_SEARCH_LIMIT_MAX 100u
#define LEASE_SEARCHES_MAX     8u /* at a time; more are answered 503 */

struct lease_searches;

struct lease_searches *lease_searches_create(struct loop *loop, struct dispatch *dispatch);

/* Only when no search is under way (CHECK), as after http_close. */
void lease_searches_destroy(struct lease_searches *searches);

/* Inside a route's on_request; answers it now or later. */
void lease_searches_start(struct lease_searches *searches, struct http_request *request);

#endif
