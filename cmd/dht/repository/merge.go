package repository

import (
	"bytes"
	"cmp"
	"container/heap"
	"context"
	"fmt"
	"io"

	"pipelinedht/httpapi/record/backupfile"
)

// merger merges the increments' sorted runs with the records of the full backup, one partition at a time. For each key,
// the newest record wins.
type merger struct {
	ctx       context.Context
	runs      *runFile
	emit      backupfile.LineFunc
	isStarted []bool    // indexed by partition
	cursors   []*cursor // newest run first; reused for each partition

	partition int
	isWhole   bool       // the runs include a complete snapshot of this partition, so skip the full backup's records
	open      cursorHeap // the cursors that have not ended
	lastKey   []byte
	line      []byte
}

func newMerger(ctx context.Context, runs *runFile, partitions int, emit backupfile.LineFunc) *merger {
	return &merger{ctx: ctx, runs: runs, emit: emit, isStarted: make([]bool, partitions), partition: noPartition}
}

// add merges the next record of the full backup.
func (m *merger) add(key, line []byte, snapshot *backupfile.Marker) error {
	if *snapshot.Partition != m.partition {
		if err := m.start(*snapshot.Partition); err != nil {
			return err
		}
	}

	for len(m.open) > 0 && bytes.Compare(m.open[0].key, key) <= 0 {
		if err := m.step(); err != nil {
			return err
		}
	}

	if m.isWhole {
		return nil
	}
	if isNewest, err := m.visitKey(key); !isNewest {
		return err
	}
	return m.emit(line, snapshot)
}

// finish emits the remaining records. That includes the partitions for which add received no record of the full backup,
// and progress is called before each of these.
func (m *merger) finish(progress func(partition int)) error {
	for p, isStarted := range m.isStarted {
		if isStarted {
			continue
		}
		progress(p)
		if err := m.start(p); err != nil {
			return err
		}
	}
	return m.drain()
}

// start finishes the current partition, and opens the runs of partition p.
func (m *merger) start(p int) error {
	if err := m.drain(); err != nil {
		return err
	}

	newest := m.runs.newest[p]
	m.isStarted[p] = true
	m.partition = p
	m.isWhole = newest.isWhole
	m.lastKey = m.lastKey[:0]

	for age, run := 0, newest.extent; run.size > 0; age++ {
		if age == len(m.cursors) {
			m.cursors = append(m.cursors, newCursor(age))
		}
		previous, err := m.cursors[age].open(m.runs, run)
		if err == nil {
			err = m.advance(m.cursors[age])
		}
		if err != nil {
			return err
		}
		run = previous
	}
	return nil
}

func (m *merger) drain() error {
	for len(m.open) > 0 {
		if err := m.step(); err != nil {
			return err
		}
	}
	return m.ctx.Err()
}

// step pops the lowest key of the runs, and emits its record unless it is superseded or a delete.
func (m *merger) step() error {
	c := heap.Pop(&m.open).(*cursor)
	isNewest, err := m.visitKey(c.key)
	if err != nil {
		return err
	}

	if isNewest && c.lineBytes > 0 {
		m.line, err = c.readLine(m.line)
		if err != nil {
			return err
		}
		if err := m.emit(m.line, &backupfile.Marker{Event: "snapshot", Partition: new(m.partition), Time: new(c.time)}); err != nil {
			return err
		}
	}
	return m.advance(c)
}

// visitKey reports whether this is the first occurrence of key, which is its newest record. It fails if keys are out of
// order.
func (m *merger) visitKey(key []byte) (isNewest bool, err error) {
	order := bytes.Compare(key, m.lastKey)
	if order < 0 || len(key) == 0 {
		return false, fmt.Errorf("the chain is invalid: the keys of partition %d are out of order", m.partition)
	}
	m.lastKey = append(m.lastKey[:0], key...)
	return order > 0, nil
}

// advance moves a cursor to its next key, and pushes it onto the heap unless its run has ended.
func (m *merger) advance(c *cursor) error {
	err := c.next()
	if err == io.EOF {
		return nil
	}
	if err == nil {
		heap.Push(&m.open, c)
	}
	return err
}

// cursorHeap is a min-heap of cursors, ordered by key and then newest first.
type cursorHeap []*cursor

func (h cursorHeap) Len() int      { return len(h) }
func (h cursorHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *cursorHeap) Push(c any)   { *h = append(*h, c.(*cursor)) }

func (h cursorHeap) Less(i, j int) bool {
	return cmp.Or(bytes.Compare(h[i].key, h[j].key), h[i].age-h[j].age) < 0
}

func (h *cursorHeap) Pop() any {
	last := len(*h) - 1
	c := (*h)[last]
	*h = (*h)[:last]
	return c
}
