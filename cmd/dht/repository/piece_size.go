package repository

import (
	"context"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/httpapi/client"
)

// This file decides whether a full backup must be split into pieces, and where each piece ends. Both decisions use the
// observed progress, because neither the data size nor the rate that the nodes allow is known in advance.

const (
	// maxPieceBytes is the size at which a piece stops adding partitions.
	maxPieceBytes = 1 << 30
	// To decide whether to split a full backup, its total size and duration are extrapolated once it has written
	// sampleBytes and has run for PieceTime/sampleTimeShare.
	sampleBytes     = 256 << 10
	sampleTimeShare = 8
	// oneStepGrace is how long an unsplit full backup may exceed PieceTime, so that a small backup is not split just
	// because the machine is busy.
	oneStepGrace = 10 * time.Second
)

// meteredWriter counts the bytes written. Other goroutines may read the count.
type meteredWriter struct {
	out  io.Writer
	size atomic.Int64
}

// Write implements io.Writer.
func (w *meteredWriter) Write(p []byte) (int, error) {
	w.size.Add(int64(len(p)))
	return w.out.Write(p)
}

// backUpIfSmall writes a full backup in one step. It aborts with ErrNeedsPieces if the backup is likely to exceed the
// size or time limit of one piece.
func backUpIfSmall(ctx context.Context, data cutData, out io.Writer, o AddOptions) (keys int, err error) {
	limited, abort := context.WithTimeout(ctx, o.PieceTime+oneStepGrace)
	defer abort()

	start := time.Now()
	metered := &meteredWriter{out: out}
	checkProgress := func(done, total, keys int) {
		o.report(done, total, keys)

		elapsed := time.Since(start)
		size := metered.size.Load()
		share := float64(done) / float64(total)
		hasSample := size >= sampleBytes && elapsed >= o.PieceTime/sampleTimeShare
		isTooLarge := elapsed.Seconds()/share > o.PieceTime.Seconds() || float64(size)/share > maxPieceBytes
		if hasSample && isTooLarge && 2*done < total {
			abort()
		}
	}

	keys, err = data.Backup(limited, metered, client.BackupOptions{TempDir: o.TempDir, Progress: checkProgress})
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return 0, ErrNeedsPieces
	}
	return keys, err
}

// pieceWriter implements backupfile.Piece, and records the saved partitions in the piece's manifest.
type pieceWriter struct {
	meteredWriter
	options  AddOptions
	manifest *manifest
	earlier  partitionSet
	start    time.Time

	firstPartition sync.Once // sets deadline and maxSize
	deadline       time.Time
	maxSize        int64
}

func newPieceWriter(out io.Writer, m *manifest, o AddOptions) *pieceWriter {
	return &pieceWriter{out: out, options: o, manifest: m, earlier: slices.Clone(m.Fill.Has), start: time.Now()}
}

// Lacks implements backupfile.Piece.
func (w *pieceWriter) Lacks(partition int) bool { return !w.earlier.has(partition) }

// HasRoom implements backupfile.Piece. A piece adds at least one new partition. It allows at least as much time and
// space for new partitions as it spent on changes to earlier ones, so the backup finishes however fast clients write.
func (w *pieceWriter) HasRoom() bool {
	isFirst := false
	w.firstPartition.Do(func() {
		isFirst = true
		changes := w.size.Load()
		w.maxSize = changes + max(maxPieceBytes, changes)
		w.deadline = time.Now().Add(max(w.options.PieceTime, time.Since(w.start)))
	})
	return isFirst || (time.Now().Before(w.deadline) && w.size.Load() < w.maxSize)
}

// Took implements backupfile.Piece.
func (w *pieceWriter) Took(partition, keys int) {
	fill := w.manifest.Fill
	fill.Has.add(partition)
	fill.Keys += keys
	w.options.report(fill.Has.len(), w.manifest.Partitions, fill.Keys)
}
