package replica

import "pipelinedht/partition"

// assert panics if the node's own bookkeeping contradicts itself. To go on could lose acknowledged writes, and a
// crash costs only a failover.
//
// No input may be able to trigger an assertion: not a message, a map, or what the disk holds. A restored disk image,
// for one, takes logs and terms back. So the invariants that span nodes are checked by the simulation instead
// (sim_invariants_test.go).
func assert(holds bool, invariant string) {
	if !holds {
		panic("replica: invariant violated: " + invariant)
	}
}

// commitTo records that the entries up to seq are committed. The commit sequence falls only when a transfer cuts the
// log.
func (r *localReplica) commitTo(seq partition.Seq) {
	assert(seq <= r.log.Last.Seq, "commit <= last")
	r.log.Commit = max(r.log.Commit, seq)
}

// assertInTerm checks that a primary does not act after its term.
func (p *primary) assertInTerm() {
	assert(p.primary == p, "a primary acts only in its own term")
}
