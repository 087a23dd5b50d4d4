// Package tenure is a client of Tenure, a replicated lease service. It has locks, read-write locks,
// semaphores, quotas and elections that work across machines.
//
// [Client.Lock] waits for a key and returns a [Lock], which is renewed in the background. If its
// holder is cut off, the lock's context ends before the cluster lets the lease expire. A process
// that was paused may act before it notices, so pass the fencing token to the storage that the lock
// protects. [Client.Claim] and [Client.Take] return a [Grant], which the caller renews itself.
//
// A context bounds the call that it is passed to, never the holding. A call keeps trying until its
// context's deadline, or for 5 s if there is none; only Lock, Do, Campaign and Observe go on
// without one. When a call that asks for a lease fails or is canceled, the client gives up in the
// background whatever that call was granted, and its place in the queue. That normally takes at
// most 2 s. In an outage the client tries for the TTL plus 5 s, and then leaves both to expire.
//
// A [*Refusal] is the cluster's decision, such as that another owner has the key. An [*Error] never
// means that. Test both with [errors.Is] and this package's Err variables.
package tenure
