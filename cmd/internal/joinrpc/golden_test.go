package joinrpc

import (
	"testing"

	"pipelinedht/tests/golden"
)

// TestGoldenFormats pins the join RPC, which nodes of different releases speak to each other. Info is part of the
// response.
func TestGoldenFormats(t *testing.T) {
	golden.Check(t, golden.JSON[Request]("request"), golden.JSON[Response]("response", "accepts_comment"))
}
