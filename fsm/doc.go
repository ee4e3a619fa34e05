// Package fsm replicates the partition map with hashicorp/raft. The map is the only state that all nodes of a cluster
// agree on.
//
// The package has two halves. The state machine is pure and deterministic, so all nodes that apply the same log get
// the same maps: State and its commands (state.go, edit.go, bootstrap.go, command*.go, unclean_election.go). The rest
// runs the Raft node: it proposes commands from any node, and on the leader it manages the voters and detects failed
// peers. Package raftfix works around bugs of hashicorp/raft.
//
// The package knows nothing of values, of the data in replicas, or of connections. The caller provides a StreamLayer
// and a Caller. The readers of the map decide what a change of it means.
//
// # Outcomes
//
// Raft's errors do not reveal the outcome of a proposal. Example: a leader appends a command, is cut off and returns
// "leadership lost". Its successor may or may not have the entry and commit it.
//
// So proposals are made idempotent, as with Raft's client sessions. Every command has its proposer's ID, incarnation
// and a rising number. A command whose number is not above the proposer's last one is void. The proposer resends a
// command under the same number until it has applied that number itself:
//
//	Propose -> sendToLeader -> log -> machine.ApplyBatch on every node -> machine.outcome on the proposer
//
// The State keeps the result of each peer's last command, so the outcome also arrives with a snapshot.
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
// hashicorp/raft has its own goroutines. Package raftfix adds one that receives Raft's requests, one that times its
// elections, and one for each snapshot that is being taken or installed.
package fsm
