package simulation

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
)

func TestLowDiskSpaceCancelsConsistentBackupBeforeRejectingWrites(t *testing.T) {
	runSim(t, func(c *cluster) {
		disk := c.startSized("a", testDisk)
		request := func(method, path string, status int, text string) (body string) {
			resp, err := c.client("a").Do(method, path, nil)
			if resp.Status != status || !strings.Contains(resp.Body, text) {
				c.t.Fatalf("%s %s: got %d %q, %v, want %d and %q", method, path, resp.Status, resp.Body, err, status, text)
			}
			return resp.Body
		}
		var opened struct{ Views []string }
		if err := json.Unmarshal([]byte(request("POST", "/dht/backup", http.StatusOK, "")), &opened); err != nil {
			c.t.Fatal(err)
		}
		snapshot := "/db?snapshot&prefix=k&partition=0&view=" + opened.Views[0]
		request("GET", snapshot, http.StatusOK, "")

		disk.leaveFree(testReserve + testReserve/10)
		request("GET", snapshot, http.StatusGone, "low on space")
		request("POST", "/dht/backup", http.StatusServiceUnavailable, "only the reserves are free")
		request("GET", "/db?snapshot&prefix=k&partition=0", http.StatusOK, "")
		c.put("a", "small", "still taken")
	})
}

func TestSlowSnapshotReportsTTLsRelativeToItsStart(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.partitions = 1
		c.start("a", func(cfg *Config) { cfg.BackgroundRate = 16 << 10 })
		keys := numbered("k", 4)
		for _, key := range keys {
			c.send("a", "PUT", "/db/"+key+"?ttl=600", strings.Repeat("v", 40<<10)) // each takes a page, and 2.5 s
		}
		body := c.send("a", "GET", "/db?snapshot&partition=0", "").Body
		if strings.Count(body, `"ttl":600,`) != len(keys) {
			t.Errorf("got %s", strings.ReplaceAll(body, "vv", ""))
		}
	})
}
