package host

import (
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// logLines collects what a text handler writes.
type logLines struct {
	mu    sync.Mutex
	lines []string
}

func (l *logLines) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, string(line))
	return len(line), nil
}

func (l *logLines) containing(text string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.lines), func(line string) bool { return !strings.Contains(line, text) })
}

// Node 3 fails. Node 1 drops it from about 20 partitions, and takes over about 10.
func TestDroppedReplicaIsLoggedOnceWithItsReason(t *testing.T) {
	for _, tt := range []struct {
		name              string
		fail              func(*world)
		dropped, takeover string // "": no such line
	}{
		{"cut off", func(w *world) { w.isolate(3, true) }, "state=suspect reason=noLease", "state=suspect reason=noHeartbeat"},
		{"killed", func(w *world) { w.kill(3) }, "state=suspect reason=unreachable", "state=suspect reason=unreachable"},
		{"disk full", func(w *world) { w.node(3).SetFull(true) }, "state=draining reason=diskFull", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log logLines
				w := &world{t: t, shared: newSharedMap(shape{partitions: 64, replicas: 3, nodes: 3}), net: newNetwork(7), nodes: make(map[id]*node)}
				defer w.close()
				w.edit = func(c *Config) {
					if c.Self == 1 {
						c.Logger = slog.New(slog.NewTextHandler(&log, nil))
					}
				}
				for _, id := range []id{1, 2, 3} {
					w.start(id, newDiskInMemory(), 1)
				}
				w.shared.place(spread(1, 2, 3))
				w.waitUntilPlaced(10 * time.Second)
				time.Sleep(3 * time.Second)

				tt.fail(w)
				time.Sleep(3 * dropLogInterval)
				for msg, reason := range map[string]string{"dropped a follower": tt.dropped, "took partitions over": tt.takeover} {
					lines, want := log.containing(msg), "peer="+id(3).String()+" "+reason
					if reason == "" && len(lines) > 0 {
						t.Errorf("got %q, want no such line", lines)
					}
					if reason != "" && (len(lines) != 1 || !strings.Contains(lines[0], want)) {
						t.Errorf("%s: got %q, want one line with %q", msg, lines, want)
					}
				}
			})
		})
	}
}
