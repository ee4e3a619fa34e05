package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/fsm"
	"pipelinedht/partition"
)

// Recovered is one of the clusters that the survivors of a quorum loss have formed.
type Recovered struct {
	ID        partition.ClusterID
	Peers     []partition.Peer
	IsWaiting bool // see partition.Recovery.IsWaiting
}

// Split describes the survivors of a recovery that have not joined the adviser's cluster.
type Split struct {
	NextJoin remedy.Advice // see DescribeSplit
	Silent   []string      // the addresses of the survivors that do not respond
}

// noteSilentSurvivors says how to stop looking for a survivor that was shut down. While partitions are lacking, or other
// survivors have yet to join, reportIncomplete gives the advice.
func (s *evaluation) noteSilentSurvivors() {
	if len(s.split.Silent) == 0 || s.awaitsSurvivors || s.split.NextJoin.Text != "" {
		return
	}
	s.Notes = append(s.Notes, fmt.Sprintf("this cluster was recovered, and each status still looks for a survivor at %s, which does not respond; "+
		"start that node and join it to this cluster, or if you have shut it down for good, run: %s",
		strings.Join(s.split.Silent, " and "), remedy.AcceptLoss.Command()))
}

// DescribeSplit advises the next join that merges the clusters of one recovery. clusters[0] is the adviser's own, and the result
// is empty if there is no other. survivors is partition.Recovery.Survivors.
//
// All clusters must choose the same target, and keep it after each join, or nodes would be sent back and forth. The target is
// a cluster that has all partitions, then the largest, and then the oldest.
func DescribeSplit(clusters []Recovered, survivors []string) remedy.Advice {
	if len(clusters) == 1 {
		return remedy.Advice{}
	}

	for i, c := range clusters {
		clusters[i].Peers = slices.DeleteFunc(slices.Clone(c.Peers), func(p partition.Peer) bool { return p.State != partition.Active })
	}
	target := slices.MinFunc(clusters, func(a, b Recovered) int {
		return cmp.Or(falseFirst(a.IsWaiting, b.IsWaiting), cmp.Compare(len(b.Peers), len(a.Peers)), cmp.Compare(a.ID, b.ID))
	})
	source := clusters[slices.IndexFunc(clusters, func(c Recovered) bool { return c.ID != target.ID })]
	const split = "the recovery is not over, because its survivors run in separate clusters"
	if len(source.Peers) == 0 || len(target.Peers) == 0 {
		return remedy.Advisef("%s; %s", split, remedy.Start.As("start the nodes that are down"))
	}

	// Survivors move last, because the target finds the source only at their addresses.
	next := slices.MinFunc(source.Peers, func(a, b partition.Peer) int {
		return falseFirst(slices.Contains(survivors, a.Address), slices.Contains(survivors, b.Address))
	})
	from, to := next.Address, target.Peers[0].Address
	step := remedy.Advisef("next, run: %s", remedy.Join.As("dht join --addr "+shell.Quote(from)+" "+shell.Quote(to), from, to))
	if err := CheckRelease(next.Name, next.Level, target.Peers); err != nil {
		step = remedy.Advisef("%s cannot join yet: %s", next.Name, err)
	}
	names := english.List(source.Peers, func(p partition.Peer) string { return p.Name })
	return remedy.Advisef("%s; join %s to the cluster of %s; %s", split, names, target.Peers[0].Name, step)
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// CheckRelease fails if the named node cannot join a cluster of peers, because all of them have a higher feature level.
func CheckRelease(name string, level partition.Level, peers []partition.Peer) error {
	if len(peers) == 0 || slices.ContainsFunc(peers, func(p partition.Peer) bool { return p.Level <= level }) {
		return nil
	}
	return remedy.Advisef("%s; without --data-dir, a restart erases the node's keys, so back them up first",
		remedy.Upgrade.As(fsm.ErrOldRelease.Error(), name))
}
