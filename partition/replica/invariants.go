package replica

import "pipelinedht/partition"

// assert panics if the node's own state is inconsistent. Continuing could lose acknowledged writes, while a crash only
// costs a failover.
//
// No input (message, map or disk content) may be able to trigger an assertion. For example, restoring a disk image
// moves logs and terms backwards. Invariants that span nodes are therefore checked by the simulator instead
// (sim_invariants_test.go).
func assert(holds bool, invariant string) {
	if !holds {
		panic("replica: invariant violated: " + invariant)
	}
}

// commitTo records that the entries up to seq are committed. The commit sequence decreases only when a transfer
// truncates the log.
func (r *localReplica) commitTo(seq partition.Seq) {
	assert(seq <= r.log.Last.Seq, "commit <= last")
	r.log.Commit = max(r.log.Commit, seq)
}

// assertInTerm checks that a primary does not act after its term.
func (p *primary) assertInTerm() {
	assert(p.primary == p, "a primary acts only in its own term")
}
