package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/httpapi"
	"pipelinedht/httpapi/client"
	"pipelinedht/partition"
)

const (
	// topPause is the time between two pictures of dht top.
	topPause = 2 * time.Second
	// topTimeout is how long one node may take to answer it. Then another one is asked.
	topTimeout = 3 * time.Second
)

func topCommand(p *program) *cobra.Command {
	return p.ask(&cobra.Command{
		Use:   "top",
		Short: "Show the load of each node, hot keys and clients, until Ctrl-C",
		Long: `Show each node's throughput and p99 latency, until Ctrl-C. Below that are the hot keys, which get the most
requests, and the clients with the most connections.`,
		Args: operands(0, 0),
	}, 0, func(ctx context.Context, c *client.Client, _ []string) error {
		_, s, err := fetchStatus(ctx, c)
		if err != nil {
			return err
		}
		for before := s; ; {
			if err := p.showTop(s, before, err); err != nil {
				return err
			}
			select {
			case <-time.After(topPause):
			case <-ctx.Done():
				return nil
			}
			last := s
			if s, err = anyStatus(ctx, c, last); err != nil {
				s, before = last, last
			} else {
				before = earlierReports(s, last, before)
			}
		}
	})
}

// earlierReports returns the reports to compare s with. These are the ones in last. But in a large cluster
// a node may have sent no new report. Then it is compared with before again, so its load stays the same.
func earlierReports(s, last, before *node.Status) *node.Status {
	earlier := new(node.Status)
	for _, n := range s.Nodes {
		was := reportIn(last, n.ID)
		if was != nil && n.NodeReport != nil && was.At.Equal(n.At) {
			was = reportIn(before, n.ID)
		}
		earlier.Nodes = append(earlier.Nodes, node.NodeStatus{ID: n.ID, NodeReport: was})
	}
	return earlier
}

// reportIn returns what a node has said of itself in a status, or nil.
func reportIn(s *node.Status, id partition.NodeID) *node.NodeReport {
	for _, n := range s.Nodes {
		if n.ID == id {
			return n.NodeReport
		}
	}
	return nil
}

// anyStatus asks a node for the status of its cluster. If the node does not answer, anyStatus asks the nodes
// that answered the last time.
func anyStatus(ctx context.Context, c *client.Client, last *node.Status) (s *node.Status, err error) {
	clients := []*client.Client{c}
	for _, n := range last.Nodes {
		if other := c.At(n.Address); n.Answers && other != nil {
			clients = append(clients, other)
		}
	}
	for _, c := range clients {
		within, cancel := context.WithTimeout(ctx, topTimeout)
		_, s, err = fetchStatus(within, c)
		cancel()
		if err == nil {
			return s, nil
		}
	}
	return nil, err
}

// showTop shows one picture, with the load since before. On a terminal it takes the place of the picture
// before. fault is why s is not news; nil if it is.
func (p *program) showTop(s, before *node.Status, fault error) error {
	d := p.newPicture()
	if fault != nil {
		d.paint(red, fmt.Sprintf("no node responds, so this status is stale: %s\n", describe(fault, false)))
	}
	d.addSummary(s)
	d.addNodes(s, before)
	d.addUsage(&s.Usage)
	d.drawn.WriteByte('\n')
	if _, isTerminal := p.stdout.(*screen); isTerminal {
		// Each line ends by clearing what was there before, and the last one what is below.
		text := strings.ReplaceAll(d.drawn.String(), "\n", "\x1b[K\n")
		d.drawn.Reset()
		d.drawn.WriteString("\x1b[H" + text + "\x1b[J")
	}
	return d.printOn(p.stdout)
}

// addUsage adds the keys with the most requests, and the clients with the most connections.
func (d *picture) addUsage(u *httpapi.Usage) {
	var keys, clients []string
	for _, k := range u.HotKeys {
		key := httpapi.AppendLine(nil, []byte(cmp.Or(k.Key, string(k.Key64))))
		keys = append(keys, fmt.Sprintf("%s %.0f/s", shortened(string(key)), k.Rate))
	}
	for _, c := range u.Clients {
		clients = append(clients, fmt.Sprintf("%s (%d)", strings.TrimSpace(c.Name+" "+c.Address), c.Connections))
	}
	d.addList("hot keys", keys)
	d.addList("clients", clients)
}

// addList adds a line with as many of the entries as fit.
func (d *picture) addList(title string, entries []string) {
	line := title + ":"
	for _, entry := range entries {
		if len(line)+len(entry)+len(" ,") > d.page.width {
			break
		}
		line += " " + entry + ","
	}
	if entries != nil {
		fmt.Fprintln(d.text, strings.TrimSuffix(line, ","))
	}
}

// workload is what a node, or several, have done between two looks at them.
type workload struct {
	known         bool
	reads, writes requestLoad
}

type requestLoad struct {
	rate, failed float64  // a second
	answers      []uint64 // by latency, as in node.Status
}

// loadSince returns what a node has done since an earlier status.
func loadSince(before *node.Status, n *node.NodeStatus) workload {
	was := reportIn(before, n.ID)
	if n.NodeReport == nil || was == nil || !was.Started.Equal(n.Started) || !n.At.After(was.At) {
		return workload{}
	}
	since := func(kind string) requestLoad {
		now, then := cmp.Or(n.Requests[kind], new(httpapi.Load)), cmp.Or(was.Requests[kind], new(httpapi.Load))
		seconds := n.At.Sub(was.At).Seconds()
		l := requestLoad{
			rate:   float64(now.Requests-then.Requests) / seconds,
			failed: float64(now.Failed-then.Failed) / seconds,
		}
		for i, count := range now.Buckets {
			if i < len(then.Buckets) {
				count -= then.Buckets[i]
			}
			l.answers = append(l.answers, count)
		}
		return l
	}
	return workload{known: true, reads: since("read"), writes: since("write")}
}

// add adds the load of another node. The sum is known only if both are, or it would look too small.
func (l *workload) add(other *workload) {
	l.known = l.known && other.known
	l.reads.add(&other.reads)
	l.writes.add(&other.writes)
}

func (l *requestLoad) add(other *requestLoad) {
	l.rate += other.rate
	l.failed += other.failed
	for i, count := range other.answers {
		if i == len(l.answers) {
			l.answers = append(l.answers, 0)
		}
		l.answers[i] += count
	}
}

// columns returns the load for a table.
func (l *workload) columns(latencies []float64) string {
	if !l.known {
		return "-\t-\t-\t-\t-"
	}
	return fmt.Sprintf("%.0f\t%s\t%.0f\t%s\t%.0f",
		l.reads.rate, l.reads.p99(latencies), l.writes.rate, l.writes.p99(latencies), l.reads.failed+l.writes.failed)
}

// p99 returns the time within which 99 of 100 requests were answered.
func (l *requestLoad) p99(latencies []float64) string {
	all := uint64(0)
	for _, count := range l.answers {
		all += count
	}
	if all == 0 {
		return "-"
	}
	within := uint64(0)
	for i, limit := range latencies {
		if within += l.answers[i]; 100*within >= 99*all {
			return "<" + time.Duration(limit*float64(time.Second)).String()
		}
	}
	return "longer"
}
