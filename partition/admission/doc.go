// Package admission bounds what the requests of a node's clients hold, and has the one rule for those that wait
// (P14 in ARCHITECTURE.md):
//
//	Requests that wait keep at most half of any budget that another request needs.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// # Budgets
//
// Each limit of package kv is a Budget: slots for requests, memory for large values, and so on. A request that finds
// too little queues. While the queue moves, nothing else happens, so the rule costs a node nothing that is idle or
// merely busy. Once the first in the queue has waited for half a second, the Budget is starved. It then sheds the
// newest of its waiters, until the others hold at most half of it. The oldest keep their share, so waiters still end
// when their cause does.
//
// # Waits
//
// A request waits if something other than work keeps it from ending:
//
//	what it waits for                                  who says so
//	a locked key, a failover, replicas, a paused cut   the router, between two attempts
//	a primary that has fallen silent                   the router, during the call
//	the pacer of background work                       the host
//	its own client, which stalls or trickles           the Budget, which samples the Conn
//
// The first row covers locks because a primary refuses whatever would wait behind a lock that has been held for long.
// So no request is parked on another node, where it would hold that node's memory and RPC budget, and where it could
// not be ended with a definite outcome. What frees a lock needs none of these budgets: see rpc.EndsWait.
//
// Long polls and watches are not waiters in this sense. They have limits of their own, and hold nothing else.
// Two other waits are not shed either. A write waits for a failed follower only until the follower is dropped, after
// about a second. Transactions that take turns at a hot key can fill the limit of transactions, but they take at most
// half of the limits for requests and memory.
package admission
