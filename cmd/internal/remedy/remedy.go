// Package remedy gives types to the steps that the status and /readyz advise, so that a program can follow them without
// matching on text. The simulation's operator does, to check that the advice leads out of every state.
//
// A Step carries its own words, and Advisef collects the steps among its arguments. An Advice therefore lists exactly the steps
// that its text contains:
//
//	remedy.Advisef("%s is down; %s, or remove it for good: %s", name, remedy.Start.As("start it again", name), remedy.Forget.Command(name))
package remedy

import (
	"errors"
	"fmt"

	"pipelinedht/cmd/internal/shell"
)

// Action is something that an operator can do. Each constant says what a Step's targets are.
type Action string

const (
	Start      Action = "start"       // start the named nodes with their data directories; without names, all that are stopped
	Stop       Action = "stop"        // stop the named node; without a name, the node that advises it
	Upgrade    Action = "upgrade"     // restart the named node with the newest release
	AddNode    Action = "add node"    // let an empty node join
	AddSpace   Action = "add space"   // free or add disk space
	DeleteKeys Action = "delete keys" // delete keys by their names
	FindKeys   Action = "dht du"      // list the keys that take the most space
	Inspect    Action = "inspect"     // find and correct a fault outside the cluster: in a flag, a file, a machine or the network

	// Join joins the node at the first address to the cluster at the second. The operator knows the addresses that are missing
	// or "": the node is the one that advises it, and the cluster is where that node belongs.
	Join Action = "dht join"
	// JoinLosingData is like Join, but keeps only one side's value of each key that both sides have.
	JoinLosingData Action = "dht join --lose-data"
	// GiveAddresses runs dht join for the node at the address, with the addresses of the other members of its own cluster.
	GiveAddresses Action = "give addresses"

	LeaveAlone   Action = "dht leave --alone"  // let the node that advises it serve its keys on its own
	LeaveAndJoin Action = "leave and join"     // make the node that advises it standalone, and join it to its cluster again
	CancelLeave  Action = "dht leave --cancel" // cancel the leave of the named node

	Forget           Action = "dht forget"             // remove the named nodes, which are lost for good
	ForgetLosingData Action = "dht forget --lose-data" // like Forget, and give up the keys that only those nodes have
	GiveUpImport     Action = "give up import"         // stop the named joiner and forget it, which gives up the keys that it has not imported

	Recover        Action = "dht raft recover --addr"      // make the node at the address a cluster of its own, with its replicas
	RecoverAndJoin Action = "recover and join"             // recover the node that advises it, and join it to the recovered cluster
	JoinSurvivors  Action = "join survivors"               // recover the other survivors, and join them to the cluster that advises it
	AcceptLoss     Action = "dht raft recover --lose-data" // give up the keys that no survivor has brought

	LowerReplicas Action = "dht config replicas" // set the number of replicas to the target
)

// Step is an action, together with the words that advise it.
type Step struct {
	Action  Action
	Targets []string // node names or addresses; see the Action
	words   string
}

// As returns a step that is advised in the given words.
func (a Action) As(words string, targets ...string) Step { return Step{a, targets, words} }

// Command returns a step that is advised as a command line: the action, followed by the targets.
func (a Action) Command(targets ...string) Step {
	line := string(a)
	for _, target := range targets {
		line += " " + shell.Operand(target)
	}
	return a.As(line, targets...)
}

func (s Step) String() string { return s.words }

// Advice is a message, and the steps that it advises. It is also an error. The zero value is the empty message.
type Advice struct {
	Text string
	// Steps are alternatives, in the order of the text. Each is safe if its condition holds, such as that a node is lost for
	// good. There are none if the state ends by itself.
	Steps []Step
}

// Advisef formats a message like fmt.Sprintf. It collects the arguments that are a Step, and the steps of those that are or wrap
// an Advice.
func Advisef(format string, args ...any) Advice {
	advice := Advice{Text: fmt.Sprintf(format, args...)}
	for _, arg := range args {
		switch arg := arg.(type) {
		case Step:
			advice.Steps = append(advice.Steps, arg)
		case error:
			advice.Steps = append(advice.Steps, Of(arg)...)
		}
	}
	return advice
}

func (a Advice) Error() string { return a.Text }

// Of returns the steps of the first Advice that err wraps, or nil.
func Of(err error) []Step {
	advice, _ := errors.AsType[Advice](err)
	return advice.Steps
}
