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

// This file decides where a piece ends, and whether a full backup needs pieces at all. Both go by what the backup
// observes, since neither the size of a prefix nor the rate that the nodes allow is known in advance.

const (
	// maxPieceBytes is the size from which a piece begins no further partition.
	maxPieceBytes = 1 << 30
	// A backup in one step is judged by its rate once it has stored sampleBytes, and run for a share of a piece's time.
	sampleBytes     = 256 << 10
	sampleTimeShare = 8
	// oneStepGrace is how much longer than a piece such a backup may take. A busy machine should not split small data.
	oneStepGrace = 10 * time.Second
)

// meteredWriter counts bytes for other goroutines.
type meteredWriter struct {
	out  io.Writer
	size atomic.Int64
}

// Write implements io.Writer.
func (w *meteredWriter) Write(p []byte) (int, error) {
	w.size.Add(int64(len(p)))
	return w.out.Write(p)
}

// backUpIfSmall writes a full backup in one step, or returns ErrNeedsPieces as soon as that proves larger than a piece.
func backUpIfSmall(ctx context.Context, data cutData, out io.Writer, o AddOptions) (keys int, err error) {
	limited, giveUp := context.WithTimeout(ctx, o.PieceTime+oneStepGrace)
	defer giveUp()

	start := time.Now()
	metered := &meteredWriter{out: out}
	judge := func(done, total, keys int) {
		o.report(done, total, keys)

		elapsed := time.Since(start)
		size := metered.size.Load()
		share := float64(done) / float64(total)
		hasSample := size >= sampleBytes && elapsed >= o.PieceTime/sampleTimeShare
		isTooLarge := elapsed.Seconds()/share > o.PieceTime.Seconds() || float64(size)/share > maxPieceBytes
		if hasSample && isTooLarge && 2*done < total {
			giveUp()
		}
	}

	keys, err = data.Backup(limited, metered, client.BackupOptions{TempDir: o.TempDir, Progress: judge})
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return 0, ErrNeedsPieces
	}
	return keys, err
}

// pieceWriter is the backupfile.Piece that fills in a manifest.
type pieceWriter struct {
	meteredWriter
	options  AddOptions
	manifest *manifest
	earlier  partitionSet
	start    time.Time

	firstPartition sync.Once // sets the two limits
	deadline       time.Time
	maxSize        int64
}

func newPieceWriter(out io.Writer, m *manifest, o AddOptions) *pieceWriter {
	return &pieceWriter{meteredWriter: meteredWriter{out: out}, options: o, manifest: m, earlier: slices.Clone(m.Fill.Has), start: time.Now()}
}

// Lacks implements backupfile.Piece.
func (w *pieceWriter) Lacks(partition int) bool { return !w.earlier.has(partition) }

// HasRoom implements backupfile.Piece. A piece takes at least one partition, and spends at least as much on new ones as
// it has spent on changes. So the backup ends, however fast clients write.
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
