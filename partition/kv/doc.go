// Package kv is the service layer. It implements the client-facing operations on keys, independently of any wire
// protocol. It sits between a protocol server, which parses requests and formats responses, and a Table, which routes
// each call to the right primary.
//
//	httpapi -> kv.Service -> kv.Table (cmd/internal/node) -> partition/host
//
// The package is responsible for everything that all protocols have in common:
//
//	permissions                     Access, Permission
//	admission control               Limits, package admission
//	limits on keys and values       validate.go
//	reading large values            Service.read
//	cluster ID checks               ExpectCluster
//	hot keys and busy clients       sampler.go, usage.go
//	counts, access log, slow log    operations.go, request_log.go
//
// # Adding a protocol
//
// A server for another protocol, such as Redis, would share the node's Service with httpapi and never use the Table
// directly. It describes its client as a Caller, and calls:
//
//	get, put, delete, add, renew    Service.Key, then a method of Key
//	lock, unlock                    the same
//	wait                            the same, with a LongPoll
//	batch                           Service.NewBatch
//	transaction                     Service.NewTransaction
//	list, count, snapshot           Service.Scan, Service.Count, Service.Snapshot
//	watch                           Service.Watch
//
// Each of these checks permissions and limits itself, so a server cannot forget a check. The Check functions are
// exported only so that a server can reject a request before reading all of it. The server manages its own sockets: it
// enforces Limits.Connections and timeouts, and should take a Reservation before buffering a large value. It reports
// finished operations to Service.Observe and Service.LogIfSlow.
//
// An error is either an *Error, whose Code the server maps to its own status codes, or wraps an error from package
// partition. Error messages are written for users.
//
// The package knows nothing of HTTP, replicas or Raft.
package kv
