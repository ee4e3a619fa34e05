package simulation

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/cmd/internal/build"
)

func TestMetricsIncludeReleaseVersion(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startCluster("a")
		want := fmt.Sprintf("\ndht_build_info{commit=%q,version=%q} 1\n", build.Current().Commit, build.Current().Version)
		if got := c.send("a", "GET", "/metrics", "").Body; !strings.Contains(got, want) {
			c.t.Errorf("the metrics lack %q:\n%s", want, got)
		}
	})
}

func TestMetricReportsScrubCompletionTime(t *testing.T) {
	runSim(t, func(c *cluster) {
		expectEnd := func(unixTime int64) {
			want := fmt.Sprintf("\ndht_scrub_last_success_timestamp_seconds %g\n", float64(unixTime))
			if got := c.send("a", "GET", "/metrics", "").Body; !strings.Contains(got, want) {
				c.t.Errorf("the metrics lack %q:\n%s", want, got)
			}
		}
		disk := c.diskOf(vfs.NewMem())
		c.start("a", disk)
		expectEnd(0)

		time.Sleep(scrubbedWithin)
		ended := c.scrubbedAt("a")
		if ended == nil {
			c.t.Fatal("the scrub has not ended")
		}
		expectEnd(ended.Unix())

		c.stop("a")
		c.start("a", disk)
		synctest.Wait()
		expectEnd(ended.Unix())
	})
}
