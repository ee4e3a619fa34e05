// Package fsm keeps the map, the one thing that all nodes of a cluster agree on, in a hashicorp/raft log, and
// runs this node's part in that Raft group.
//
// The package has two halves. One is pure: State and its commands (command.go, members.go, state.go).
// State.apply judges the commands and carries them out, deterministically, so every node that applies the
// same log has the same maps. The other half runs the Raft node. It starts the node, proposes commands from
// any node, does a leader's duties, and stops the node. Package raftfix works around faults of
// hashicorp/raft.
//
// The package knows nothing of values, copies or connections. The caller passes in a StreamLayer and a
// Caller. The readers of the map decide what a change of it means.
//
// # Outcomes
//
// Raft's calls and their errors do not say what becomes of a command. Example: a leader appends the command,
// is cut off and answers "leadership lost". Its successor may have the entry and commit it, or not. So every
// command has its proposer's id, its incarnation and a number that only rises. A command whose number is not
// above that proposer's last one is void. A proposer sends one command, again and again under the same
// number, until it has itself applied that number:
//
//	Propose -> hand: leader's Raft -> log -> machine.ApplyBatch on every node -> machine.outcome on the proposer
//
// The state keeps the result of each peer's last command, so a snapshot does not lose it either.
//
// # Concurrency
//
// A published Map is immutable. All exported methods may be called from any goroutine at any time until Close
// returns.
//
// Open starts these goroutines, and Close ends them and waits:
//
//	observe         passes on that Raft has another leader, or this node another role
//	lead            does the leader's duties while this node leads
//	checkReachable  gives the leadership up if the others cannot send it proposals
//	announce        tells the followers at once what is committed
//	compact         keeps the log short
//
// hashicorp/raft has its own goroutines. Package raftfix adds one that receives Raft's requests, and one for
// each snapshot that is being taken or installed.
package fsm
