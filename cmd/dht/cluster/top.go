package cluster

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/term"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/httpapi"
	"pipelinedht/httpapi/client"
	"pipelinedht/partition"
)

const (
	// topInterval is the time between two frames of dht top.
	topInterval = 2 * time.Second
	// topTimeout is how long dht top waits for one node before it tries another.
	topTimeout = 3 * time.Second
)

// Top builds dht top.
func Top(p *cli.Program) *cobra.Command {
	return p.ClientCommand(&cobra.Command{
		Use:   "top",
		Short: "Show the load of each node, hot keys and clients; q quits",
		Long: `Show each node's throughput and p99 latency, until q or Ctrl-C. Below that are the hot keys, which get the most
requests, and the clients with the most connections.`,
		Args: cli.Operands(0, 0),
	}, cli.ClusterScope, 0, func(ctx context.Context, c *client.Client, _ []string) error {
		_, s, err := fetchStatus(ctx, c)
		if err != nil {
			return err
		}

		ctx, quit := context.WithCancel(ctx)
		defer quit()
		if term.IsTerminal(p.Stdout) { // otherwise a pager may need the keyboard
			restore := term.OnKey(p.Stdin, 'q', quit)
			defer restore()
		}

		for before := s; ; {
			if err := printTopFrame(p, s, before, err); err != nil {
				return err
			}
			select {
			case <-time.After(topInterval):
			case <-ctx.Done():
				return nil
			}

			last := s
			s, err = fetchStatusFromAny(ctx, c, last)
			switch {
			case err != nil && ctx.Err() != nil:
				return nil
			case err != nil:
				s, before = last, last
			default:
				before = baselineReports(s, last, before)
			}
		}
	})
}

// baselineReports returns the reports to compute the rates of s against, normally those in last. In a large
// cluster a node's report may be unchanged since last. It then keeps its baseline in before, and so its rates.
func baselineReports(s, last, before *status.Status) *status.Status {
	earlier := new(status.Status)
	for _, n := range s.Nodes {
		prev := findReport(last, n.ID)
		if prev != nil && n.NodeReport != nil && prev.At.Equal(n.At) {
			prev = findReport(before, n.ID)
		}
		earlier.Nodes = append(earlier.Nodes, status.NodeStatus{ID: n.ID, NodeReport: prev})
	}
	return earlier
}

// findReport returns a node's own report in s, or nil.
func findReport(s *status.Status, id partition.NodeID) *status.NodeReport {
	for _, n := range s.Nodes {
		if n.ID == id {
			return n.NodeReport
		}
	}
	return nil
}

// fetchStatusFromAny fetches the status through c. If that fails, it tries the nodes that responded in last.
func fetchStatusFromAny(ctx context.Context, c *client.Client, last *status.Status) (s *status.Status, err error) {
	clients := []*client.Client{c}
	for _, n := range last.Nodes {
		if other := c.At(n.Address); n.Answers && other != nil {
			clients = append(clients, other)
		}
	}

	for _, c := range clients {
		attemptCtx, cancel := context.WithTimeout(ctx, topTimeout)
		_, s, err = fetchStatus(attemptCtx, c)
		cancel()
		if err == nil {
			return s, nil
		}
	}
	return nil, err
}

// printTopFrame prints one frame, with the load since before. On a terminal it replaces the previous frame.
// staleErr is set if s is an old status, because no new one could be fetched.
func printTopFrame(p *cli.Program, s, before *status.Status, staleErr error) error {
	v := newStatusView(p)
	if staleErr != nil {
		v.paint(red, fmt.Sprintf("no node responds, so this status is stale: %s\n", cli.DescribeError(staleErr, false)))
	}
	v.addSummary(s)
	v.addNodes(s, before)
	v.addUsage(&s.Usage)
	v.buf.WriteByte('\n')

	if _, isTerminal := p.Stdout.(*term.Writer); isTerminal {
		// Redraw in place: move to the top, erase the rest of each line, and erase everything below.
		text := strings.ReplaceAll(v.buf.String(), "\n", "\x1b[K\n")
		v.buf.Reset()
		v.buf.WriteString("\x1b[H" + text + "\x1b[J")
	}
	return v.flushTo(p.Stdout)
}

// addUsage adds the hot keys, and the clients with the most connections.
func (v *statusView) addUsage(u *httpapi.Usage) {
	var keys, clients []string
	for _, k := range u.HotKeys {
		key := httpapi.AppendLine(nil, []byte(cmp.Or(k.Key, string(k.Key64))))
		keys = append(keys, fmt.Sprintf("%s %.0f/s", cli.Truncate(string(key)), k.Rate))
	}
	for _, c := range u.Clients {
		clients = append(clients, fmt.Sprintf("%s (%d)", strings.TrimSpace(c.Name+" "+c.Address), c.Connections))
	}
	v.addList("hot keys", keys)
	v.addList("clients", clients)
}

// addList adds a line with as many of the entries as fit.
func (v *statusView) addList(title string, entries []string) {
	line := title + ":"
	for _, entry := range entries {
		if len(line)+len(entry)+len(" ,") > v.width {
			break
		}
		line += " " + entry + ","
	}
	if entries != nil {
		fmt.Fprintln(v.text, strings.TrimSuffix(line, ","))
	}
}
