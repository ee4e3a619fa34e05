// Package fsm replicates the partition map with hashicorp/raft. The map is the only state that all nodes of a cluster
// agree on.
//
// The package has two halves. The state machine is State and its commands (state.go, edit.go, bootstrap.go,
// command*.go, unclean_election.go). It is pure and deterministic, so all nodes that apply the same log get the same
// maps. The other half runs the Raft node: it proposes commands, checks that the nodes' maps have not diverged, and on
// the leader manages the voters and detects failed peers. Package raftfix works around bugs in hashicorp/raft.
//
// The package does not deal with values, replica data or connections. The caller provides a StreamLayer and a Caller,
// and other packages act on changes of the map.
//
// # Outcomes
//
// Raft's errors do not reveal the outcome of a proposal. For example, a leader appends a command, is cut off and
// returns "leadership lost". Its successor may or may not have the entry and commit it.
//
// Proposals are therefore idempotent, as with Raft's client sessions. Every command carries its proposer's ID and
// incarnation, and an increasing number. A command whose number is not above the proposer's last number is void, and
// has no effect. The proposer resends a command with the same number until its own state machine has applied that
// number:
//
//	Propose -> sendToLeader -> log -> machine.ApplyBatch on every node -> machine.outcome on the proposer
//
// The State keeps the result of each peer's last command, so a proposer can also learn the outcome from a snapshot.
//
// # Concurrency
//
// A published Map is immutable. All exported methods are safe for concurrent use until Close returns.
//
// Open starts these goroutines, and Close stops them and waits:
//
//	observe          signals changes of the leader, and of this node's role
//	runLeader        on the leader: manages the voters, and marks peers down or back
//	checkReachable   hands the leadership over if proposals cannot reach this node
//	announceCommits  sends the commit index to the followers without delay
//	compact          takes snapshots, to keep the log short
//	watchDivergence  compares the map with other nodes, and fences this node if a majority contradicts it
//
// Fencing also stops these goroutines, and Open starts none of them on a node that is already fenced.
//
// hashicorp/raft has its own goroutines. Package raftfix adds one that receives Raft's requests, one that times its
// elections, and one for each snapshot that is being taken or installed.
package fsm
