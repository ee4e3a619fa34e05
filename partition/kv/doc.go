// Package kv is the service layer: the operations on keys as clients know them, below any wire protocol. It sits
// between a protocol, which parses and formats, and a Table, which routes each call to the right primary.
//
//	httpapi -> kv.Service -> kv.Table (cmd/internal/node) -> partition/host
//
// It owns all that must hold whichever protocol a client speaks:
//
//	permissions                     which one an operation needs; an Access knows who has it
//	admission control               Limits: requests, memory for large values, long polls, listings, watches;
//	                                package admission has the rule for requests that wait
//	limits on keys and values       validate.go
//	the read of a large value       Service.read
//	the expected cluster            ExpectCluster
//	hot keys and busy clients       sampler.go, usage.go
//	counts, access log, slow log    operations.go, request_log.go
//
// # Where a second protocol plugs in
//
// A protocol, such as that of Redis, shares the node's Service with httpapi and never sees the Table. It describes
// its client as a Caller, and calls:
//
//	get, put, delete, add, renew    Service.Key, then a method of Key
//	lock, unlock                    the same
//	wait                            the same, with a LongPoll
//	batch                           Service.NewBatch
//	transaction                     Service.NewTransaction
//	list, count, snapshot           Service.Scan, Service.Count, Service.Snapshot
//	watch                           Service.Watch
//
// Each of them checks permissions and limits itself, so a protocol cannot forget one. The Check functions are
// exported only so that a protocol can refuse a request before it has read all of it. What is left to the protocol
// is its sockets: it enforces Limits.Connections and its timeouts, and should take a Reservation before it buffers
// a large value. It reports what has ended to Service.Observe and Service.LogIfSlow.
//
// An error is an *Error, whose Code the protocol maps to a status of its own, or wraps an error of package
// partition. Its text is written for the user.
//
// The package does not know HTTP, replicas or Raft. It is implementation, not a public API: any release may
// change it, except for the types of which httpapi has aliases.
package kv
