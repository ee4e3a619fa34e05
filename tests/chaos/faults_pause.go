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

// pauseFaults freeze a node for seconds, and let it find that ten minutes have passed. The other nodes' clocks run as
// usual, since the workloads rely on their TTLs and receipts.
var pauseFaults = []fault{
	{"a pause of ten minutes", hasFailpoints, (*scene).pauseForTenMinutes},
}

// executedAfterPause is in the violation of a node that executes what has waited.
const executedAfterPause = "has executed a request that waited through its pause"

// pauseForTenMinutes has adds with idempotency keys wait in a socket's buffer and in the listen backlog of a frozen
// node. They have no receipts, like those whose retries took effect ten minutes ago, so the node must not execute them.
func (s *scene) pauseForTenMinutes() {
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
		// The node may also close the connection, as its timeouts have passed. The counter tells what it has done.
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
func (s *scene) connect(m *member) net.Conn {
	conn, err := net.DialTimeout("tcp", *m.listenAddr.Load(), failoverTimeout)
	s.must(err)
	return conn
}
