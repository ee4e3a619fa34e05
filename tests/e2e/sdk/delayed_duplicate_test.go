//go:build e2e

package sdk_test

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/tests/harness"
)

// delayedDuplicateRules lists the outage cases that need a real node. In each, an abandoned write arrives after the caller has
// moved on, and must have no effect.
var delayedDuplicateRules = []struct {
	name    string
	clients string
	alone   bool // the client has only the address of a balancer
	calls   func(*duplicateCase)
}{
	{"renewal", allLanguages, false, (*duplicateCase).makePermanent},
	{"renewal at only address", allLanguages, true, (*duplicateCase).makePermanent},
	{"released lock", allLanguages, false, (*duplicateCase).lockAndRelease},
	{"cancelled lock", cancellingClients, true, (*duplicateCase).cancelLock},
	{"deleted value", allLanguages, false, (*duplicateCase).createAndDelete},
}

func TestSDKDelayedDuplicateHasNoEffect(t *testing.T) {
	t.Parallel()
	node := harness.Start(t, "peer1", "--partitions", "4").Address()
	inEachLanguage(t, allLanguages, nil, func(t *testing.T, d *driver) {
		var running sync.WaitGroup
		for _, rule := range delayedDuplicateRules {
			if slices.Contains(strings.Fields(rule.clients), d.language) {
				running.Go(func() {
					t.Run(rule.name, func(t *testing.T) { newDuplicateCase(t, d, node, rule.alone).check(rule.calls) })
				})
			}
		}
		running.Wait()
	})
}

// duplicateCase is the state of one case for one client. Each case uses its own key.
type duplicateCase struct {
	*relay
	driver *driver
	dst    target
	key    string
	direct *client.Client
}

func newDuplicateCase(t *testing.T, d *driver, node string, alone bool) *duplicateCase {
	c := &duplicateCase{relay: newRelay(t, node), driver: d, key: t.Name(), direct: client.New(node)}
	t.Cleanup(c.direct.Close)
	c.dst = target{Nodes: []string{c.listen(alone)}, Timeout: 20}
	if !alone {
		c.dst.Nodes = append(c.dst.Nodes, c.listen(alone))
	}
	return c
}

// check expects that the calls leave the key missing or permanent. Each held write has a TTL.
func (c *duplicateCase) check(calls func(*duplicateCase)) {
	calls(c)
	c.deliver()

	value, err := c.direct.Get(c.t.Context(), c.key)
	must(c.t, err)
	if value.TTL != 0 {
		c.t.Errorf("the late copy has taken effect: the key has %q for %v", value.Bytes, value.TTL)
	}
}

func (c *duplicateCase) succeed(method string, with args) {
	c.t.Helper()
	with["key"] = c.key
	if _, end := c.driver.do(c.t, c.dst, method, with); end != "" {
		c.t.Fatalf("%s: %s", method, end)
	}
}

func (c *duplicateCase) makePermanent() {
	version, err := c.direct.Put(c.t.Context(), c.key, []byte("v"), client.PutOptions{})
	must(c.t, err)

	c.hold("PATCH")
	c.succeed("renew", args{"ttl": 600, "version": uint64(version)})
	c.succeed("renew", args{"ttl": "none", "version": uint64(version)})
}

func (c *duplicateCase) createAndDelete() {
	c.hold("POST")
	c.succeed("put", args{"value": "v", "ttl": 600, "absent": true})
	c.succeed("delete", args{})
}

func (c *duplicateCase) startLock() *call {
	c.hold("POST")
	return c.driver.start(c.t, c.dst, "lock", args{"key": c.key, "ttl": 600})
}

func (c *duplicateCase) lockAndRelease() {
	lock := c.startLock()
	if _, end := lock.next(c.t); end != "" {
		c.t.Fatalf("lock: %s", end)
	}
	heldLock{lock, c.dst}.release(c.t, "")
}

func (c *duplicateCase) cancelLock() {
	lock := c.startLock()
	c.awaitRequest("POST")
	c.driver.expect(c.t, c.dst, "cancel", args{"id": lock.id}, "")
	c.awaitRequest("GET") // the last step of the cleanup, which may outlast the call
}

func (c *duplicateCase) awaitRequest(method string) {
	harness.Await(c.t, time.Minute, "the client sends a "+method, func() error {
		if !c.hasSeen(method + " /db/") {
			return errors.New("it has not")
		}
		return nil
	})
}
