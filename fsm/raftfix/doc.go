// Package raftfix is hashicorp/raft v1.7.3 with raft-boltdb v2.3.1, without the faults that would break this
// project's promises. It works around them from outside, in what it passes to Raft: a Store, and a transport
// that alters calls on their way out (transport.go) and in (raft.go).
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// This is the table of the faults. When upstream fixes one, delete its row, the function that it names and
// the test. A number is an issue or pull request of hashicorp/raft. We know of none for the other faults.
//
//	fault    A pipeline of appends that breaks with two calls under way waits for itself (612).
//	effect   Nothing is replicated to that node any more, and Shutdown never returns.
//	mended   rpcsInFlight: no pipelines.
//
//	fault    A leader handles heartbeats of another term outside of its own loop (695).
//	effect   After its term it can append an entry in its successor's term, and the maps differ for ever.
//	mended   SetHeartbeatHandler: heartbeats wait in line with all other calls.
//
//	fault    A leader also reads the entries that it sends outside of that loop.
//	effect   It can send a mixture of its own and its successor's entries, as if all had one term.
//	mended   AppendEntries, errDeposed: nothing is sent in a term that is over.
//
//	fault    A follower commits up to the end of its own log.
//	effect   It applies entries that the leader does not have.
//	mended   limitCommit: the leader names the last entry that the follower shares with it then.
//
//	fault    A node votes only for candidates that its own configuration knows as voters (526).
//	effect   If some nodes do not know the latest configuration, there may be no leader any more.
//	mended   anyVoter: a node that gets a call for a vote removes the candidate's id.
//
//	fault    A vote is refused until the voter's own time-out has found the leader silent (512).
//	effect   If each vote is needed, the election waits for the last node that notices, up to 2.4 s.
//	mended   leaderLeaseExpired: a node votes when the leader was silent for as long as its lease.
//
//	fault    A call for a vote uses a pooled stream, which may have died while it was idle.
//	effect   The candidate loses the election, and the next one comes only after a time-out.
//	mended   retryOnDeadStreams: the call is repeated until all dead streams are used up.
//
//	fault    A vote is stored in two writes (661).
//	effect   After a crash between them, an earlier candidate gets the vote without a check of its log.
//	mended   Store.SetUint64: the candidate is cleared first.
//
//	fault    A log keeps its end when a leader's snapshot replaces it (545).
//	effect   It has a gap, or wrong entries. The node sends them to others, or cannot start again.
//	mended   Store.IsMonotonic: the whole log is deleted; Store.dropCovered: also after a crash.
//
//	fault    A leader's snapshot is read from its stream in the follower's loop.
//	effect   While the stream stands still, the follower does not vote.
//	mended   install: Raft gets the snapshot when it has arrived completely.
//
//	fault    A snapshot that comes late is installed again.
//	effect   The map goes back, and entries that the node acknowledged are gone.
//	mended   install: Raft gets only new snapshots.
//
//	fault    A node can take a snapshot of its own while it installs a newer one of the leader.
//	effect   The older one counts then. The node votes as if it lacked entries, and cannot start again.
//	mended   Raft.Snapshot: one at a time. Raft takes none by itself.
//
//	fault    A follower looks up the entry before the ones that it gets, even if it has applied that entry.
//	effect   An entry that was never committed cannot be replaced if it is the first one after a snapshot.
//	mended   trim: the entries that are applied are removed from appends.
//
//	fault    A leader must not be told twice to hand over to a silent voter (696).
//	effect   It takes no proposals until that voter answers, or never again.
//	mended   HandOver: a voter is chosen again only if it has accepted an append since the last time.
//
//	fault    A leader backs off from a silent follower for up to 10 s (73, 494).
//	effect   A follower that comes back hears nothing for so long.
//	mended   awaitReply: the next try begins when the follower answers anything.
//
//	fault    A leader sends a server without a vote as many heartbeats as a voter.
//	effect   In a large cluster an idle leader is busy with nodes that it does not need.
//	mended   transport.throttleHeartbeat: a heartbeat to such a server waits until the server needs it.
//
//	fault    Idle streams to a server stay open when it has left.
//	effect   After each leave, every node that stays has lost a socket and 0.4 MB.
//	mended   transport.pruneFollowers: each server has a NetworkTransport of its own, which is closed.
//
//	fault    The only voter of a group waits for an election time-out when it starts.
//	effect   Each start of a standalone node waits as long.
//	mended   electSoleVoter.
//
//	fault    Neither log, vote nor the description of a snapshot has a checksum.
//	effect   If one digit of a snapshot's index is damaged, the node skips entries.
//	mended   Store: everything that is stored has a checksum.
//
//	fault    Snapshots in memory are listed before they are complete.
//	effect   A follower can get half a snapshot.
//	mended   sink: a snapshot is stored when it is closed.
//
//	fault    The log in memory counts wrong if entries are deleted that do not exist.
//	effect   It seems to have entries that it lacks.
//	mended   Store.DeleteRange.
//
//	fault    If a write or read fails, Raft only logs it, or panics. If it hangs, Raft waits for ever.
//	effect   The node goes on without data that it has acknowledged.
//	mended   Store: the process ends with a line that says what to do.
//
// Fault 697 is not fixed. It concerns a node whose own entries reach to the end of a leader's snapshot, or
// beyond. Such a node lacks the entries after the snapshot, and its process ends when it must apply them.
// After a restart the node works again. The fault needs a leader that was cut off with more entries than stay
// behind a snapshot (TrailingLogs). Ours steps down after 0.6 s, and each node has only one proposal under
// way.
package raftfix
