package tests

import (
	"testing"

	"pipelinedht/tests/harness"
)

// In a line of a batch, 0 means no expiry. In these clients that is no TTL, and 0 is a TTL that has run out.
func TestSDKRejectsZeroTTLInBatch(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, s *speaker) {
		where := at{Nodes: []string{n.Address()}}
		s.expect(t, where, "batch", args{"operations": []args{{"op": "put", "key": "k", "value": "v", "ttl": 0}}}, `["TableError"]`)
		s.expect(t, where, "get", args{"key": "k"}, "null")
	})
}
