package tests

import (
	"testing"

	"pipelinedht/tests/harness"
)

// In a batch line, 0 means no expiry. The clients express that by omitting the TTL, so their 0 must not be sent.
func TestSDKRejectsZeroTTLInBatch(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		dst := target{Nodes: []string{n.Address()}}
		d.expect(t, dst, "batch", args{"operations": []args{{"op": "put", "key": "k", "value": "v", "ttl": 0}}}, `["TableError"]`)
		d.expect(t, dst, "get", args{"key": "k"}, "null")
	})
}
