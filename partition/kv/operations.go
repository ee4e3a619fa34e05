package kv

import (
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/latency"
)

// Verb is the type of a client operation, as shown in metrics and logs.
type Verb uint8

const (
	VerbGet Verb = iota
	VerbCheck
	VerbPut
	VerbAdd
	VerbDelete
	VerbDeletePrefix // one request of a delete by prefix
	VerbRenew
	VerbLock
	VerbUnlock
	VerbRestore
	VerbBatch       // counted only for a rejected or aborted batch, or an unparsable line
	VerbTransaction // counted only if the transaction is rejected before its operations are submitted
	VerbList        // includes counts and size reports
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
	VerbGet:          {"get", readKind},
	VerbCheck:        {"check", readKind},
	VerbPut:          {"put", writeKind},
	VerbAdd:          {"add", writeKind},
	VerbDelete:       {"delete", writeKind},
	VerbDeletePrefix: {"delete_prefix", writeKind},
	VerbRenew:        {"renew", writeKind},
	VerbLock:         {"lock", writeKind},
	VerbUnlock:       {"unlock", writeKind},
	VerbRestore:      {"restore", writeKind},
	VerbBatch:        {"batch", writeKind},
	VerbTransaction:  {"transaction", writeKind},
	VerbList:         {"list", listKind},
	VerbSnapshot:     {"snapshot", listKind},
	VerbWatch:        {"watch", listKind},
}

func (v Verb) String() string { return verbs[v].name }

// Result classifies how an operation has ended.
type Result uint8

const (
	ResultOK       Result = iota // includes missing keys
	ResultConflict               // a condition failed, or another client held the lock
	ResultRefused                // rejected because of a client error
	ResultFailed                 // failed through no fault of the client
)

var resultNames = [...]string{ResultOK: "ok", ResultConflict: "conflict", ResultRefused: "refused", ResultFailed: "failed"}

func (r Result) String() string { return resultNames[r] }

// Operation describes a finished single-key request, operation in a batch or transaction, or listing.
type Operation struct {
	Verb   Verb
	Key    string // the key, or the prefix of a listing, watch or delete by prefix
	Result Result
	Code   string        // protocol-specific result code, logged instead of Result if not empty
	Took   time.Duration // in a transaction or batch, the duration of the whole transaction or group
	// Contended means that a ResultConflict was caused by this key's version or lock, and not by a counter's bounds or
	// by another operation in the transaction.
	Contended bool
	// Version is the version that a successful write gave its key, or that a renewal kept; 0 for other operations.
	Version partition.Timestamp
	// Repeated means that the operation had no effect, and got the result of an earlier one with its idempotency key.
	Repeated bool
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

// Operations returns cumulative operation statistics by kind: "read", "write" and "list".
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

// Source describes the request that an operation belongs to. Except for MayWait, its methods are called only when an
// operation is sampled or logged.
type Source interface {
	// Client returns the sender of the request, with only Name and Address set.
	Client() Client
	// ForwardedFor returns the address that a proxy claims for its client, or "".
	ForwardedFor() string
	// TraceID returns the ID of the distributed trace that the request belongs to, or "". The ID is logged as is.
	TraceID() string
	// MayWait reports whether the request is expected to take long, like a long poll or background work. Such requests
	// are excluded from the latency histograms and the slow log.
	MayWait() bool
}

// Observe counts an operation and writes it to the access log. The protocol server calls it, because only the server
// sees every way in which a request can end.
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
