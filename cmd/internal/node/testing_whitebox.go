package node

import (
	"context"
	"errors"
	"sync"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/limits"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/cmd/internal/node/merger"
	"pipelinedht/partition/kv"
	"pipelinedht/partition/storage"
)

// WhiteBox exposes a node's internals to cmd/internal/simulation. No other package may use it. Before adding a method,
// check whether a route or the status has the same information, or whether the test can live in this package.
type WhiteBox struct{ *Node }

func (w WhiteBox) Membership() *member.Member { return w.membership() }
func (w WhiteBox) Store() *storage.Store      { return w.store }
func (w WhiteBox) State() *datadir.StateStore { return w.state }
func (w WhiteBox) Table() kv.Table            { return w.table }
func (w WhiteBox) Service() *kv.Service       { return w.service }
func (w WhiteBox) Clock() *clock.Clock        { return w.clock }
func (w WhiteBox) Memory() *limits.Memory     { return &w.memory }
func (w WhiteBox) Merger() *merger.Merger     { return w.merger.Load() }
func (w WhiteBox) DataDir() string            { return w.cfg.DataDir }
func (w WhiteBox) Context() context.Context   { return w.ctx }
func (w WhiteBox) Tasks() *sync.WaitGroup     { return &w.wg }
func (w WhiteBox) RecentCallers() int         { return len(w.discovery.recentCallers()) }
func (w WhiteBox) Fail(err error)             { w.fail(err) }

// GateReason returns why requests wait or are refused, or "" if they pass.
func (w WhiteBox) GateReason() string {
	if err := w.gate.verdict().err; err != nil {
		return reasonOf(err)
	}
	return ""
}

// EnterGate simulates a request that stays in flight until leave is called. closing is closed when the request gate
// stops admitting requests.
func (w WhiteBox) EnterGate(ctx context.Context) (leave func(), closing <-chan struct{}, err error) {
	if _, err := w.gate.enter(ctx); err != nil {
		return nil, nil, err
	}
	return w.gate.leave, w.gate.whileOpen().Done(), nil
}

// HoldGate makes requests wait until open is called, even if the node lacks its quorum at present.
func (w WhiteBox) HoldGate(ctx context.Context) (open func()) {
	w.gate.hold(ctx, joinBegan, errors.New("a test holds the gate"))
	w.onQuorumChange(nil)
	return func() { w.gate.open(w.membership()) }
}

// Timeouts and intervals that the simulation depends on.
const (
	AdmissionTimeout  = admissionTimeout
	BootstrapDelay    = bootstrapDelay
	DiscoveryInterval = discoveryInterval
	HoldDuration      = holdDuration
	ReportLocksAfter  = reportLocksAfter
	ReportStallAfter  = reportStallAfter
	RequestTimeout    = requestTimeout
	ShedDuration      = shedDuration
)
