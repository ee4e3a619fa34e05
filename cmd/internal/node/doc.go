// Package node is one node of the hash table. It opens the parts of a node in order, closes them in reverse,
// and takes the node from one cluster to the next: join, leave, and the import of the data that it brings.
//
// # Rooms
//
//	search, rejoin                 where does this node belong?
//	node, state, memberships       opens and closes the parts; remembers what it must know after a crash
//	join, move, leave, recover     take it from one cluster to another
//	cancel, fit                    a leave that is taken back, or lacks space
//	settings                       the cluster's settings, and the flags that name them
//	table                          requests for keys
//	doors                          who may come in: nodes and clients
//	status, metrics                how it is
//
// What can do without the node has a package of its own, beside this one: member, visit, importer, limits and
// clock.
//
// # Memberships
//
// A membership is this node's time in one cluster, under one node id. It has connections, a Raft directory,
// and a generation of copies in the store. A node that stands alone is a member of a cluster of one. So a
// join and a leave are the same kind of thing, because both end one membership and begin another. Only a node
// that is joining has two.
//
//	Node: HTTP server, gate, store, disk space
//	  |
//	  +-- member.Member (the current one)
//	        +-- host.Host              the copies of partitions on this node, in the store
//	        +-- fsm.Raft               the map that the cluster agrees on
//	        +-- transport.Transport    connections to the other nodes
//
// Store and HTTP server outlive memberships. Requests reach the current membership through a gate, which
// holds them while the node changes from one to the next. So no request sees half a change, and none fails
// because of it.
//
// # Crashes
//
// Every step of a join or leave is in the store's metadata (type state) before the next one begins. A node
// that starts reads it and goes on from there. The steps are listed at the top of join.go and leave.go.
//
// # Goroutines
//
//	goroutine                       started by             waited for by
//	HTTP server                     Open                   Node.Close (wg)
//	finishStart, then the search    Open                   Node.Close (wg)
//	Disk.Watch, Disk.Reclaim        Open                   Node.Close (wg)
//	Clock.SavePeriodically                      Open                   Node.Close (wg)
//	doors.watch                     Open                   Node.Close (wg)
//	a join or leave                 changes.runWithoutQuorum      Node.Close (wg)
//	whileQuorum                   who wants a decision   Node.Close (wg)
//	import of a requested key       Importer.ImportKey         Node.Close (Importer.Wait)
//	Clock.Compare,                  Node.startReplicas       Member.Close (wg)
//	departed.clearWhenJoined,
//	followSettings
//	followMap                       member.Open            Member.Close (wg)
//	watch, then Quorum.watch        Member.Start           Member.Close (wg)
//	callMissing                     watch                  Member.Close (wg)
//	whileLed                        Member.HandOver        Member.Close (wg)
//
// All others end before the function that starts them does. Package fsm lists its own.
//
// One change of membership at a time has the token of type changes. Only it writes the state and the current
// membership. All exported methods may be called from any goroutine.
package node
