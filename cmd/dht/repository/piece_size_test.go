package repository

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi/client"
)

// pacedData is a cut of 100 equal partitions.
type pacedData struct {
	cutData
	bytes int
	each  time.Duration
}

func (d pacedData) Backup(ctx context.Context, out io.Writer, o client.BackupOptions) (int, error) {
	partition := make([]byte, d.bytes)
	for p := range 100 {
		select {
		case <-time.After(d.each):
		case <-ctx.Done():
			return 0, ctx.Err()
		}
		out.Write(partition)
		o.Progress(p+1, 100, 0)
	}
	return 0, nil
}

func TestOnlyLargeBackupIsSplitIntoPieces(t *testing.T) {
	const pieceTime = 8 * time.Second
	for name, c := range map[string]struct {
		data   pacedData
		want   error
		within time.Duration
	}{
		"fits":           {pacedData{bytes: 1 << 20, each: 70 * time.Millisecond}, nil, pieceTime},
		"a busy machine": {pacedData{bytes: 100, each: 150 * time.Millisecond}, nil, 2 * pieceTime},
		"too slow":       {pacedData{bytes: 1 << 20, each: 100 * time.Millisecond}, ErrNeedsPieces, time.Second},
		"too large":      {pacedData{bytes: 12 << 20, each: 50 * time.Millisecond}, ErrNeedsPieces, time.Second},
		"stalled":        {pacedData{each: time.Hour}, ErrNeedsPieces, pieceTime + oneStepGrace},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			_, err := backUpIfSmall(t.Context(), c.data, io.Discard, AddOptions{PieceTime: pieceTime})
			if err != c.want || time.Since(start) > c.within {
				t.Errorf("%s: got %v after %v of simulated time", name, err, time.Since(start))
			}
		})
	}
}

func TestTimeLimitOfBackupPieceGrowsWithTimeSpentCopyingChanges(t *testing.T) {
	for changes, want := range map[time.Duration]int{0: 5, time.Minute: 60} {
		synctest.Test(t, func(t *testing.T) {
			piece := newPieceWriter(io.Discard, &manifest{Fill: new(fillState)}, AddOptions{PieceTime: 5 * time.Second})
			time.Sleep(changes)

			taken := 0
			for ; taken <= want && piece.HasRoom(); taken++ {
				time.Sleep(time.Second)
			}

			if taken != want {
				t.Errorf("after changes for %v, it takes %d partitions, want %d", changes, taken, want)
			}
		})
	}
}
