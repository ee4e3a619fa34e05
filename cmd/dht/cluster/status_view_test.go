package cluster

import (
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/internal/status"
)

func TestUnknownMemoryUseIsNotShownAsZero(t *testing.T) {
	for memory, want := range map[status.Memory]string{{}: "-", {Limit: 1 << 30}: "-/" + cli.FormatSize(1<<30)} {
		if _, _, got := formatUsage(&status.NodeStatus{NodeReport: &status.NodeReport{Memory: memory}}); got != want {
			t.Errorf("%+v is shown as %q, want %q", memory, got, want)
		}
	}
}
