package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/harness"
)

// Repeated requests
//
// If a node does not answer in time, or its connection breaks, a proxy such as nginx sends the request to the
// next node (proxy_next_upstream). The first node may have carried it out all the same, or does so later. So
// one request of a client can have more than one effect:
//
//   - A PUT or DELETE without a condition takes effect up to once for each try. A late try can replace what
//     another client has written since, even after the client has its answer.
//   - With If-Match or If-None-Match at most one try takes effect. The client may get 412 all the same, because
//     the last try finds what an earlier one has written.
//   - A batch is like many requests, one for each line.
//   - 503 says only that the last try had no effect.
//
// nginx repeats POST and PATCH only if it is told to (non_idempotent). The proxy here always does.
//
// So the history has each try as a request of its own. The last try has the answer that the client got. The
// outcome of all others is unknown. Each try writes a value of its own, so the history can tell them apart.

const (
	tries = 3 // of a request
	// patience is how long the proxy waits for an answer. For one try in losesOneIn it waits for no more than
	// briefly. Then the node gets the request, but its answer is often lost.
	patience    = 2 * time.Second
	losesOneIn  = 8
	briefly     = 2 * time.Millisecond
	repeatUsers = 3
	// repeatClient is the number, in the history, of the first client behind such a proxy.
	repeatClient = 1_500_000
)

// repeater is a client behind a proxy of its own that repeats requests.
type repeater struct {
	history *lincheck.History
	id      int
	rng     *rand.Rand
	client  *harness.Client
	loses   bool         // its proxy gives up some tries early
	made    atomic.Int32 // tries of the present request
	total   int          // tries after the first ones
}

// repeat lets clients use registers behind proxies that repeat requests, while something else happens.
func (s *scene) repeat(meanwhile func()) {
	over, end := context.WithCancel(context.Background())
	wrong := make([]error, repeatUsers)
	users := make([]*repeater, repeatUsers)
	var running sync.WaitGroup
	for i := range users {
		u := &repeater{history: s.history, id: repeatClient + i, loses: true, rng: rand.New(rand.NewPCG(s.rng.Uint64(), 1))}
		users[i] = u
		proxy := harness.NewProxy(s.anyone())
		running.Go(func() { wrong[i] = u.use(over, proxy) })
	}
	defer running.Wait()
	defer end()
	meanwhile()
	end()
	running.Wait()
	again := 0
	for _, u := range users {
		again += u.total
	}
	s.log("%d times a request was sent again", again)
	s.must(errors.Join(wrong...))
}

// anyone returns a function that returns the address of a random member, which may have a fault.
func (s *scene) anyone() func() string {
	rng, members := rand.New(rand.NewPCG(s.rng.Uint64(), 2)), s.shuffled()
	return func() string { return *members[rng.IntN(len(members))].at.Load() }
}

// use reads and writes registers until ctx ends. The error is an answer that the contract does not have.
func (u *repeater) use(ctx context.Context, proxy *harness.Proxy) error {
	defer proxy.Close()
	proxy.MaxAttempts, proxy.BeforeAttempt = tries, u.try
	u.client = harness.NewClient(proxy.Address())
	defer u.client.Close()
	tags := make(map[string]string)
	for n := 0; ctx.Err() == nil; n++ {
		key := registerAt(u.history.Now(), u.rng)
		in := lincheck.Random(u.rng, key, tags[key], fmt.Sprintf("%d of client %d, %s", n, u.id, firstTry))
		out, verdict, err := u.ask(in)
		if verdict == harness.Odd {
			return err
		}
		if out.Tag != "" {
			tags[key] = out.Tag
		}
		rest(u.rng, verdict)
	}
	return nil
}

// try implements harness.Proxy.BeforeAttempt. The client waits meanwhile.
func (u *repeater) try(try int, body []byte) (send []byte, wait time.Duration) {
	u.made.Store(int32(try))
	if wait = patience; u.loses && u.rng.IntN(losesOneIn) == 0 {
		wait = time.Duration(u.rng.Int64N(int64(briefly)))
	}
	return []byte(ofTry(string(body), try)), wait
}

// ask sends a request, and records all tries of the proxy.
func (u *repeater) ask(in lincheck.Input) (harness.Reply, harness.Outcome, error) {
	u.made.Store(0)
	called := u.history.Now()
	reply, verdict, err := harness.SendContext(context.Background(), lastTry{u}, u.id, u.client, in)
	for try := 1; try < int(u.made.Load()); try++ {
		u.total++
		earlier := in
		earlier.Value = ofTry(in.Value, try)
		u.history.Record(u.id, earlier, lincheck.Output{Unknown: true}, called)
	}
	return reply, verdict, err
}

// lastTry records an answer as the answer to the last try.
type lastTry struct{ *repeater }

// Now implements harness.Recorder.
func (l lastTry) Now() time.Duration { return l.history.Now() }

// Record implements harness.Recorder.
func (l lastTry) Record(client int, in lincheck.Input, out lincheck.Output, called time.Duration) {
	in.Value = ofTry(in.Value, int(l.made.Load()))
	l.history.Record(client, in, out, called)
}

// firstTry stands in each value that a repeater writes.
const firstTry = "try 1"

// ofTry returns the value, or a body that contains it, as the proxy sends it with a try.
func ofTry(text string, try int) string {
	return strings.Replace(text, firstTry, fmt.Sprint("try ", try), 1)
}
