package member

import "pipelinedht/partition"

// Problem says why a node cannot serve some or all keys, and what the operator can do. The zero value means that there is no
// problem. As an error, it matches partition.ErrNodesMissing.
type Problem struct {
	Cause  string // names the nodes, so it may be long
	Remedy string // "" if Cause includes the advice
}

func (p Problem) Error() string {
	if p.Remedy == "" {
		return p.Cause
	}
	return p.Cause + "; " + p.Remedy
}

func (p Problem) Is(target error) bool { return target == partition.ErrNodesMissing }

// nodesMissing returns a Problem whose cause says that nodes are missing. A node that is cut off says something else, because
// the other nodes are running.
func nodesMissing(facts, remedy string) Problem {
	return Problem{partition.ErrNodesMissing.Error() + ": " + facts, remedy}
}
