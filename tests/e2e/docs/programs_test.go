//go:build e2e

package docs_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// exampleCluster is the cluster that a program of docs/examples runs against.
type exampleCluster struct {
	nodes []*harness.Node
	token string // for the example; "": the nodes require none
}

// withAndWithoutTokens runs a test twice: against open nodes, and with a token that has only these permissions.
func withAndWithoutTokens(t *testing.T, size int, permissions string, test func(t *testing.T, c exampleCluster)) {
	t.Parallel()
	t.Run("without tokens", func(t *testing.T) {
		t.Parallel()
		test(t, exampleCluster{nodes: harness.Cluster(t, size)})
	})
	t.Run("with tokens", func(t *testing.T) {
		t.Parallel()
		tokens := harness.NewTokenFile(t)
		tokens.Add(t, "example", strings.Fields(permissions)...)
		c := exampleCluster{token: tokens.ByName["example"]}
		args := []string{"--tokens", tokens.Path, "--secret", harness.Secret}
		for i := range size {
			n := harness.StartSpec(t, harness.Spec{Name: fmt.Sprintf("peer%d", i+1), Token: tokens.ByName["admin"], Args: args})
			if c.nodes = append(c.nodes, n); i > 0 {
				must(t, n.Join(c.nodes[0].Contact()))
			}
		}
		test(t, c)
	})
}

// example is a running program of docs/examples.
type example struct {
	*exec.Cmd
	output string // path of the file that receives its stdout
}

// startExample starts an example against a cluster. setting is an extra environment variable.
func startExample(t *testing.T, c exampleCluster, setting string, line ...string) *example {
	t.Helper()
	harness.Need(t, "curl", "python3")
	output, err := os.CreateTemp(harness.Dir(t, "example"), "output-")
	must(t, err)
	defer output.Close()
	program, err := filepath.Abs(filepath.Join("../../../docs/examples", line[0]))
	must(t, err)
	e := &example{exec.Command(program, line[1:]...), output.Name()}
	e.Dir = filepath.Dir(output.Name())
	if strings.HasSuffix(program, ".py") { // get the client as the example says
		download := exec.Command("curl", "-fsSO", c.nodes[0].Address()+"/client/dht.py")
		download.Dir = e.Dir
		must(t, download.Run())
	}
	e.Env = append(os.Environ(), "DHT_ADDR="+strings.Join(harness.Addresses(c.nodes), ","), "DHT_TOKEN="+c.token, setting)
	e.Stdout, e.Stderr = output, os.Stderr
	must(t, e.Start())
	t.Cleanup(func() { e.Process.Kill() })
	return e
}

// printed returns the words that the example has printed so far.
func (e *example) printed() []string {
	text, err := os.ReadFile(e.output)
	if err != nil {
		return []string{err.Error()}
	}
	return strings.Fields(string(text))
}

// runExample runs an example to completion and returns its output.
func runExample(t *testing.T, c exampleCluster, setting string, line ...string) (string, error) {
	t.Helper()
	e := startExample(t, c, setting, line...)
	err := e.Wait()
	return strings.Join(e.printed(), " "), err
}

// TestExamplesPrintUsage calls the examples with missing or invalid arguments.
func TestExamplesPrintUsage(t *testing.T) {
	t.Parallel()
	harness.Need(t, "curl", "python3")
	for _, line := range []string{
		"leader.py", "heartbeat.py", "heartbeat.py announce web",
		"stampede.py", "stampede.py key", "jobs.py", "jobs.py add", "jobs.py wrk", "outbox.py",
		"cron-lock.sh", "cron-lock.sh name",
	} {
		words := strings.Fields(line)
		cmd := exec.Command("../../../docs/examples/"+words[0], words[1:]...)
		cmd.Env = append(os.Environ(), "PYTHONPATH=../../../httpapi/client/python", "DHT_ADDR="+harness.DeadAddress(t))
		out, err := cmd.CombinedOutput()
		if name := words[0]; err == nil || !strings.Contains(string(out), name+" ") {
			t.Errorf("%s: got %v, %s, want how to use it", line, err, out)
		}
	}
}

// TestExampleCronLockDoesNotHoldStdoutOpenAfterExit reads the output through a pipe, as cron and $(...) do. The renewal loop
// sleeps for 20 s, and must not keep the pipe open.
func TestExampleCronLockDoesNotHoldStdoutOpenAfterExit(t *testing.T) {
	t.Parallel()
	harness.Need(t, "curl")
	node := harness.Start(t, "peer1", "--partitions", "4").Address()
	cmd := exec.Command("../../../docs/examples/cron-lock.sh", "backup", "echo", "done")
	cmd.Env = append(os.Environ(), "DHT_ADDR="+node)
	cmd.WaitDelay = 10 * time.Second // after the end of the script
	if out, err := cmd.CombinedOutput(); err != nil || string(out) != "done\n" {
		t.Errorf("got %v, %s", err, out)
	}
}

