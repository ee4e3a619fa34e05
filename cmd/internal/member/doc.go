// Package member runs one membership: a node's time in one cluster, under one node ID. A Member owns the transport,
// the Raft node and the replicas. It tracks where the other peers are, whether there is a quorum (quorum.go), and
// whether the cluster has removed this node (forced_removal.go).
//
// It does not decide when the node bootstraps a cluster, joins or leaves. Package node does.
package member
