package node

import (
	"testing"

	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/tests/golden"
)

// TestGoldenFormats pins the JSON in the store's metadata, and the report that a node sends its peers for the
// cluster status.
func TestGoldenFormats(t *testing.T) {
	golden.Check(t,
		golden.JSON[datadir.State]("state", "ignores_comments"),
		golden.JSON[storedSettings]("settings"),
		golden.JSON[status.NodeReport]("report", "secret_comment"),
	)
}
