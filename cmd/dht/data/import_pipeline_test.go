package data

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/importfile"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

// rowsPerBatch is how many rows of importRows make a batch.
const rowsPerBatch = 4

// slowCluster executes each batch after a random delay. An operation's Version is its line.
type slowCluster struct {
	t        *testing.T
	failAt   int // the line at which a request breaks
	capacity int // if not 0, more requests at a time are refused
	refusal  error
	refuseAt int // the request that starts with this line gets errProxy
	isProxy  bool

	mu       sync.Mutex
	open     int
	mostOpen int
	written  []int // the lines, in the order of their effect
}

var (
	errProxy  = &client.Error{Unknown: true, Status: http.StatusServiceUnavailable}
	errBroken = &client.Error{Unknown: true, Status: http.StatusBadGateway}
)

func (c *slowCluster) batch(_ context.Context, ops iter.Seq[record.Operation]) iter.Seq2[record.Answer, error] {
	return func(yield func(record.Answer, error) bool) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.open++
		defer func() { c.open-- }()
		c.mostOpen = max(c.mostOpen, c.open)
		if c.capacity != 0 && c.open > c.capacity {
			yield(record.Answer{}, c.refusal)
			return
		}

		for op := range ops {
			c.mu.Unlock()
			time.Sleep(time.Duration(1 + rand.New(rand.NewPCG(op.Version, 1)).IntN(1000)))
			c.mu.Lock()

			line := int(op.Version)
			if line == c.refuseAt {
				c.refuseAt = 0
				yield(record.Answer{}, errProxy)
				return
			}
			if line == c.failAt {
				c.failAt = 0
				yield(record.Answer{}, errBroken)
				return
			}
			if op.Value[0] != byte(line) {
				c.t.Errorf("line %d has the value of line %d", line, op.Value[0])
			}
			c.written = append(c.written, line)
			yield(record.Answer{Status: http.StatusOK, Record: op.Record}, nil)
		}
	}
}

func (c *slowCluster) reachesNode(context.Context) bool { return !c.isProxy }

// importRows imports puts of distinct keys, as change leaves them, and returns up to which line all is reported.
func (c *slowCluster) importRows(count int, change func(line int, op *record.Operation)) (reported int, err error) {
	synctest.Test(c.t, func(t *testing.T) {
		p := newPipeline(t.Context(), c.batch, c.reachesNode, func(at importfile.Position, result *record.Answer) {
			reported++
			if at.Line != reported || int(result.Version) != reported {
				t.Errorf("result %d is that of line %d, and reported for %v", reported, result.Version, at)
			}
		})
		defer p.wait()

		buffer := make([]byte, importBatchBytes/rowsPerBatch, importBatchBytes)
		for line := 1; line <= count && err == nil; line++ {
			buffer[0] = byte(line)
			row := importfile.Row{Line: line}
			row.Op.Record = record.Record{Key: strconv.Itoa(line), Value: buffer, Version: uint64(line)}
			change(line, &row.Op)
			err = p.add(&row)
		}
		if err == nil {
			err = p.flush()
		}
		if err == nil && (reported != count || len(c.written) != count || len(p.lastOp) > 0) {
			t.Errorf("of %d rows, %d are reported, %d written, and %d kept", count, reported, len(c.written), len(p.lastOp))
		}
	})
	return reported, err
}

func unchanged(int, *record.Operation) {}

func TestPipelineSendsOnlyLastOfRepeatedPlainPuts(t *testing.T) {
	var sent, reported []string
	batch := func(_ context.Context, ops iter.Seq[record.Operation]) iter.Seq2[record.Answer, error] {
		return func(yield func(record.Answer, error) bool) {
			for op := range ops {
				sent = append(sent, string(op.Value))
				yield(record.Answer{Status: http.StatusOK, Record: op.Record}, nil)
			}
		}
	}
	p := newPipeline(t.Context(), batch, nil, func(at importfile.Position, result *record.Answer) {
		reported = append(reported, fmt.Sprintf("%d%s", at.Line, result.Key))
	})

	for i, op := range []record.Operation{
		{Key: "a"},
		{Key: "b"},
		{Key: "a"}, // replaces line 1
		{Key: "a", IfMatch: "*"},
		{Key: "a"},
		{Key: "a"},             // replaces line 5
		{Key: "b", Type: "\n"}, // fails, so line 2 must be written
	} {
		op.Value = []byte(strconv.Itoa(i + 1))
		if err := p.add(&importfile.Row{Line: i + 1, Op: op}); err != nil {
			t.Fatal(err)
		}
	}

	err := p.flush()
	if got, want := fmt.Sprint(sent, reported, err), "[3 2 4 6 7] [1a 2b 3a 4a 5a 6a 7b] <nil>"; got != want {
		t.Errorf("the lines sent, the lines reported and the error: got %s, want %s", got, want)
	}
}

func TestPipelineKeepsOrderPerKey(t *testing.T) {
	c := &slowCluster{t: t}
	random := rand.New(rand.NewPCG(1, 1))
	keys := make(map[int]string)

	_, err := c.importRows(250, func(line int, op *record.Operation) {
		op.Key = fmt.Sprint(random.IntN(15), line%rowsPerBatch) // no key repeats within a batch
		keys[line] = op.Key
	})

	if err != nil || c.mostOpen != maxBatchesInFlight {
		t.Errorf("got %v, with up to %d requests at a time", err, c.mostOpen)
	}
	last := make(map[string]int)
	for _, line := range c.written {
		if last[keys[line]] > line {
			t.Errorf("line %d has overwritten line %d", line, last[keys[line]])
		}
		last[keys[line]] = line
	}
}

