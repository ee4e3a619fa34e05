package data

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/objstore"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/backupfile"
)

// fromBackup implements dht export --from. It verifies the backup before it prints any key.
func (e *export) fromBackup(ctx context.Context) error {
	ctx, stop := cli.Interruptible(ctx) // an export that a signal kills cannot print exportFailedLine
	defer stop()
	if objstore.IsLocation(e.source) {
		return describeInterruption(ctx, e.fromRepository(ctx))
	}
	return describeInterruption(ctx, e.fromFile(ctx))
}

func (e *export) fromFile(ctx context.Context) error {
	file, err := e.openFile()
	if err != nil {
		return err
	}
	defer file.close()
	if e.at.isGiven() {
		return fmt.Errorf("%w: --at is for a repository, and %s is a single file: dht restore --check shows its time", cli.ErrUsage, e.source)
	}

	var b backupfile.Source
	verified := make(chan error, 1)
	go func() { // a read from a pipe cannot be cancelled
		var err error
		b, err = e.verifyFile(file)
		verified <- err
	}()
	select {
	case err = <-verified:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return err
	}
	return e.print(ctx, b)
}

func (e *export) fromRepository(ctx context.Context) error {
	store, err := e.openStore()
	if err != nil {
		return err
	}
	defer store.Close()

	point, err := e.selectPoint(ctx, store)
	if err != nil {
		return e.fail(err)
	}
	reader, err := e.openPoint(ctx, store, point, e.listing.Prefix)
	if err != nil {
		return e.fail(err)
	}
	defer reader.Close()
	return e.print(ctx, reader)
}

func (e *export) print(ctx context.Context, b backupfile.Source) error {
	e.warnIfLeft(b.Summary().Left)
	prefix, err := e.narrow(e.listing.Prefix, b.Summary().Prefix)
	if err != nil {
		return err
	}

	printed, err := e.PrintRecords(e.listing, liveRecords(ctx, b, prefix))
	if err != nil || printed > 0 {
		return err
	}
	e.Noticef("the backup has no keys%s", cli.PrefixPhrase(prefix))
	return e.RejectGlob(prefix, "export --from "+shell.Quote(e.source))
}

var errStopped = errors.New("the caller wants no more records")

// liveRecords yields the records with the prefix that were alive at the time of the backup, with their TTLs at that time.
// A record's saved TTL counts from the time of its snapshot, which is earlier if it comes from an earlier restore point.
func liveRecords(ctx context.Context, b backupfile.Source, prefix string) iter.Seq2[record.Record, error] {
	at := b.Summary().Time.Truncate(time.Second) // as the times of snapshots are
	return func(yield func(record.Record, error) bool) {
		err := b.Records(func(line []byte, snapshot *backupfile.Marker) error {
			if err := ctx.Err(); err != nil {
				return err
			}
			r, err := record.Parse(line)
			if err != nil || !strings.HasPrefix(r.Key, prefix) {
				return err
			}

			if r.TTL != 0 {
				left := r.TTL - max(0, at.Sub(*snapshot.Time))
				if left < 0 {
					return nil
				}
				r.TTL = max(left, time.Second) // 0 would mean no expiry
			}
			if !yield(r, nil) {
				return errStopped
			}
			return nil
		})
		if err != nil && !errors.Is(err, errStopped) {
			yield(record.Record{}, err)
		}
	}
}
