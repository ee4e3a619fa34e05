package httpapi_test

import (
	"context"
	"fmt"
	"testing"

	"pipelinedht/partition/admin"
	"pipelinedht/partition/kv"
)

// These two methods fail with their own names, so that a response shows which method was called.

func (f *fakeCluster) JoinLosingData(context.Context, []admin.Contact) (admin.JoinReport, error) {
	return admin.JoinReport{}, fmt.Errorf("%w: JoinLosingData", admin.ErrConflict)
}

func (f *fakeCluster) AcceptLoss(context.Context) error {
	return fmt.Errorf("%w: AcceptLoss", admin.ErrConflict)
}

func TestJoinEndpointLosesDataOnlyIfAsked(t *testing.T) {
	f := start(t, kv.Limits{})
	const contact = "peer1:localhost:9876"
	f.do(t, "POST", "/dht/join", contact).expect(t, 200, "")
	f.do(t, "POST", "/dht/join?lose-data=false", contact).expect(t, 200, "")
	f.do(t, "POST", "/dht/join?lose-data=true", contact).expectLine(t, 409, "JoinLosingData")
	f.do(t, "POST", "/dht/join?loose-data=true", contact).expectLine(t, 400, "unknown parameter")
}

func TestRecoveryEndpointAcceptsLossWithoutRecovering(t *testing.T) {
	f := start(t, kv.Limits{})
	f.do(t, "POST", "/dht/recover?lose-data=true", "").expectLine(t, 409, "AcceptLoss")
	if f.cluster.recovered != 0 {
		t.Errorf("recovered %d times, want 0", f.cluster.recovered)
	}
}

func TestLeaveAndRecoveryRejectBodyInsteadOfIgnoringIt(t *testing.T) {
	f := start(t, kv.Limits{})
	f.do(t, "POST", "/dht/leave", "peer1").expectLine(t, 400, "takes no body")
	f.do(t, "POST", "/dht/recover", "lose-data=true").expectLine(t, 400, "takes no body")
	if f.cluster.left != 0 || f.cluster.recovered != 0 {
		t.Errorf("got %d leaves and %d recoveries, want none", f.cluster.left, f.cluster.recovered)
	}
}
