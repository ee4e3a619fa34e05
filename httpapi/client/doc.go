// Package client is the Go client of PipelineDHT's HTTP API.
//
//	c := client.New("node1:9876", "node2:9876")
//	defer c.Close()
//	version, err := c.Put(ctx, "greeting", []byte("hello"), client.PutOptions{})
//	value, err := c.Get(ctx, "greeting")
//
// Reads and writes are linearizable per key. A [Condition] makes a write conditional; for compare-and-swap,
// take it from [Value.IfUnchanged]. [Client.Atomic] and [Client.Update] change several keys in one transaction.
//
// # Failover
//
// One address is enough, because any node serves every key. Given several, a [Client] fails over to the next node
// when one fails. It also learns the primaries and sends requests straight to them, which saves a hop.
//
// A node that falls silent is noticed within seconds, also during a watch or a wait. Requests that are safe to repeat
// then go to another node, and new ones avoid it. So does the next request after one whose context has ended first.
//
// # Concurrency
//
// Share one Client. Concurrent calls for single keys, short batches of gets, and short transactions of writes are merged
// onto one connection to each node, which costs both sides far less. Each keeps its own result, deadline and guarantees,
// and none waits for company. Calls through an HTTP proxy, or to a node before 0.16.0, are not merged. When a node is
// overloaded, the calls that it could not answer in time wait in the Client, and fail with [ErrNotDone] if their context
// ends there.
//
// # Errors and retries
//
// A failed request returns an [*Error] that says whether it may have taken effect: see [ErrNotDone] and
// [ErrUnknown]. A Client retries a write only if it certainly had no effect, or is idempotent. Otherwise it returns
// ErrUnknown and leaves the decision to its caller. Error.Code tells the reasons apart.
//
// Transactions, adds, locks and conditional writes are made idempotent by a random Idempotency-Key, and so are all puts,
// deletes and renewals with [Client.RetryAllWrites]. They are retried for a minute and take effect once, so the failure of
// a node is only a pause. This needs feature level 5 (9 for locks and renewals), and does not cover the writes of a Batch,
// or [Condition.Wait].
//
// With a single address, a Client retries only a write with an idempotency key whose outcome is unknown, and in the
// long-running methods: Lock, Watch, Backup and Restore. Since the address may be a load balancer, it also tries a new
// connection if a repeatable call gets no answer, or if a node refuses a call because it has left its cluster.
package client

// The implementation has four layers:
//
//	Client      The API. It builds a call (call.go), which says whether it may be repeated, and hands it to a session
//	            (session.go), which is the Client's settings at that moment.
//	cluster     Knows the cluster's ID and ring (cluster.go, layout.go), picks a node (routes.go, balance.go), and retries
//	            a call that has failed or is late (retry.go, hedge.go).
//	node        One address, with its verdict and distance (node.go), and its windows (window.go, hot_keys.go).
//	connection  One attempt (attempt.go), shared or alone (connection.go). It ends as not sent, unknown, or with a response.
//
// Some operations also send again above that loop. idempotency.go does so when the nodes refuse an idempotency key or have
// moved to another cluster. Locks, waits and updates ask until they have their result.
//
// All keep these rules:
//
//  1. A write is sent again only if a late copy can do no harm. retry.go lists those.
//  2. No attempt is cancelled to save time for another.
//  3. Waiting for a key is not overload, and a lock's renewal waits behind nothing.
//  4. A short program opens one connection, and an idle Client sends nothing.
