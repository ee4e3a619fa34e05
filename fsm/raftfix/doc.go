// Package raftfix is hashicorp/raft v1.7.3 with raft-boltdb v2.3.1, without the bugs that would break this project's
// guarantees. It works around them from outside, in what it passes to Raft: a Store, and a transport that alters RPCs
// on their way out (transport.go) and in (raft.go, prevote.go).
//
// This is the table of the bugs. When upstream fixes one, delete its row, the function that it names and the test. A
// number is an issue or pull request of hashicorp/raft. We know of none for the other bugs.
//
//	bug      An AppendEntries pipeline that breaks with two RPCs in flight deadlocks (612).
//	effect   Nothing is replicated to that node any more, and Shutdown never returns.
//	fix      rpcsInFlight: no pipelines.
//
//	bug      A leader handles heartbeats of another term outside its main loop (695).
//	effect   After its term it can append an entry in its successor's term, and the maps diverge for ever.
//	fix      SetHeartbeatHandler: heartbeats queue with all other RPCs; onHeartbeat still responds immediately.
//
//	bug      A leader also reads the entries that it sends outside that loop.
//	effect   It can send a mixture of its own and its successor's entries, as if all had one term.
//	fix      AppendEntries, errDeposed: nothing is sent in a term that is over.
//
//	bug      A follower commits up to the end of its own log.
//	effect   It applies entries that the leader does not have.
//	fix      limitCommit: the leader caps the commit index at the last entry that the follower then shares with it.
//
//	bug      A node votes only for candidates that are voters in its own configuration (526).
//	effect   If some nodes lack the latest configuration, no leader may ever be elected.
//	fix      anyVoter: a node that gets a vote request removes the candidate's ID.
//
//	bug      A vote is refused until the voter's own heartbeat timeout has expired (512).
//	effect   If every vote is needed, the election waits for the last node to time out, up to 2.4 s.
//	fix      leaderLeaseExpired: a node votes once it has not heard from the leader for as long as the leader's lease.
//
//	bug      A vote request uses a pooled stream, which may have died while it was idle.
//	effect   The candidate loses the election, and the next one comes only after a timeout.
//	fix      retryOnDeadStreams: the RPC is retried until all dead streams are used up.
//
//	bug      A vote is stored in two writes (661), after a third for its term.
//	effect   After a crash between them, an earlier candidate gets the vote without a check of its log.
//	fix      ballot: one commit stores the term and the vote.
//
//	bug      An election has a fixed timeout, which must cover the commits of the candidate and of its voters.
//	effect   With a slow disk in the quorum, no leader is ever elected.
//	fix      backOffElections; isStoringVote, against split votes; voteAttempts.
//
//	bug      A log keeps its tail when a leader's snapshot replaces it (545).
//	effect   It has a gap, or wrong entries. The node sends them to others, or cannot restart.
//	fix      Store.IsMonotonic: the whole log is deleted; Store.dropCovered: also after a crash.
//
//	bug      A leader's snapshot is read from its stream in the follower's main loop.
//	effect   While the stream stalls, the follower does not vote.
//	fix      install: Raft gets the snapshot when it has arrived completely.
//
//	bug      A snapshot that arrives late is installed again.
//	effect   The map goes back, and entries that the node acknowledged are lost.
//	fix      install: Raft gets only new snapshots.
//
//	bug      A node can take a snapshot of its own while it installs a newer one from the leader.
//	effect   The older one wins. The node votes as if it lacked entries, and cannot restart.
//	fix      Raft.Snapshot: one at a time. Raft takes none by itself.
//
//	bug      A follower looks up the entry before the ones that it gets, even if it has applied that entry.
//	effect   An entry that was never committed cannot be replaced if it is the first one after a snapshot.
//	fix      trimApplied: entries that are applied already are removed from appends.
//
//	bug      A leader cannot cope with a second leadership transfer to an unreachable voter (696).
//	effect   It accepts no proposals until that voter responds, or never again.
//	fix      HandOver: a voter is chosen again only if it has responded to an append since the last time.
//
//	bug      A leader whose main loop hangs in a write still sends heartbeats.
//	effect   Nothing is committed, and no other leader is elected.
//	fix      Raft.Abdicate, which the node calls when its disk is stuck.
//
//	bug      A leader sends its commit index only with the next entry, or after CommitTimeout.
//	effect   Followers apply each command up to a second late.
//	fix      Raft.AnnounceCommit.
//
//	bug      A leader backs off from an unreachable follower for up to 10 s (73, 494).
//	effect   A follower that comes back gets no entries for that long.
//	fix      awaitReply: the retry starts as soon as the follower responds to anything.
//
//	bug      A leader sends a non-voter as many heartbeats as a voter.
//	effect   In a large cluster an idle leader is busy with nodes that it does not need.
//	fix      transport.throttleHeartbeat: a heartbeat to a non-voter waits until that server needs it.
//
//	bug      Idle streams to a server stay open when it has left.
//	effect   After each leave, every remaining node has leaked a socket and 0.4 MB.
//	fix      transport.pruneFollowers: each server has a NetworkTransport of its own, which is closed.
//
//	bug      The only voter of a group waits for an election timeout when it starts.
//	effect   Each start of a standalone node takes that long.
//	fix      electSoleVoter.
//
//	bug      Neither the log, the vote nor a snapshot's metadata has a checksum.
//	effect   If one digit of a snapshot's index is corrupt, the node skips entries.
//	fix      Store: everything that is stored has a checksum.
//
//	bug      bbolt trusts the headers of its pages, and its list of free ones.
//	effect   After one bad bit the log is shorter, a page in use is overwritten, or the start takes all memory.
//	fix      verifyPages.
//
//	bug      Snapshots in memory are listed before they are complete.
//	effect   A follower can get half a snapshot.
//	fix      sink: a snapshot is stored when it is closed.
//
//	bug      The log in memory miscounts if entries are deleted that do not exist.
//	effect   It seems to have entries that it lacks.
//	fix      Store.DeleteRange.
//
//	bug      If a write or read fails, Raft only logs it, or panics. If it hangs, Raft waits for ever.
//	effect   The node goes on without data that it has acknowledged.
//	fix      Store: the process exits with a line that says what to do; WriteStall, for the node's watchdog.
//
// The package also protects against voters that were restored from old disk images, which Raft does not allow for. See
// first_election.go and Guard.
//
// Bug 697 is not fixed. It affects a node whose own entries reach to the end of a leader's snapshot, or beyond. Such a
// node lacks the entries after the snapshot, and its process exits when it must apply them. After a restart the node
// works again. The bug needs a leader that was cut off with more entries than are kept after a snapshot
// (TrailingLogs). Package fsm avoids that by appending no proposals while TrailingLogs/2 entries are uncommitted.
package raftfix
