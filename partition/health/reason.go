package health

// State classifies a node's health.
type State uint8

const (
	Healthy  State = iota
	Draining       // the node works, but is giving up its roles
	SlowNode       // the node works, but slows every write that waits for it
	Suspect        // the node seems to have failed, so service continues without it
)

func (s State) String() string { return [...]string{"healthy", "draining", "degraded", "suspect"}[s] }

// Reason says why a node, or one of its replicas, is not healthy. Reasons are logged, but never sent or stored.
type Reason uint8

const (
	OK Reason = iota

	Unreachable    // the node refuses connections, or calls to it fail
	NoHeartbeat    // the node does not respond to heartbeats or, as primary, sends none
	NoLease        // the node sends messages, but no lease grants
	DataBlackholed // heartbeats arrive and large messages do not, as with a wrong MTU
	DiskStuck      // a write or read hangs in the node's store
	AckTimeout     // the node grants leases, but does not acknowledge messages
	Damaged        // the replica is corrupt, or has lost entries
	MarkedDown     // the node sends heartbeats, but the Raft leader has marked it down
	SteppedDown    // the node has given up its term as primary

	SlowDisk    // the node's store is much slower than its peers' stores
	SlowNetwork // messages to or from the node are late or lost
	Pauses      // the process is often starved of CPU, frozen, or restarted
	BadLink     // the link between the node and one peer is slow or broken
	Accused     // one peer reports a bad path to the node, without confirmation
	ClockStall  // the node's monotonic clock often stands still

	Stopping
	DiskFull // the node's disk is nearly full
)

var reasons = [...]struct {
	name      string
	state     State
	component string
}{
	OK:             {"ok", Healthy, ""},
	Unreachable:    {"unreachable", Suspect, ""},
	NoHeartbeat:    {"noHeartbeat", Suspect, ""},
	NoLease:        {"noLease", Suspect, ""},
	DataBlackholed: {"dataBlackholed", Suspect, ""},
	DiskStuck:      {"diskStuck", Suspect, "disk"},
	AckTimeout:     {"ackTimeout", Suspect, ""},
	Damaged:        {"damaged", Suspect, ""},
	MarkedDown:     {"markedDown", Suspect, ""},
	SteppedDown:    {"steppedDown", Suspect, ""},
	SlowDisk:       {"slowDisk", SlowNode, "disk"},
	SlowNetwork:    {"slowNetwork", SlowNode, "network"},
	Pauses:         {"pauses", SlowNode, "pauses"},
	BadLink:        {"badLink", SlowNode, "link"},
	Accused:        {"accused", SlowNode, ""},
	ClockStall:     {"clockStall", SlowNode, "clock"},
	Stopping:       {"stopping", Draining, ""},
	DiskFull:       {"diskFull", Draining, ""},
}

func (r Reason) String() string { return reasons[r].name }

// State returns the state of a node for which the reason holds.
func (r Reason) State() State { return reasons[r].state }

// SlowComponent returns the cause of a node's slowness as shown in the status and metrics: "disk", "network", "pauses",
// "link" or "clock". It returns "" for any other reason.
func (r Reason) SlowComponent() string { return reasons[r].component }

// isConfirmed reports whether r is a problem with more evidence than a single peer's report.
func (r Reason) isConfirmed() bool { return r != OK && r != Accused }

// fitness returns the Fitness of a node that has diagnosed itself with r.
func (r Reason) fitness() Fitness {
	switch r {
	case OK:
		return Fit
	case Accused, BadLink:
		return StepsAside
	}
	return Slow
}
