//go:build e2e

package chaos

import (
	"slices"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// prepareClients creates credentials, and passes them to the client libraries through the environment.
func prepareClients(t *testing.T) *credentials {
	harness.Need(t, "python3", "node")
	creds := newCredentials(t)
	t.Setenv("DHT_CA", creds.caFile)
	t.Setenv("DHT_TOKEN", creds.token)
	return creds
}

// This also tests the caller programs: the fault starts only after all four kinds of client succeed and every watch has
// received a key.
func TestBenchmarkMeasuresAPulledCable(t *testing.T) {
	cable := slices.IndexFunc(machineFaults, func(k machineFault) bool { return k.name == "cable pulled" })
	row := benchRow{nodes: 3, machineFault: &machineFaults[cable], role: "follower", rate: 5, traffic: 1, length: 2 * time.Second}

	rec := row.measure(t, prepareClients(t), harness.Dir(t, "row"))

	t.Log(benchHeader() + row.line(rec))
	waited := 0
	for _, via := range cellClients {
		slow, all := rec.count(via, rec.during, callResult.isSlow)
		if all == 0 {
			t.Errorf("%s: no call during the fault", via)
		}
		waited += slow
	}
	if waited == 0 {
		t.Error("no call has waited for the failover")
	}
	if _, polled := rec.statuses[rec.victim]; polled || len(rec.statuses) != 2 {
		t.Errorf("got the statuses of %d nodes, the victim among them: %t; want the two others", len(rec.statuses), polled)
	}
}
