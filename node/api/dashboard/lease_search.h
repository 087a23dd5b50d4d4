/* Searches through the leases of all namespaces, in the order of namespace and key.
 *
 * A lease matches if each word of the query occurs in its namespace, key or owner, ignoring the
 * case of all letters and whether accents are composed. A hidden owner (dashboard_json.h) matches
 * nothing. There is no index, so a search scans the table: one page of `list` per loop turn, and a
 * bounded number of pages per request. The reply says where the next request should continue.
 *
 *   q          the words, at most 16; absent: every lease
 *   state      own or del; absent: both
 *   owner      only the leases of exactly this owner
 *   namespace  only those of this namespace
 *   limit      1..LEASE_SEARCH_LIMIT_MAX matches; absent: the maximum
 *   count      list no lease, and answer with "matched": their number in the part examined
 *   ns, after  begin behind this key of this namespace; absent: at the first lease
 *
 *   {"leases": [...], "examined": count, "next": {"ns": ..., "after": ...} or null at the end}
 *
 * A search for queues walks the keys that have permits or tickets in the same way, and answers with
 * "queues". A search for the shares of one key takes `ns` and `key`, and answers with that
 * key's 500 oldest holders and waiters (dashboard_json_description()); with `why`, also with the
 * rows of that flag.
 *
 * With `why`, a search for queues instead counts the waiters without a ticket, by the key that
 * blocks them, and does not tell whether that key is in use. It asks all members about each
 * namespace, and leaves out a namespace's keys beyond `limit`. Either search for queues skips the
 * internal namespaces, and answers with what it has after about a second.
 *
 * A search for owners walks the leases too, and answers with "counts": {owner: leases}, for the
 * part that it has walked; the page adds the parts up. It skips namespaces with hidden owners. A
 * search for namespaces answers in the same form, but from the table's counters, and reads no
 * lease.
 *
 * A search leaves out the namespaces that the caller may not read. It uses stale reads, so a node
 * with a lease table answers even while there is no leader. */
#ifndef NODE_API_DASHBOARD_LEASE_SEARCH_H_
#define NODE_API_DASHBOARD_LEASE_SEARCH_H_

#include "node/api/http/http.h"
#include "node/dispatch/dispatch.h"

#define LEASE_SEARCH_LIMIT_MAX 100u

/* The most lease searches that run at once. Further HTTP requests get the status 503. */
#define LEASE_SEARCHES_MAX 8u

enum search_kind {
    SEARCH_KIND_LEASES,
    SEARCH_KIND_QUEUES,
    SEARCH_KIND_SHARES,
    SEARCH_KIND_OWNERS,
    SEARCH_KIND_NAMESPACES,
};

struct lease_searches;

struct lease_searches *lease_searches_create(struct loop *loop, struct dispatch *dispatch,
                                             struct access *access);

/* Frees `searches`. Aborts if a search is still running, so call it after http_close(). */
void lease_searches_destroy(struct lease_searches *searches);

/* Starts the search that the request's query describes, and answers the request now or later. Call
 * it inside a route's on_request. */
void lease_searches_start(struct lease_searches *searches, enum search_kind kind,
                          struct http_request *request);

#endif
