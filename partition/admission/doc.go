// Package admission limits the resources that client requests hold on a node. It also keeps blocked requests from
// starving the others, by one rule (P14 in docs/internals/guarantees.md):
//
//	Requests that wait keep at most half of any budget that another request needs.
//
// # Budgets
//
// Package kv uses a Budget for request slots, memory for large values, and similar resources. A request queues if too
// few units are free. While the queue keeps moving, nothing is shed, so the rule does not affect an idle or merely busy
// node. Once the head of the queue has waited for half a second, the Budget is starved. It then sheds (interrupts) its
// newest waiters until the remaining waiters hold at most half of the capacity. The oldest waiters keep their units, so
// they can complete when their wait ends.
//
// A request that cannot know in advance how much memory its values take uses a Charge, which grows as they are read.
// Batches at the node that a client called, and replies to other nodes, are both charged that way.
//
// # Waiters
//
// A waiter is a request that holds units but is blocked instead of doing work:
//
//	blocked on                                         reported by
//	a locked key, a failover, replicas, a paused cut   the router, between two attempts
//	an unresponsive primary                            the router, during the call
//	other transactions on the same keys                Contention, and KeyBudget
//	the pacer, which throttles background work         the host
//	its own stalled or very slow client                the Budget, which samples the Conn
//
// The router sees lock waits because a primary rejects requests that would queue behind a long-held lock. Such a
// request therefore does not stay on another node, where it would hold that node's memory and RPC budget, and could not
// be interrupted with a definite outcome. Calls that release locks need none of these budgets; see rpc.EndsWait.
//
// Long polls and watches are not waiters, because they have their own limits and hold nothing else. Two other waits are
// never shed. A write waits for a failed follower only until the follower is dropped, after about a second.
// Transactions that queue for one hot key use at most half of the request slots and memory, and those for many hot keys
// at most five eighths. KeyBudget leaves room for transactions on other keys.
package admission
