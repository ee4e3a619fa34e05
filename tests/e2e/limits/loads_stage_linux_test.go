//go:build e2e

package limits_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

const (
	linkBytesPerSecond = 100_000_000
	stagePartitions    = 64
)

// stage is the cluster on which a load runs, and the tallies of its clients.
type stage struct {
	t       *testing.T
	load    load
	target  *harness.Node
	nodes   []*harness.Node // the target comes first
	called  []*harness.Node // the nodes that clients call
	dial    harness.Dial
	scheme  string
	token   string
	ring    *harness.Ring
	stored  map[string]string
	tallies []*tally
	links   sync.Map // its keys are the connections from other nodes to the target, if they are forwarded
}

// tally counts the calls of one crowd.
type tally struct {
	crowd
	succeeded, rejected atomic.Int64
	lastRejection       atomic.Pointer[error]
}

func startStage(t *testing.T, l load, withTLS bool) *stage {
	s := &stage{t: t, load: l, dial: new(net.Dialer).DialContext, scheme: "http", stored: make(map[string]string)}
	spec := harness.Spec{Durable: true, Args: []string{"--partitions", fmt.Sprint(stagePartitions)}}
	if withTLS {
		s.secure(&spec)
	}
	s.startTarget(spec)

	for i := range l.peers {
		spec.Name, spec.Env = fmt.Sprint("peer", i+2), l.peerEnv
		s.nodes = append(s.nodes, harness.StartSpec(t, spec))
	}
	s.ring = harness.AwaitSettled(t, harness.JoinAll(t, s.nodes))

	s.called = s.nodes[:1]
	if l.viaPeers {
		s.called = s.nodes[1:]
	}
	return s
}

// secure makes nodes and clients use TLS, a secret and a token.
func (s *stage) secure(spec *harness.Spec) {
	ca := harness.NewCA(s.t)
	ca.Issue("node", time.Hour)
	ca.Write("secret", []byte("a secret of the tests"))
	tokens := harness.NewTokenFile(s.t)
	s.dial, s.scheme, s.token = (&tls.Dialer{Config: ca.TLS("")}).DialContext, "https", tokens.ByName["admin"]
	s.t.Setenv("DHT_CA", ca.File("ca.crt"))

	spec.Dial, spec.Token = s.dial, s.token
	spec.Args = append(spec.Args, "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"),
		"--secret-file", ca.File("secret"), "--tokens", tokens.Path)
}

func (s *stage) startTarget(spec harness.Spec) {
	t := s.t
	spec.Name = "peer1"
	if s.load.isMachine {
		harness.NeedPermission(t, "make mounts of its own", "unshare", "--mount", "true")
		meminfo := filepath.Join(harness.Dir(t, "machine"), "meminfo")
		must(t, os.WriteFile(meminfo, fmt.Appendf(nil, "MemTotal: %d kB\n", s.load.limitMiB<<10), 0o600))
		spec.Prefix = []string{"unshare", "--mount", "sh", "-c", `mount --bind "$0" /proc/meminfo && exec "$@"`, meminfo}
	} else {
		spec.Env = []string{fmt.Sprintf("GOMEMLIMIT=%dMiB", s.load.limitMiB)}
	}

	var address atomic.Pointer[string]
	if s.load.viaPeers {
		links := harness.Listen(t)
		t.Cleanup(func() { links.Close() })
		spec.Advertise = fmt.Sprint("localhost:", links.Addr().(*net.TCPAddr).Port)
		go s.serveLinks(links, &address)
	}

	s.target = harness.StartSpec(t, spec)
	address.Store(new(s.target.Address()))
	s.nodes = []*harness.Node{s.target}
}

// serveLinks forwards connections to the target, and limits the rate of its replies on each.
func (s *stage) serveLinks(links net.Listener, target *atomic.Pointer[string]) {
	for {
		in, err := links.Accept()
		if err != nil {
			return
		}
		s.links.Store(in, true)
		go func() {
			defer in.Close()
			if target.Load() == nil {
				return
			}
			out, err := net.Dial("tcp", *target.Load())
			if err != nil {
				return
			}
			go func() {
				defer out.Close()
				_, _ = io.Copy(out, in)
			}()
			_, _ = io.Copy(in, &slowReader{Reader: out, bytesPerSecond: linkBytesPerSecond})
		}()
	}
}

// breakLinks closes the connections to the target. The other nodes then retry each operation of their batches singly.
func (s *stage) breakLinks() {
	for link := range s.links.Range {
		link.(net.Conn).Close()
	}
}

type slowReader struct {
	io.Reader
	bytesPerSecond int
	owed           time.Duration
}

func (r *slowReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.owed += time.Duration(n) * time.Second / time.Duration(r.bytesPerSecond)
	if r.owed >= 5*time.Millisecond { // shorter sleeps are inexact
		time.Sleep(r.owed)
		r.owed = 0
	}
	return n, err
}