// The examples must skip a dead address if another node is listed. cron-lock.sh must fail if no other node is listed.
func TestExamplesSurviveADeadNode(t *testing.T) {
	t.Parallel()
	c := exampleCluster{nodes: harness.Cluster(t, 1)}
	dead := "DHT_ADDR=" + harness.DeadAddress(t)
	both := dead + ",http://" + c.nodes[0].Address()
	expect := func(setting string, status int, want string, line ...string) {
		t.Helper()
		e := startExample(t, c, setting, line...)
		_ = e.Wait() // the status tells
		if got := strings.Join(e.printed(), " "); e.ProcessState.ExitCode() != status || got != want {
			t.Errorf("%s %q: got %v and %q, want status %d and %q", setting, line, e.ProcessState, got, status, want)
		}
	}
	expect(both, 0, "done", "cron-lock.sh", "backup", "echo", "done")
	expect(dead, 1, "", "cron-lock.sh", "backup", "echo", "done")
	expect("HOLD=30s", harness.ExitUsage, "", "cron-lock.sh", "backup", "echo", "done")
	expect(both, 0, "rain", "stampede.py", "weather", "echo", "rain")
	expect(both, 0, "ship 4711", "outbox.py", "4711")
	expect(both, 0, "1", "retry.py")
}

func TestExampleCronLockStopsJobWhenNodeHangs(t *testing.T) {
	t.Parallel()
	c := exampleCluster{nodes: harness.Cluster(t, 1)}
	e := startExample(t, c, "HOLD=9", "cron-lock.sh", "backup", "sh", "-c", "echo started; exec sleep 120")
	harness.Await(t, time.Minute, "the job has started", func() error {
		if len(e.printed()) == 0 {
			return errors.New("not yet")
		}
		return nil
	})
	must(t, c.nodes[0].Freeze())
	if err := e.Wait(); err == nil {
		t.Error("the job ran to its end without the lock")
	}
	must(t, c.nodes[0].Thaw())
}

func TestExampleCronLockRunsJobOnOneMachine(t *testing.T) {
	withAndWithoutTokens(t, 1, "write:locks/", func(t *testing.T, c exampleCluster) {
		// The job outlasts the TTL, and then runs on until the other machines have given up, however late they start.
		release := filepath.Join(t.TempDir(), "release")
		const job = `echo done; sleep 10; while test -d "${0%/*}" && ! test -e "$0"; do sleep 0.05; done`
		var machines []*example
		exits := make(chan error, 3)
		for range 3 {
			m := startExample(t, c, "HOLD=9", "cron-lock.sh", "backup", "sh", "-c", job, release)
			machines = append(machines, m)
			go func() { exits <- m.Wait() }()
		}

		jobs := func() (started int) {
			for _, m := range machines {
				started += len(m.printed())
			}
			return started
		}
		harness.Await(t, time.Minute, "each machine has given up or runs the job", func() error {
			if exited, started := len(exits), jobs(); exited+started < len(machines) {
				return fmt.Errorf("%d have exited, %d run the job", exited, started)
			}
			return nil
		})

		must(t, os.WriteFile(release, nil, 0o600))
		for range machines {
			must(t, <-exits)
		}
		if got := jobs(); got != 1 {
			t.Errorf("the job ran on %d machines, want one", got)
		}

		if after, err := runExample(t, c, "", "cron-lock.sh", "backup", "echo", "done"); err != nil || after != "done" {
			t.Errorf("the next time: got %q, %v", after, err)
		}

		c.nodes[0].Kill()
		if _, err := runExample(t, c, "", "cron-lock.sh", "backup", "echo", "done"); err == nil {
			t.Error("without a node it looks as if another machine did the job")
		}
	})
}

func TestExampleCacheIsFilledOnce(t *testing.T) {
	withAndWithoutTokens(t, 1, "read:cache/ write:cache/ read:filling/ write:filling/", func(t *testing.T, c exampleCluster) {
		calls := filepath.Join(harness.Dir(t, "example"), "calls")
		var clients []*example
		for range 3 {
			clients = append(clients, startExample(t, c, "", "stampede.py", "weather", "sh", "-c", "echo 1 >>"+calls+"; sleep 1; echo rain"))
		}
		for _, client := range clients {
			must(t, client.Wait())
			if got := client.printed(); !slices.Equal(got, []string{"rain"}) {
				t.Errorf("a client got %q, want rain", got)
			}
		}
		if times, err := os.ReadFile(calls); err != nil || string(times) != "1\n" {
			t.Errorf("the value was computed %d times, %v, want once", len(times)/2, err)
		}
	})
}

