package client_test

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/httpapi/errcode"
)

func TestRecordBackupFailsOver(t *testing.T) {
	for _, first := range []behavior{{down: true}, {frozen: true}} {
		withMachines(t, func(t *testing.T, m *machines) {
			c := m.clientAtA()
			m.a.set(first)

			// Only the first call may spend time detecting the failure.
			for _, timeout := range []time.Duration{2 * time.Second, time.Millisecond} {
				if err := c.RecordBackup(m.within(timeout), time.Now(), time.Minute); err != nil {
					t.Errorf("%+v, within %v: %v", first, timeout, err)
				}
			}

			m.b.expect(t, "/dht/last-backup", 2)
		})
	}
}

func TestClientPinnedToNodeRecordsBackupAtThatNode(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		if err := m.clientAtA().At(m.c.address).RecordBackup(t.Context(), time.Now(), 0); err != nil {
			t.Error(err)
		}
		m.c.expect(t, "/dht/last-backup", 1)
	})
}

func TestRecordBackupSkipsNodeThatHasLeft(t *testing.T) {
	simulated(t, func(t *testing.T) {
		left := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("DHT-Cluster", "own")
			if r.URL.Path == "/readyz" {
				w.Header().Set(errcode.Header, errcode.LeftCluster)
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		})
		var recordedIn atomic.Value
		member := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("DHT-Cluster", "c1")
			if r.Method == http.MethodPut {
				recordedIn.Store(r.Header.Get("DHT-Cluster"))
			}
		})

		err := newClient(t, left.Address(), member.Address()).RecordBackup(t.Context(), time.Now(), time.Minute)

		if err != nil || recordedIn.Load() != "c1" {
			t.Errorf("got %v, and a record for the cluster %v", err, recordedIn.Load())
		}
	})
}
