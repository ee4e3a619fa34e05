package data

import (
	"context"
	"errors"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/objstore"
	"pipelinedht/cmd/dht/repository"
	"pipelinedht/httpapi/client"
)

const (
	// minPieceTime is the shortest time budget for a piece, a separately saved part of a full backup. Each piece needs
	// a new cut (a consistent view of the partitions), so this must stay well above the one second that nodes require
	// between cuts.
	minPieceTime = 2 * time.Second
	// maxPieceTime is the longest time budget for a piece of a full backup. It limits the work that an interruption
	// loses, and how long nodes must retain overwritten values.
	maxPieceTime = 30 * time.Second
	// progressStep is the progress of a background full backup, in per cent, between two log lines.
	progressStep = 10
)

// pieceTime returns the time budget for one piece, a separately saved part of a full backup. It aims for half of
// --every, so that a full backup that fits into one piece does not delay the next restore point.
func (r *repositoryBackup) pieceTime() time.Duration {
	if r.every == 0 {
		return maxPieceTime
	}
	return min(max(r.every/2, minPieceTime), maxPieceTime)
}

// fill saves the pieces of a full backup in the foreground, and shows progress on a terminal.
func (r *repositoryBackup) fill(ctx context.Context) error {
	progress := r.startProgress(r.client)
	defer progress.clear()

	options := r.addOptions()
	options.Progress = progress.show
	options.Retrying = func(cause error) {
		progress.clear()
		r.warnAboutPieceRetry(cause)
	}
	return r.writer.Fill(ctx, r.client, options)
}

// startFill adds the pieces of a full backup in the background. The result goes to r.filled.
func (r *repositoryBackup) startFill(ctx context.Context) {
	c := *r.client // copy the client, because each restore point overwrites r.client.Waits
	c.Waits = func(cause error) { r.Warnf("the full backup is waiting: %s", cli.DescribeError(cause, false)) }
	options := r.addOptions()
	options.Progress = r.progressLogger()
	options.Retrying = r.warnAboutPieceRetry

	filled := make(chan error, 1)
	r.filled = filled
	go func() { filled <- r.keepFilling(ctx, &c, options) }()
}

// keepFilling saves the remaining pieces of a full backup, and retries after errors. It returns early if ctx is done,
// the repository's lock is lost, or the backup does not match the repository.
func (r *repositoryBackup) keepFilling(ctx context.Context, c *client.Client, options repository.AddOptions) error {
	for {
		err := r.writer.Fill(ctx, c, options)
		if err == nil || ctx.Err() != nil || errors.Is(err, objstore.ErrLockLost) {
			return err
		}

		r.Warnf("a piece of the full backup has failed, trying again in %v: %s", r.pieceTime(), cli.DescribeError(err, false))
		select {
		case <-time.After(r.pieceTime()):
		case <-ctx.Done():
		}
		if errors.Is(err, repository.ErrMismatch) {
			return err // the next restore point shows whether the mismatch persists
		}
	}
}

func (r *repositoryBackup) progressLogger() func(partitions, total, keys int) {
	logged := 0
	return func(partitions, total, _ int) {
		percent := 100 * partitions / total
		if step := percent / progressStep; step != logged {
			logged = step
			r.Warnf("the full backup has read %d %% of the partitions", percent)
		}
	}
}

func (r *repositoryBackup) warnAboutPieceRetry(cause error) {
	r.Warnf("restarting a piece of the full backup: %s", cli.DescribeError(cause, false))
}
