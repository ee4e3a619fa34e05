// Package member is a node's time in one cluster, under one node id: its connections, its part in Raft, and
// its copies. It knows the other peers: where they are, whether they answer, and whether they still count on
// this node.
//
// Package node decides when the node joins and leaves, and what it answers to visitors.
package member
