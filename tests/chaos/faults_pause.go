package chaos

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"pipelinedht/tests/harness"
)

// pauseFaults freeze a node for a few seconds, and advance its clock so that the pause appears to last ten minutes. The
// other nodes' clocks are unchanged, because the workloads rely on them to expire TTLs and receipts.
var pauseFaults = []fault{
	{"a pause of ten minutes", hasFailpoints, (*faultState).pauseForTenMinutes},
}

// executedAfterPause is part of the violation message for a node that executes a request queued during its pause.
const executedAfterPause = "has executed a request that waited through its pause"

// pauseForTenMinutes queues adds with idempotency keys at a frozen node, one in a socket buffer and one in the listen
// backlog. The node must not execute them when it resumes: a retry could have succeeded elsewhere, and the receipt that
// detects duplicates would have expired by then.
func (s *faultState) pauseForTenMinutes() {
	victim := s.randomMember()
	clock := filepath.Join(s.dir, fmt.Sprintf("%s.%x.pause", victim.Name, s.rng.Uint32()))
	s.must(s.stop(victim))
	s.must(s.restartWithFailpoint("DHT_TEST_PAUSE="+clock, victim))
	s.must(s.awaitSettled())
	defer markFaulty(victim)()

	accepted := s.connect(victim)
	defer accepted.Close()
	s.must(victim.Client.CheckReady())
	s.must(victim.Freeze())
	inBacklog := s.connect(victim)
	defer inBacklog.Close()
	counter := fmt.Sprintf("paused-%08x", s.rng.Uint32())
	waiting := []net.Conn{accepted, inBacklog}
	for i, conn := range waiting {
		_, err := fmt.Fprintf(conn, "POST %s?add=1 HTTP/1.1\r\nHost: node\r\nIdempotency-Key: %d\r\nContent-Length: 0\r\n\r\n", harness.KeyPath(counter), i)
		s.must(err)
	}
	s.sleep(4*time.Second, 6*time.Second)
	s.awaitFailover()
	s.must(os.WriteFile(clock, []byte("10m"), 0o600))
	s.must(victim.Thaw())

	for _, conn := range waiting {
		s.must(conn.SetDeadline(time.Now().Add(failoverTimeout)))
		// The node may close the connection instead of responding, because its timeouts have expired. The counter shows
		// whether it executed the add.
		if resp, err := http.ReadResponse(bufio.NewReader(conn), nil); err == nil {
			s.log("%s responds %s", victim.Name, resp.Status)
			s.must(resp.Body.Close())
		}
	}
	var sum string
	s.must(harness.PollEvery(retryInterval, failoverTimeout, func() (err error) {
		sum, _, err = victim.Client.Get(counter)
		return err
	}))
	if sum != "" {
		s.must(fmt.Errorf("%s %s: the counter is %s", victim.Name, executedAfterPause, sum))
	}
}

// connect opens a connection to a node's own port. The kernel completes it even if the node is frozen.
func (s *faultState) connect(m *member) net.Conn {
	conn, err := net.DialTimeout("tcp", *m.listenAddr.Load(), failoverTimeout)
	s.must(err)
	return conn
}
