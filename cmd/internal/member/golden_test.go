package member

import (
	"testing"

	"pipelinedht/tests/golden"
)

// TestGoldenFormats pins the JSON that this package keeps in the store's metadata.
func TestGoldenFormats(t *testing.T) {
	golden.Check(t, golden.JSON[move](moveKey))
}
