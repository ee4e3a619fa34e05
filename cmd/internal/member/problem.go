package member

import (
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/partition"
)

// Problem says why a node cannot serve some or all keys, and what the operator can do. The zero value means that there is no
// problem. As an error, it matches partition.ErrNodesMissing.
type Problem struct {
	Cause  remedy.Advice // names the nodes, so it may be long
	Remedy remedy.Advice // empty if Cause includes the advice
}

func (p Problem) Exists() bool { return p.Cause.Text != "" }

func (p Problem) Error() string { return p.Unwrap().Error() }

// Unwrap returns the cause and the remedy as one remedy.Advice.
func (p Problem) Unwrap() error {
	if p.Remedy.Text == "" {
		return p.Cause
	}
	return remedy.Advisef("%s; %s", p.Cause, p.Remedy)
}

func (p Problem) Is(target error) bool { return target == partition.ErrNodesMissing }

// nodesMissing returns a Problem whose cause says that nodes are missing. A node that is cut off says something else, because
// the other nodes are running.
func nodesMissing(facts, advice remedy.Advice) Problem {
	return Problem{remedy.Advisef("%s: %s", partition.ErrNodesMissing, facts), advice}
}
