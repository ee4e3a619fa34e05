package node

import (
	"fmt"
	"strings"
	"testing"

	"pipelinedht/cmd/internal/build"
)

func TestMetricsNameRelease(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startCluster("a")
		want := fmt.Sprintf("\ndht_build_info{commit=%q,version=%q} 1\n", build.Current().Commit, build.Current().Version)
		if got := c.send("a", "GET", "/metrics", "").Body; !strings.Contains(got, want) {
			c.t.Errorf("the metrics lack %q:\n%s", want, got)
		}
	})
}
