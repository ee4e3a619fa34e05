package diagnosis

import (
	"slices"
	"time"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// slowCauses maps each value of NodeReport.Slow to a description and advice for the operator.
var slowCauses = map[string]struct{ symptom, advice string }{
	"disk": {
		"has a slow disk: it stalls, or takes much longer than the others",
		"look at the disk with iostat -x 1, or add a new node and remove this one with dht leave",
	},
	"network": {
		"has a bad network: its messages are late or get lost",
		"look for packet loss, a link that flaps, a firewall, a wrong MTU, or a CPU limit that is too low",
	},
	"pauses": {
		"pauses repeatedly: its process is starved of CPU, frozen or restarted",
		"look at its CPU limit, its swap and its log",
	},
	"link": {
		"has repeatedly had a bad network link, and gets its primaries back once the link has been stable for a while",
		"look at the routes and firewalls between the nodes",
	},
	"clock": {
		"has a clock that jumps repeatedly, which delays requests",
		"check whether its machine is being paused, or two programs are setting its clock",
	},
}

// findSlowNodes fills Status.SlowNodes with slow nodes and bad links. seen lists the nodes that this node considers
// slow, but a node's report about itself takes precedence.
func (s *evaluation) findSlowNodes(seen map[partition.NodeID]health.Reason) {
	for _, node := range s.Nodes {
		cause := seen[node.ID].SlowComponent()
		if seen[node.ID] == health.BadLink { // the link is added from the observer's NodeReport.BadLinks
			cause = ""
		}
		if node.Responsive && node.Slow != "" {
			cause = node.Slow
		}

		switch {
		case node.Responsive && len(node.BadLinks) > 0:
			s.addBadLinks(node)
		case cause != "":
			s.SlowNodes = append(s.SlowNodes, status.SlowNode{Node: node.Name, Cause: cause, Bypassed: node.ReplicaCount < node.Target})
		case seen[node.ID] == health.Accused && node.State != status.NodeDown:
			s.Notes = append(s.Notes, node.Name+" seems slow to another node, perhaps because of its load or its CPU limit")
		}
	}
}

// addBadLinks adds a node's bad links, except those already reported from the other end.
func (s *evaluation) addBadLinks(node status.NodeStatus) {
	for _, other := range s.Nodes {
		link := status.SlowNode{Node: min(node.Name, other.Name), Peer: max(node.Name, other.Name), Cause: node.Slow}
		if slices.Contains(node.BadLinks, other.ID) && !slices.Contains(s.SlowNodes, link) {
			s.SlowNodes = append(s.SlowNodes, link)
		}
	}
}

// reportSlowNodes adds a reason for each slow node or bad link in Status.SlowNodes.
func (s *evaluation) reportSlowNodes(m *partition.Map, replaceAfter time.Duration) {
	for _, sick := range s.SlowNodes {
		text, isKnown := slowCauses[sick.Cause]
		inspect := remedy.Inspect.As(text.advice)
		switch {
		case sick.Peer != "":
			s.addReason("the link between %s and %s is broken or slow, so their primaries move to other nodes where possible; %s",
				sick.Node, sick.Peer, inspect)
		case !isKnown: // from a later release
			s.addReason("%s is slow because of its %s", sick.Node, sick.Cause)
		case sick.Bypassed && s.shouldBeReplaced(sick.Node, m, replaceAfter):
			s.addReason("%s %s; the cluster has bypassed it for over %s, but does not rebuild the replicas of a running node; "+
				"if you %[4]s, the rebuild starts after another %[3]s; to skip that wait, stop the node and run: %[5]s",
				sick.Node, text.symptom, english.Duration(replaceAfter), remedy.Stop.As("stop the node", sick.Node), remedy.Forget.Command(sick.Node))
		case sick.Bypassed:
			s.addReason("%s %s; the cluster bypasses it until it has been healthy for a while; %s", sick.Node, text.symptom, inspect)
		default:
			s.addReason("%s %s; %s", sick.Node, text.symptom, inspect)
		}
	}
}

// shouldBeReplaced reports whether a node has been slow for longer than replaceAfter, and can safely be stopped.
// Stopping it is safe if all nodes respond, enough other nodes are healthy, and the other nodes have space for its
// replicas.
func (s *evaluation) shouldBeReplaced(name string, m *partition.Map, replaceAfter time.Duration) bool {
	healthyNodes := 0
	isOverdue := false
	for _, node := range s.Nodes {
		switch {
		case !node.Responsive:
			return false
		case node.Name == name:
			isOverdue = node.SlowFor > replaceAfter
		case node.State == status.NodeUp && node.Slow == "":
			healthyNodes++
		}
	}

	lacksRoom := slices.ContainsFunc(s.Shortfalls, func(short status.Shortfall) bool { return short.Node == name })
	return isOverdue && healthyNodes >= m.WantedReplicas() && !lacksRoom
}

// buildsReplicas reports whether any responding node still has to receive a replica. A slow node that is merely
// bypassed does not count: it is out of sync, but has its replicas and still receives every write.
func (s *evaluation) buildsReplicas(m *partition.Map) bool {
	return slices.ContainsFunc(s.Nodes, func(node status.NodeStatus) bool {
		isBypassed := slices.ContainsFunc(s.SlowNodes, func(sick status.SlowNode) bool { return sick.Bypassed && sick.Node == node.Name })
		if !node.Responsive || (isBypassed && !node.CatchingUp) {
			return false
		}
		return slices.ContainsFunc(m.Rows, func(row partition.Row) bool {
			return slices.Contains(row.Target, node.ID) && !slices.Contains(row.InSync, node.ID)
		})
	})
}