func TestExampleJobQueueRunsEachJobOnce(t *testing.T) {
	withAndWithoutTokens(t, 1, "read:queue/ write:queue/", func(t *testing.T, c exampleCluster) {
		add := func(job string) {
			if _, err := runExample(t, c, "", "jobs.py", "add", job); err != nil {
				t.Errorf("add a job: %v", err)
			}
		}
		add("first")
		workers := []*example{startExample(t, c, "", "jobs.py", "work"), startExample(t, c, "", "jobs.py", "work")}
		add("second")
		add("third")
		harness.Await(t, time.Minute, "the jobs are done", func() error {
			all := slices.Sorted(slices.Values(append(workers[0].printed(), workers[1].printed()...)))
			if !slices.Equal(all, []string{"first", "second", "third"}) {
				return fmt.Errorf("done: %q", all)
			}
			return nil
		})
	})
}

func TestExampleConfigWatchContinuesAfterNodeDies(t *testing.T) {
	withAndWithoutTokens(t, 3, "read:config/", func(t *testing.T, c exampleCluster) {
		nodes := c.nodes
		must(t, nodes[0].Put("config/color", "red"))
		e := startExample(t, c, "", "config.py")
		expect := func(want string) {
			t.Helper()
			harness.Await(t, time.Minute, "the new configuration is printed", func() error {
				if got := strings.Join(e.printed(), " "); !strings.HasSuffix(got, want) {
					return fmt.Errorf("it has printed %q, want %q at last", got, want)
				}
				return nil
			})
		}
		expect(`{"config/color": "red"}`)
		nodes[0].Kill() // the node that it watches
		must(t, harness.Poll(time.Minute, func() error { return nodes[1].Put("config/color", "blue") }))
		must(t, harness.Poll(time.Minute, func() error { return nodes[1].Put("config/size", "9") }))
		expect(`{"config/color": "blue", "config/size": "9"}`)
		must(t, harness.Poll(time.Minute, func() error { return nodes[1].Delete("config/color") }))
		expect(`{"config/size": "9"}`)
	})
}

// awaitEnding waits until the example's output ends with a pattern, and returns that end.
func (e *example) awaitEnding(t *testing.T, pattern string) (ending string) {
	t.Helper()
	harness.Await(t, time.Minute, "the output ends with "+pattern, func() error {
		output := strings.Join(e.printed(), " ")
		ending = regexp.MustCompile(pattern + "$").FindString(output)
		if ending == "" {
			return fmt.Errorf("it has printed %q", output)
		}
		return nil
	})
	return ending
}

// The failed machine runs a node, the elected leader and one instance of the service. The node is frozen, so its
// connections stay open.
func TestLeaderAndHeartbeatExamplesSurviveMachineFailure(t *testing.T) {
	t.Parallel()
	const ttl = "TTL=5"
	const leading = `leading in term \d{16}`
	c := exampleCluster{nodes: harness.Cluster(t, 3)}
	leader := startExample(t, c, ttl, "leader.py", "web")
	firstTerm := leader.awaitEnding(t, leading)
	successor := startExample(t, c, "ADDRESS=b:80", "leader.py", "web")

	instance := startExample(t, c, ttl, "heartbeat.py", "announce", "web", "a:80")
	startExample(t, c, ttl, "heartbeat.py", "announce", "web", "b:80")
	follower := startExample(t, c, ttl, "heartbeat.py", "follow", "web")
	follower.awaitEnding(t, "live: a:80 b:80")
	if len(successor.printed()) > 0 {
		t.Fatalf("a second leader says %q", successor.printed())
	}

	must(t, c.nodes[0].Freeze())
	defer c.nodes[0].Kill()
	must(t, leader.Process.Kill())
	must(t, instance.Process.Kill())

	follower.awaitEnding(t, "live: b:80")
	nextTerm := successor.awaitEnding(t, leading)
	if nextTerm <= firstTerm {
		t.Errorf("got %q after %q", nextTerm, firstTerm)
	}

	c.nodes = c.nodes[1:]
	want := "b:80 " + strings.Replace(nextTerm, "leading", "leads", 1)
	if got, err := runExample(t, c, ttl, "leader.py", "web", "--who"); err != nil || got != want {
		t.Errorf("--who: got %q, %v, want %q", got, err, want)
	}
}