// keys returns count keys with the given prefix. If the clients call the other nodes, the target is their primary.
func (s *stage) keys(prefix string, count int) (keys []string) {
	names := s.ring.Names()
	for i := 0; len(keys) < count; i++ {
		key := fmt.Sprint(prefix, "/", i)
		if !s.load.viaPeers || names[s.ring.Table[harness.PartitionOf(key, stagePartitions)].Primary] == s.target.Name {
			keys = append(keys, key)
		}
	}
	return keys
}

// store makes sure that count keys have values of the given size, and returns the keys.
func (s *stage) store(count, size int) []string {
	keys := s.keys(fmt.Sprint("stored/", size), count)
	var missing []string
	for _, key := range keys {
		if s.stored[key] == "" {
			s.stored[key] = randomText(len(s.stored), size)
			missing = append(missing, key)
		}
	}
	must(s.t, harness.EachKey(missing, 8, func(_ int, key string) error { return s.target.Put(key, s.stored[key]) }))
	return keys
}

// randomText returns letters, which need no escaping in JSON, and which the store can hardly compress.
func randomText(seed, size int) string {
	text := harness.RandomBytes(harness.Rand(1, uint64(seed)), size)
	for i, b := range text {
		text[i] = 'A' + b%26 + b&0x20
	}
	return string(text)
}

// errRejected is the result of a call that got a 503, in whole or in part.
var errRejected = errors.New("503")

// wrongAnswer is the result of a call whose response was complete, but not the expected one.
type wrongAnswer struct{ error }

// startCrowds connects all clients, and then starts them at once. Crowds that fill a limit start earlier.
// Each client repeats its call until stop, which waits for them and logs their tallies.
func (s *stage) startCrowds(crowds []crowd) (stop func()) {
	calls := make([]call, len(crowds))
	for i, c := range crowds {
		calls[i] = c.prepare(s)
		s.tallies = append(s.tallies, &tally{crowd: c})
	}

	ctx, cancel := context.WithCancel(s.t.Context())
	var running, connecting sync.WaitGroup
	for _, c := range crowds {
		if c.fills == "" {
			connecting.Add(c.size)
		}
	}
	for i, tally := range s.tallies {
		var failure sync.Once
		for id := range tally.size {
			c := &caller{stage: s, ctx: ctx, id: id, node: s.called[id%len(s.called)], isSlow: tally.isSlow}
			running.Go(func() {
				defer c.disconnect()
				if tally.fills == "" {
					if !tally.isShared {
						_ = c.connect() // the first call tries again, and reports any error
					}
					connecting.Done()
					connecting.Wait()
				}
				for ctx.Err() == nil {
					if err := s.count(ctx, tally, calls[i](c)); err != nil {
						failure.Do(func() { s.t.Errorf("%s: %v", tally.name, err) })
						return
					}
				}
			})
		}
		if tally.fills != "" {
			s.awaitNearlyAll(tally.crowd)
		}
	}

	stop = sync.OnceFunc(func() {
		cancel()
		running.Wait()
		for _, tally := range s.tallies {
			s.t.Logf("%s: %d calls succeeded, and %d were rejected", tally.name, tally.succeeded.Load(), tally.rejected.Load())
			if err := tally.lastRejection.Load(); err != nil {
				s.t.Logf("the last rejection: %v", *err)
			}
		}
	})
	s.t.Cleanup(stop)
	connecting.Wait()
	return stop
}

// awaitNearlyAll waits until the target counts nine tenths of a crowd towards the limit that it fills.
func (s *stage) awaitNearlyAll(c crowd) {
	harness.Await(s.t, 2*time.Minute, c.name+" are waiting", func() error {
		used, err := s.target.Metric(fmt.Sprintf("dht_limit_used{limit=%q}", c.fills))
		if err == nil && int(used) < c.size*9/10 {
			err = fmt.Errorf("only %.0f of %d are", used, c.size)
		}
		return err
	})
}

// count records the result of a call, and pauses after a rejection. It returns the errors that the load does not allow.
func (s *stage) count(ctx context.Context, tally *tally, err error) error {
	mayDisconnect := tally.mayFail || tally.isSlow || s.load.restarts
	switch {
	case err == nil:
		tally.succeeded.Add(1)
	case errors.As(err, new(wrongAnswer)):
		return err
	case ctx.Err() != nil:
	case errors.Is(err, errRejected) || mayDisconnect:
		tally.rejected.Add(1)
		tally.lastRejection.Store(&err)
		time.Sleep(200 * time.Millisecond)
	default:
		return err
	}
	return nil
}

// awaitProgress waits until another call of each crowd has succeeded.
func (s *stage) awaitProgress() {
	before := make([]int64, len(s.tallies))
	for i, tally := range s.tallies {
		before[i] = tally.succeeded.Load()
	}
	for i, tally := range s.tallies {
		harness.Await(s.t, time.Minute, tally.name+" succeed", func() error {
			if tally.succeeded.Load() == before[i] && !tally.isPassive && !tally.mayFail {
				return errors.New("none has")
			}
			return nil
		})
	}
}