func TestPipelineReportsOnlyLinesBeforeFirstFailure(t *testing.T) {
	for line := 1; line <= 30; line += 3 {
		c := &slowCluster{t: t, failAt: line}

		reported, err := c.importRows(30, unchanged)

		if !errors.Is(err, errBroken) || reported != line-1 {
			t.Errorf("failure at line %d: got %v after line %d", line, err, reported)
		}
	}
}

func TestImportStopsPipeliningAtFirstWriteThatDependsOnStoredValue(t *testing.T) {
	const first = 18
	for _, special := range []record.Operation{{Op: "add"}, {Op: "restore"}, {IfMatch: "7"}, {IfNoneMatch: "*"}, {KeepTTL: true}} {
		c := &slowCluster{t: t}

		_, err := c.importRows(40, func(line int, op *record.Operation) {
			if line == first {
				put := *op
				*op = special
				op.Record = put.Record
			}
		})

		if err != nil || c.written[first-1] != first || !slices.IsSorted(c.written[first-1:]) {
			t.Errorf("%+v: got %v, and the order %v", special, err, c.written)
		}
	}
}

func TestPipelineSendsLargeValuesOneAtATime(t *testing.T) {
	c := &slowCluster{t: t}

	_, err := c.importRows(10, func(_ int, op *record.Operation) { op.Value = op.Value[:importBatchBytes] })

	if err != nil || c.mostOpen != 1 {
		t.Errorf("got %v, with up to %d requests at a time", err, c.mostOpen)
	}
}

func TestPipelineCompletesWhenNodeLimitsConcurrency(t *testing.T) {
	for _, refusal := range []error{&client.Error{Status: http.StatusServiceUnavailable}, &client.Error{Status: http.StatusTooManyRequests}} {
		for capacity := 1; capacity < maxBatchesInFlight; capacity++ {
			c := &slowCluster{t: t, capacity: capacity, refusal: refusal}

			_, err := c.importRows(28, unchanged)

			if err != nil || c.mostOpen <= capacity {
				t.Errorf("capacity %d: got %v, with up to %d requests at a time", capacity, err, c.mostOpen)
			}
		}
	}
}

func TestPipelineIsSerialBehindProxy(t *testing.T) {
	c := &slowCluster{t: t, isProxy: true, capacity: 1, refusal: errProxy}

	_, err := c.importRows(28, unchanged)

	if err != nil || c.mostOpen != 1 {
		t.Errorf("got %v, with up to %d requests at a time", err, c.mostOpen)
	}
}

func TestPipelineDoesNotRetryBatchWithUnknownOutcome(t *testing.T) {
	c := &slowCluster{t: t, refuseAt: rowsPerBatch + 1}

	reported, err := c.importRows(12, unchanged)

	if !errors.Is(err, errProxy) || reported != rowsPerBatch {
		t.Errorf("got %v after line %d", err, reported)
	}
}

func TestImportReportsFailureWhileInputIsBlocked(t *testing.T) {
	const rows = 4 * rowsPerBatch
	var text strings.Builder
	for line := 1; line <= rows; line++ {
		fmt.Fprintf(&text, `{"key":"%d","etag":"%[1]d","value":"\u%04[1]x%s"}`+"\n", line, strings.Repeat("v", importBatchBytes/rowsPerBatch))
	}
	text.WriteString(`{"key":"cut`)

	synctest.Test(t, func(t *testing.T) {
		stalled, producer := io.Pipe()
		defer producer.Close()
		c := &slowCluster{t: t, failAt: rows}
		p := &cli.Program{Stdout: io.Discard, Stderr: io.Discard, LookupEnv: func(string) (string, bool) { return "", false }}
		i := &importer{p: p, count: p.NewKeyCounter(), duplicates: importfile.NewDuplicates()}
		i.rows = newPipeline(t.Context(), c.batch, c.reachesNode, i.acknowledge)
		i.sorter = newSorter(i.rows, func() []int { return []int{0} })
		if err := i.open(io.MultiReader(strings.NewReader(text.String()), stalled), importfile.Options{}); err != nil {
			t.Fatal(err)
		}

		err := i.write(t.Context())

		if !errors.Is(err, errBroken) || i.succeeded() == 0 || i.count.Failed != 0 {
			t.Errorf("got %v, and %d failed rows", err, i.count.Failed)
		}
	})
}

func TestInterruptedImportCountsLaterBatchesAndResumesBeforeTheGap(t *testing.T) {
	later := &importBatch{
		ops: make([]record.Operation, 1), rows: []batchRow{{position: importfile.Position{Line: 9}}},
		results: []record.Answer{{Status: http.StatusOK}}, done: make(chan struct{}),
	}
	close(later.done)
	i := &importer{source: &importfile.Source{Format: importfile.Records, Plain: true}, plural: "lines"}
	i.count = (&cli.Program{Stderr: t.Output()}).NewKeyCounter()
	i.rows = &pipeline{report: i.acknowledge, inFlight: []*importBatch{later}}
	i.sorter = &sorter{pipeline: i.rows, report: i.acknowledge, finishedTo: importfile.Position{Line: 1}}
	i.acknowledge(importfile.Position{Line: 1}, &record.Answer{Status: http.StatusOK})

	const want = "all lines up to 1 are done, and some later ones: resume with tail -n +2; the import stopped: rejected"
	if got := i.interrupted(errors.New("rejected")); got.Error() != want || i.succeeded() != 2 {
		t.Errorf("got %q with %d lines done, want %q with 2", got, i.succeeded(), want)
	}
}
