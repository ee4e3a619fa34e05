package tests_test

import (
	"bytes"
	"os"
	"testing"

	"pipelinedht/partition/failpoint"
	"pipelinedht/tests/harness"
)

// The binary under test is built like a release. If the compiler kept a failpoint's branch, the binary would contain
// that failpoint's name.
func TestBinaryHasNoFailpoints(t *testing.T) {
	binary, err := os.ReadFile(harness.Program())
	must(t, err)

	for _, trace := range []string{
		"DHT_FAILPOINT", "DHT_TEST_CLOCK", "DHT_TEST_PAUSE", string(failpoint.ReadWithoutLease), string(failpoint.AdmitCopies),
	} {
		if bytes.Contains(binary, []byte(trace)) {
			t.Errorf("the binary contains %q", trace)
		}
	}
}
