package health

// State classifies a node's health.
type State uint8

const (
	Healthy  State = iota
	Draining       // it works, but gives up its roles
	Degraded       // it works, but slows every write that waits for it
	Suspect        // it seems to have failed, so service goes on without it
)

func (s State) String() string { return [...]string{"healthy", "draining", "degraded", "suspect"}[s] }

// Reason says why a node, or one of its replicas, is not healthy. Reasons are logged, but never sent or stored.
type Reason uint8

const (
	OK Reason = iota

	Unreachable    // its address refuses connections, or calls to it fail
	NoHeartbeat    // it responds to no heartbeats; of a primary: it sends none
	NoLease        // it sends messages, but no lease grants
	DataBlackholed // heartbeats arrive and large messages do not, as with a wrong MTU
	DiskStuck      // its store keeps a write or a read waiting
	AckTimeout     // it grants leases, but does not acknowledge what it was sent
	Damaged        // its replica is corrupt, or has lost entries
	MarkedDown     // it sends heartbeats, but the Raft leader has marked it down
	SteppedDown    // it has given up its term as primary

	SlowDisk    // its store takes much longer than the others
	SlowNetwork // messages to it or from it are late or lost
	Pauses      // its process often does not run: it is starved of CPU, frozen, or restarted
	BadLink     // it and one peer reach each other badly, or not at all
	Accused     // one peer complains of it, and nothing confirms that
	ClockStall  // its monotonic clock often stands still

	Stopping // it is about to stop
	DiskFull // its disk is nearly full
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
	SlowDisk:       {"slowDisk", Degraded, "disk"},
	SlowNetwork:    {"slowNetwork", Degraded, "network"},
	Pauses:         {"pauses", Degraded, "pauses"},
	BadLink:        {"badLink", Degraded, "link"},
	Accused:        {"accused", Degraded, ""},
	ClockStall:     {"clockStall", Degraded, "clock"},
	Stopping:       {"stopping", Draining, ""},
	DiskFull:       {"diskFull", Draining, ""},
}

func (r Reason) String() string { return reasons[r].name }

// State returns the state of a node for which the reason holds.
func (r Reason) State() State { return reasons[r].state }

// SlowComponent returns what is wrong with a sick node: "disk", "network", "pauses", "link" or "clock"; "" for any
// other reason. The status and the metrics show these words.
func (r Reason) SlowComponent() string { return reasons[r].component }

// isConfirmed reports whether a node's verdict on itself is more than a suspicion.
func (r Reason) isConfirmed() bool { return r != OK && r != Accused }

// fitness returns the consequence of a node's verdict on itself.
func (r Reason) fitness() Fitness {
	switch r {
	case OK:
		return Fit
	case Accused, BadLink:
		return StepsAside
	}
	return Slow
}
