package simulation

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/fsm"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/harness"
)

func TestLastBackupShowsUntilItIsCleared(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startCluster("a", "b")
		request := func(method, query string, want int) {
			resp, err := c.client("a").Do(method, "/dht/last-backup"+query, nil)
			if resp.Status != want {
				c.t.Fatalf("%s %s: got %d, %v, want %d", method, query, resp.Status, err, want)
			}
			time.Sleep(time.Second) // until b has applied it
		}
		ago := func(age time.Duration) string { return "?at=" + time.Now().Add(-age).UTC().Format(time.RFC3339) }

		for _, bad := range []string{"", "?at=now", ago(0) + "&every=1ms", ago(0) + "&every=60", ago(0) + "&prefix=a", ago(0) + "&repository=%1B"} {
			request("PUT", bad, http.StatusBadRequest)
		}

		for _, step := range []struct {
			what    string
			age     time.Duration
			every   string
			want    string
			overdue bool
		}{
			{"a nightly job has missed a night", 40 * time.Hour, "", "40 hours", true},
			{"a nightly job", 25 * time.Hour, "", "25 hours", false},
			{"a schedule", time.Hour, "&every=1m", "60 minutes", true},
			{"a point by hand keeps the schedule", 20 * time.Minute, "", "20 minutes", true},
			{"a point in time", 10 * time.Minute, "&every=1m", "10 minutes", false},
			{"an older point", time.Hour, "&every=1m", "10 minutes", false},
			{"an older point of another schedule", time.Hour, "&every=2m", "10 minutes", false},
			{"a point in the future", -time.Hour, "&every=1m", "second", false},
		} {
			request("PUT", ago(step.age)+step.every, http.StatusOK)
			s := c.status("b")
			if s.Health != status.Healthy || !strings.Contains(s.Backup.Summary, step.want) || s.Backup.At.After(time.Now()) {
				c.t.Errorf("%s: %s, %+v", step.what, s.Health, s.Backup)
			}
			if strings.Contains(c.send("b", "GET", "/metrics", "").Body, "\ndht_backup_overdue 1") != step.overdue {
				c.t.Errorf("%s: want the metric to say overdue: %v", step.what, step.overdue)
			}
		}

		before := c.status("b").Backup.At
		request("PUT", ago(0)+"&every=1m", http.StatusOK)
		if !c.status("b").Backup.At.Equal(before) {
			c.t.Error("a point a second later went through Raft")
		}

		request("DELETE", "", http.StatusOK)
		if c.status("b").Backup != nil {
			c.t.Error("the record was not cleared")
		}
	})
}

// A node proposes one Raft command at a time. If clients with read access could queue commands, they would delay its
// failovers.
func TestConcurrentReportsOfSameBackupAddFewRaftEntries(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startCluster("a", "b")
		n := c.node("b")
		before := n.Membership().Raft.Status().LastIndex
		const requests = 50
		var wg sync.WaitGroup
		for range requests {
			wg.Go(func() {
				if err := n.RecordBackup(c.ctx, time.Now(), time.Minute); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		entries := n.Membership().Raft.Status().LastIndex - before
		if entries > requests/5 { // the cluster may add some of its own
			t.Errorf("%d requests for one point took %d entries", requests, entries)
		}
	})
}

func TestEachScheduledRepositoryHasItsOwnAlert(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.start("a")
		n := c.node("a")
		record := func(repository, client string, age, every time.Duration) {
			harness.Must(c.t, n.RecordBackupOf(c.ctx, repository, client, time.Now().Add(-age), every))
		}
		expect := func(after string, schedules int, overdue bool) {
			if b := c.status("a").Backup; len(b.Repositories) != schedules || b.Overdue != overdue {
				c.t.Errorf("after %s: got %+v", after, b)
			}
		}

		record(fsm.UnnamedRepository, "", 2*time.Hour, time.Minute)
		record("/mine", "reader", 0, 24*time.Hour)
		expect("another schedule beside a dead service of an older release", 2, true)
		record("/service", "service", time.Hour, time.Minute)
		expect("its upgrade", 2, true)
		record("/service", "reader", time.Hour, 1000*time.Hour)
		expect("a longer interval from another client", 2, true)
		record("/service", "service", time.Hour, time.Hour)
		expect("a longer interval from the service", 2, false)
		record("/once", "reader", 100*time.Hour, 0)
		expect("a one-off", 2, false)

		c.send("a", "DELETE", "/dht/last-backup?repository=/mine", "")
		expect("clearing one", 1, false)
		c.send("a", "DELETE", "/dht/last-backup?repository=/service", "")
		if b := c.status("a").Backup; b != nil {
			c.t.Errorf("after clearing both: got %+v", b)
		}

		record("/service", "service", time.Hour, time.Minute)
		for i := range fsm.MaxBackupSchedules - 1 {
			record(fmt.Sprint("/", i), "reader", 0, time.Hour)
		}
		if err := n.RecordBackupOf(c.ctx, "/more", "reader", time.Now(), time.Hour); !errors.Is(err, admin.ErrConflict) {
			c.t.Errorf("one schedule too many: got %v", err)
		}
		expect("too many", fsm.MaxBackupSchedules, true)
	})
}
