package simulation

import (
	"testing"
	"time"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/partition"
)

// An isolated primary sees no new writes, and does not learn that it was deposed. It must end its long polls and watches,
// so that the clients switch to another node.
//
//test:race
func TestCutOffNodeEndsItsLongPollsAndWatches(t *testing.T) {
	for how, cutOff := range map[string]func(*network, string, string) func(){
		"connections hang": (*network).stall, "connections break": (*network).partition,
	} {
		runSim(t, func(c *cluster) {
			c.startThree()
			c.awaitVoters(abc)
			responses := map[string]chan string{"c": c.longPoll("c", c.keyAt("c", "awaited")), "a": c.longPoll("c", c.keyAt("a", "awaited"))}
			watch := background(c, func() string {
				resp, _ := c.client("c").DoContext(c.ctx, "GET", "/db?watch&since=now", nil) // the body is checked below
				return resp.Body
			})
			time.Sleep(time.Second)

			defer cutOff(c.net, "c:1", "")()
			c.awaitQuorumLoss("c")
			for primary, response := range responses {
				select {
				case got := <-response:
					expectWords(t, got, "503", partition.ErrNodesMissing.Error())
				case <-time.After(node.RequestTimeout):
					t.Errorf("%s: a long poll for a key of %s still waits, although the node serves no key", how, primary)
				}
			}

			select {
			case got := <-watch:
				expectWords(t, got, `"synced"`, `"status":503`, partition.ErrNodesMissing.Error())
			case <-time.After(node.RequestTimeout):
				t.Errorf("%s: a watch is still open, although no change can reach it", how)
			}
		})
	}
}

// Clients keep retrying a watch while the error says that nodes are missing, so the node must return that error before
// they time out.
func TestResumedWatchReportsQuorumLossPromptly(t *testing.T) {
	for how, cutOff := range map[string]func(*network, string, string) func(){
		"connections hang": (*network).stall, "connections break": (*network).partition,
	} {
		runSim(t, func(c *cluster) {
			c.startThree()
			c.awaitVoters(abc)
			defer cutOff(c.net, "c:1", "")()
			c.awaitQuorumLoss("c")

			for range 4 {
				start := time.Now()
				got := describe(c.client("c").DoContext(c.ctx, "GET", "/db?watch&since=00000000000000c1-7", nil, "DHT-Cluster", "*"))
				expectWords(t, got, "503 ", partition.ErrNodesMissing.Error())
				if took := time.Since(start); took > 2*time.Second {
					t.Errorf("%s: the response took %v", how, took)
				}
				time.Sleep(10 * time.Second)
			}
		})
	}
}

func TestLongPollSurvivesQuorumLossIfItsPartitionStaysAvailable(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startUnreplicated()
		c.awaitVoters(abc)
		key := c.keyAt("c", "awaited")
		response := c.longPoll("c", key)
		c.kill("a", "b")
		c.awaitQuorumLoss("c")
		time.Sleep(10 * time.Second)
		c.send("c", "PUT", "/db/"+key, "changed")
		expectWords(t, <-response, "200 changed")
	})
}

// longPoll returns when a client waits at a node for a key to exist.
func (c *cluster) longPoll(name, key string) (response chan string) {
	response = background(c, func() string {
		return describe(c.client(name).DoContext(c.ctx, "GET", "/db/"+key, nil, "Prefer", "wait=600"))
	})
	time.Sleep(time.Second)
	return response
}
