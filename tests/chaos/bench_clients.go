package chaos

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"pipelinedht/httpapi/client"
	"pipelinedht/tests/harness"
)

// instancesPerNode is the number of clients of each library. They spread over the nodes at random, so with two for each
// node, the victim has at least one in nine rows of ten.
const instancesPerNode = 2

// startLibraries starts calls and watches through the three client libraries. They get the addresses of all proxies,
// beginning with that of first unless it is nil. They take the CA and the token from the environment. The ticks
// must have been started.
func (l *openLoad) startLibraries(c *cluster, first *member, rate int) {
	l.t.Helper()
	members := c.healthy(first)
	if first != nil {
		members = append([]*member{first}, members...)
	}
	var addresses []string
	for _, m := range members {
		addresses = append(addresses, "https://"+m.proxy.address)
	}

	// The scripts use the libraries that a node serves, so an earlier release is measured with its own.
	for served, name := range map[string]string{"dht.py": "dht.py", "dht.js": "dht.mjs"} {
		resp, err := c.members[0].Do("GET", "/client/"+served, nil)
		harness.Must(l.t, err)
		harness.Must(l.t, os.WriteFile(filepath.Join(c.dir, name), []byte(resp.Body), 0o644))
	}

	callers := map[string]caller{
		viaGo:         l.startGoClients(addresses),
		viaPython:     l.startScript(viaPython, "python3", "caller.py", c.dir, addresses),
		viaJavaScript: l.startScript(viaJavaScript, "node", "caller.mjs", c.dir, addresses),
	}

	// Calls that queued up while an interpreter starts would all open a connection at once.
	harness.Must(l.t, l.awaitWatches())
	for via, do := range callers {
		l.startCalls(via, rate, do)
	}
}

func (l *openLoad) startGoClients(addresses []string) caller {
	instances := make([]*client.Client, instancesPerNode*len(addresses))
	for i := range instances {
		instances[i] = client.New(addresses[0], addresses[1:]...)
		l.t.Cleanup(instances[i].Close)
		saw := l.addWatch(viaGo)
		l.running.Go(func() {
			for event, err := range instances[i].Watch(l.ctx, client.Watching{Prefix: tickPrefix}) {
				if err == nil && len(event.Key) > 0 {
					saw(string(event.Key))
				}
			}
		})
	}

	return func(c call) (err error) {
		ctx, cancel := context.WithTimeout(context.Background(), callDeadline)
		defer cancel()
		instance := instances[c.number%len(instances)]
		if c.isPut() {
			_, err = instance.Put(ctx, c.key, c.value(), client.PutOptions{})
		} else {
			_, err = instance.Get(ctx, c.key)
		}
		return err
	}
}

// script is a program in testdata that has several instances of a client library, each with a watch. It keeps neither a
// schedule nor a clock, so all ways are timed alike. It exits at the end of its input.
//
//	arguments  INSTANCES DEADLINE_SECONDS WATCHED_PREFIX ADDRESS...
//	input      NUMBER KEY SIZE        a call
//	output     done NUMBER [ERROR]
//	           saw INSTANCE KEY
type script struct {
	input   io.Writer
	watches []func(key string) // by instance
	pending sync.Map           // a chan error for each call, by number
	exited  chan struct{}
}

// startScript runs a script in dir, which has its library.
func (l *openLoad) startScript(via, interpreter, file, dir string, addresses []string) caller {
	l.t.Helper()
	s := &script{exited: make(chan struct{})}
	for range instancesPerNode * len(addresses) {
		s.watches = append(s.watches, l.addWatch(via))
	}
	log, err := os.Create(filepath.Join(dir, file+".log"))
	harness.Must(l.t, err)
	defer log.Close()

	path := harness.Path(l.t, "tests/chaos/testdata/"+file)
	args := []string{path, fmt.Sprint(len(s.watches)), fmt.Sprint(callDeadline.Seconds()), tickPrefix}
	cmd := exec.CommandContext(l.ctx, interpreter, append(args, addresses...)...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "PYTHONPATH=.", "NODE_EXTRA_CA_CERTS="+os.Getenv("DHT_CA"))
	cmd.Stderr = log
	s.input, err = cmd.StdinPipe()
	harness.Must(l.t, err)
	output, err := cmd.StdoutPipe()
	harness.Must(l.t, err)
	harness.Must(l.t, cmd.Start())

	l.running.Go(func() {
		defer close(s.exited)
		for lines := bufio.NewScanner(output); lines.Scan(); {
			if !s.handle(lines.Text()) && l.ctx.Err() == nil {
				l.t.Errorf("%s prints %q", file, lines.Text())
			}
		}
		if err := cmd.Wait(); l.ctx.Err() == nil {
			l.t.Errorf("%s has exited: %v; see %s", file, err, log.Name())
		}
	})
	return s.call
}

func (s *script) call(c call) error {
	done := make(chan error, 1)
	s.pending.Store(c.number, done)
	if _, err := fmt.Fprintln(s.input, c.number, c.key, c.size); err != nil {
		return err
	}

	select {
	case err := <-done:
		return err
	case <-s.exited:
		return errors.New("the call has not returned")
	}
}

// handle acts on a line of output, and reports whether it is valid.
func (s *script) handle(line string) bool {
	verb, rest, _ := strings.Cut(line, " ")
	digits, text, _ := strings.Cut(rest, " ")
	number, err := strconv.Atoi(digits)
	if err != nil {
		return false
	}
	if verb == "saw" {
		s.watches[number](text)
		return true
	}

	done, ok := s.pending.LoadAndDelete(number)
	if !ok {
		return false
	}
	if text != "" {
		err = errors.New(text)
	}
	done.(chan error) <- err
	return true
}
