package txn

import (
	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// StepKind says what a primary is to do for an attempt.
type StepKind uint8

const (
	// Prepare evaluates Line, and locks its key with an intent unless the line fails.
	Prepare StepKind = iota + 1
	// Decide evaluates Line, and stores its write together with Receipt, unless there is a receipt already. It is sent
	// at most once for each attempt.
	Decide
	// Resolve removes the attempt's intent on the key of Line, if there is one. Anybody may repeat it.
	Resolve
	// Abort returns the receipt if there is one, and makes sure that the attempt is not decided afterwards.
	Abort
	// Rescue stores Receipt under the attempt's name, unless there is one. It needs partition.ReceiptLevel.
	Rescue
	// Check evaluates Line and stores nothing. It responds Busy if the key is locked. It needs CheckLevel.
	Check
)

// Step is a message to a primary, with its response.
type Step struct {
	Kind      StepKind
	Partition partition.ID
	Term      partition.Term // in the sender's map, as in partition.Op
	Attempt   Attempt
	Line      Line
	// MaxBytes limits the value of a get. It is above 0 in all steps of a request with gets, because the response may be
	// a receipt with their values.
	MaxBytes int

	Wait bool // Prepare: queue for a locked key, instead of responding Busy
	// Receipt is for Decide, which fills in Anchor. If it is not Committed, Line is not evaluated, and Anchor stays.
	// An Abort has only the Fingerprint.
	Receipt Receipt
	Commit  bool // Resolve: execute the intent's write
	// DecidedAt is that of the receipt, in a Resolve that commits.
	DecidedAt partition.Time
	// Orphaned is set in a Resolve if the coordinator does not respond. Its other attempts then lose their places in
	// the key's queue, or each would block the key in its turn.
	Orphaned bool
	// AtReceiptLevel is set in a Decide or an Abort whose sender names receipts as partition.ReceiptLevel does.
	AtReceiptLevel bool
	// WaitsAgain is set in a Decide that leaves no receipt if its line fails: see Woken.
	WaitsAgain bool

	Reply Reply
	// Err wraps partition.ErrUnknown if the step may have taken effect, or may still do so.
	Err error
}

func resolveStep(c Sender, a Attempt, key []byte, commit bool) *Step {
	return &Step{Kind: Resolve, Partition: c.PartitionOf(key), Attempt: a, Line: Line{Op: partition.Op{Key: key}}, Commit: commit}
}

func abortStep(a Attempt) *Step { return &Step{Kind: Abort, Partition: a.Home, Attempt: a} }

// Status classifies a Reply.
type Status uint8

const (
	Done     Status = iota // Prepare, Check and Decide have a Result
	Busy                   // the key is locked
	TooLarge               // the value of a get exceeds MaxBytes
	Found                  // there is a Receipt already, of this attempt or another
	Aborted                // there is no receipt, and this attempt will never make one
	TooLate                // the same, but the deadline has passed, so a receipt may have expired
)

// Reply is a primary's response to a Step.
type Reply struct {
	Status Status
	Result Result
	// DecidedAt is that of the receipt which a Decide has made.
	DecidedAt partition.Time
	// Receipt lacks its results unless it has the Fingerprint of the step.
	Receipt Receipt
}

// HasKey reports whether the step has a Line. Otherwise it is about a receipt alone.
func (s *Step) HasKey() bool { return s.Kind != Abort && s.Kind != Rescue }

// HasReceipt reports whether the step has a Receipt, and depends on the stored one.
func (s *Step) HasReceipt() bool { return s.Kind == Decide || !s.HasKey() }

// Size estimates the encoded size of the request.
func (s *Step) Size() int {
	size := 128 + len(s.Line.Op.Key) + len(s.Line.Op.Value) + 10*len(s.Line.Op.Condition.IfStamp) + len(s.Receipt.Anchor.Value)
	for i := range s.Receipt.Prepared {
		size += 32 + len(s.Receipt.Prepared[i].Value)
	}
	return size
}

// Code codes the request.
func (s *Step) Code(c *wire.Coder) {
	wire.Byte(c, &s.Kind)
	hasTime := s.DecidedAt != 0
	c.Flags(&s.Wait, &s.Commit, &s.Orphaned, &s.AtReceiptLevel, &hasTime, &s.WaitsAgain)
	if hasTime {
		wire.Number(c, &s.DecidedAt)
	}

	wire.Number(c, &s.Partition)
	wire.Number(c, &s.Term)
	wire.Number(c, &s.MaxBytes)
	s.Attempt.code(c)
	s.Line.codeHead(c)
	c.Bytes(&s.Line.Op.Value)

	if s.HasReceipt() {
		s.Receipt.code(c)
	}
	c.Check(s.Kind >= Prepare && s.Kind <= Check && s.Term != 0)
}

// Code codes the response.
func (r *Reply) Code(c *wire.Coder) {
	wire.Byte(c, &r.Status)
	switch r.Status {
	case Done:
		r.Result.code(c)
		if c.Optional(r.DecidedAt != 0) {
			wire.Number(c, &r.DecidedAt)
		}
	case Found:
		r.Receipt.code(c)
	}
	c.Check(r.Status <= TooLate)
}
