package kv_test

import (
	"testing"

	"pipelinedht/partition/kv"
)

func TestEveryOperationIsRejectedInUnexpectedCluster(t *testing.T) {
	s, table := newService(kv.Config{})
	if _, err := s.ExpectCluster(t.Context(), ownCluster+1); codeOf(err) != kv.WrongCluster {
		t.Errorf("another cluster: got %v", err)
	}
	ctx, err := s.ExpectCluster(t.Context(), ownCluster)
	if err != nil {
		t.Fatal(err)
	}
	table.cluster++ // the node leaves after the request has arrived
	for name, op := range operations {
		if err := op.run(call{ctx, s, kv.Caller{}, "k", nil}); codeOf(err) != kv.WrongCluster {
			t.Errorf("%s: got %v, want WrongCluster", name, err)
		}
	}
}
