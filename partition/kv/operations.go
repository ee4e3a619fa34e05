package kv

import (
	"sync/atomic"
	"time"

	"pipelinedht/partition/latency"
)

// Verb says what an operation does.
type Verb uint8

const (
	VerbGet Verb = iota
	VerbCheck
	VerbPut
	VerbAdd
	VerbDelete
	VerbRenew
	VerbLock
	VerbUnlock
	VerbRestore
	VerbBatch       // an operation only if it is refused or ends early, or for a line that cannot be parsed
	VerbTransaction // likewise
	VerbList        // also a count, or the sizes of folders
	VerbSnapshot
	VerbWatch

	numVerbs
)

// kind is a group of verbs whose latencies are comparable.
type kind uint8

const (
	readKind kind = iota
	writeKind
	listKind
)

var kindNames = [...]string{readKind: "read", writeKind: "write", listKind: "list"}

var verbs = [numVerbs]struct {
	name string
	kind kind
}{
	VerbGet:         {"get", readKind},
	VerbCheck:       {"check", readKind},
	VerbPut:         {"put", writeKind},
	VerbAdd:         {"add", writeKind},
	VerbDelete:      {"delete", writeKind},
	VerbRenew:       {"renew", writeKind},
	VerbLock:        {"lock", writeKind},
	VerbUnlock:      {"unlock", writeKind},
	VerbRestore:     {"restore", writeKind},
	VerbBatch:       {"batch", writeKind},
	VerbTransaction: {"transaction", writeKind},
	VerbList:        {"list", listKind},
	VerbSnapshot:    {"snapshot", listKind},
	VerbWatch:       {"watch", listKind},
}

func (v Verb) String() string { return verbs[v].name }

// Result classifies how an operation has ended.
type Result uint8

const (
	ResultOK       Result = iota // also if the key has no value
	ResultConflict               // a condition did not hold, or a lock was taken
	ResultRefused                // by the client's fault
	ResultFailed                 // through no fault of the client
)

var resultNames = [...]string{ResultOK: "ok", ResultConflict: "conflict", ResultRefused: "refused", ResultFailed: "failed"}

func (r Result) String() string { return resultNames[r] }

// Operation is a finished request for one key, a line of a batch or transaction, or a listing.
type Operation struct {
	Verb   Verb
	Key    string // or the prefix
	Result Result
	Code   string        // the protocol's word for the result, if that says more
	Took   time.Duration // for a line: what its transaction took, or the lines that were executed with it
	// Contended says that this key's version or lock caused a ResultConflict, and not a bound or another line.
	Contended bool
}

// operationCounts counts the operations of a node since its start.
type operationCounts struct {
	results   [numVerbs][len(resultNames)]atomic.Uint64
	latencies [len(kindNames)]latency.Histogram
}

// EachOperationCount calls f for each verb and result, with the number of such operations so far.
func (s *Service) EachOperationCount(f func(Verb, Result, uint64)) {
	for verb := range numVerbs {
		for result := range resultNames {
			f(verb, Result(result), s.operations.results[verb][result].Load())
		}
	}
}

// Operations returns the operations so far by kind: read, write and list.
func (s *Service) Operations() map[string]*Load {
	loads := make(map[string]*Load)
	for i, name := range kindNames {
		counts := s.operations.latencies[i].Counts()
		loads[name] = &Load{Seconds: counts.Seconds, Buckets: counts.Buckets}
	}

	s.EachOperationCount(func(verb Verb, result Result, count uint64) {
		load := loads[kindNames[verbs[verb].kind]]
		load.Requests += count
		switch result {
		case ResultConflict:
			load.Conflicts += count
		case ResultRefused:
			load.Refused += count
		case ResultFailed:
			load.Failed += count
		}
	})
	return loads
}

// Source is the request that operations belong to. Most operations call none of its methods but MayWait.
type Source interface {
	// Client returns who has sent it: only Name and Address.
	Client() Client
	// ForwardedFor returns the address that a proxy claims for its client, or "".
	ForwardedFor() string
	// TraceID returns the ID of the distributed trace that the request belongs to, or "". The ID is logged as is.
	TraceID() string
	// MayWait reports whether it has asked to wait, or is background work. Its duration then says nothing.
	MayWait() bool
}

// Observe counts an operation, and writes it to the access log. A protocol calls it, since only that knows all the
// ways in which its requests end.
func (s *Service) Observe(from Source, op Operation) {
	kind := verbs[op.Verb].kind
	s.operations.results[op.Verb][op.Result].Add(1)
	if !from.MayWait() {
		s.operations.latencies[kind].Observe(op.Took)
	}

	s.clients.offer(from.Client)
	if op.Contended {
		s.conflicts.record(op.Key)
	}
	if s.log.access == LogAll || (s.log.access == LogWrites && kind == writeKind) {
		s.log.logAccess(from, op)
	}
}
