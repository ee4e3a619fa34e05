package simulation

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

// putDocuments stores distinct values of about the given size, and returns them with a batch that gets them.
func (c *cluster) putDocuments(count, size int) (values []string, gets string) {
	var puts strings.Builder
	for i := range count {
		key := fmt.Sprint("document/", i)
		values = append(values, key+strings.Repeat("d", size))
		fmt.Fprintf(&puts, `{"key":%q,"value":%q}`+"\n", key, values[i])
		gets += getLine(key) + "\n"
	}
	c.batchAt("b", puts.String())
	return values, gets
}

// A primary returns at most 512 KiB of values for one call.
func TestBatchOfLargerGetsTakesFewRoundTrips(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.startSmall()
		values, gets := c.putDocuments(200, 20_000)
		const roundTrip = 40 * time.Millisecond
		c.separateNodes(roundTrip, 1<<20)

		for name, first := range map[string]string{"a get": getLine("none"), "a write": addLine("counter", 1)} {
			start := time.Now()
			results := c.batchAt("b", first+"\n"+gets)[1:]
			if roundTrips := time.Since(start) / roundTrip; roundTrips > 6 {
				t.Errorf("after %s: the batch took %d round trips of simulated time, want at most 6", name, roundTrips)
			}
			for i, result := range results {
				if string(result.Value) != values[i] {
					t.Fatalf("after %s: result %d has the value %.20q, want %.20q", name, i, result.Value, values[i])
				}
			}
		}

		if got := c.send("b", "GET", "/db/counter", "").Body; got != "1" {
			t.Errorf("the counter is %s, want 1", got)
		}
		c.expectEmptyBudgets()
	})
}

// The results are larger than the 16 MiB that a client may leave unread.
func TestSlowReaderGetsEveryResultOfLargerGets(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.startSmall()
		values, gets := c.putDocuments(100, 60_000)
		endpoint := c.net.listen(clientPrefix + "slow")
		endpoint.window = 64 << 10
		lines, conn := c.openStream(endpoint)
		defer conn.Close()
		go io.WriteString(lines, strings.Repeat(gets, 4))

		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		results := bufio.NewReader(resp.Body)
		for i := range 4 * len(values) {
			time.Sleep(10 * time.Millisecond)
			if line, err := results.ReadString('\n'); !strings.Contains(line, values[i%len(values)]) {
				t.Fatalf("result %d is %.200q and %v, want the value", i, line, err)
			}
		}
	})
}
