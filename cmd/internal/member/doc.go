// Package member runs one membership: a node's time in one cluster, under one node ID. A Member owns the transport, the
// Raft node and the replicas. It tracks the peers' addresses, whether there is a quorum (quorum.go), and whether this
// node has been removed (forced_removal.go) or fenced (fence.go).
//
// Package node decides when the node bootstraps a cluster, joins or leaves.
package member
