package data

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/objstore"
	"pipelinedht/cmd/dht/repository"
	"pipelinedht/httpapi/client/tempfile"
	"pipelinedht/httpapi/record/backupfile"
)

// maxClockSkew is how far --at may be in the future, because the time may come from another machine's clock.
const maxClockSkew = time.Minute

// backupSource is the backup that dht restore or dht export --from reads: a file, or a point of a repository.
type backupSource struct {
	*cli.Program
	source string // the file or repository, as shown in messages
	at     timeOrAgeFlag

	// selectPoint sets the remaining fields.
	point          string // time of the selected restore point; "" for a file
	hasOtherPoints bool
	// beforeLoss is set if the cluster lost data before the selected restore point. It is the time of the last point
	// that precedes the most recent such loss.
	beforeLoss string
}

func (s *backupSource) addAtFlag(f cli.FlagGroup) {
	f.Var(&s.at, "at", "use the last restore point at or before `TIME`: 2026-12-26T14:05:00Z, 10m for ten minutes ago, or latest")
}

// openFile opens the backup so that it can be read twice. A pipe is spooled to a temporary file.
func (s *backupSource) openFile() (*spooledFile, error) {
	in, err := s.OpenInput(s.source, "a backup")
	if err != nil {
		return nil, err
	}
	if file, ok := in.(*os.File); ok {
		if info, err := file.Stat(); err != nil || info.Mode().IsRegular() {
			return &spooledFile{file: file}, nil
		}
	}

	spool, err := tempfile.Create("", "dht-restore-")
	if err != nil {
		return nil, errors.Join(err, in.Close())
	}
	return &spooledFile{file: spool, pipe: in}, nil
}

// verifyFile reads and checks the whole backup, so that no key of a corrupt file is used.
func (s *backupSource) verifyFile(file *spooledFile) (backupfile.Source, error) {
	count := s.NewKeyCounter()
	defer count.Progress.Clear()
	if file.pipe == nil {
		count.Fraction = cli.FractionRead(file.file)
	}

	file.onRead = func() {
		if count.IsDue() {
			count.Show("verifying the backup")
		}
	}
	defer func() { file.onRead = nil }()

	b, err := backupfile.OpenFile(file)
	if file.spoolErr != nil {
		return nil, fmt.Errorf("cannot write a temporary copy of the backup to verify it: %w; set TMPDIR to a directory with more space", file.spoolErr)
	}
	if err != nil {
		return nil, s.fail(err)
	}
	return b, nil
}

// fail describes an error that has ended the command before it used any key of the backup.
func (s *backupSource) fail(err error) error {
	return fmt.Errorf("%s: %w; nothing was written", s.source, err)
}

// openStore opens the repository. It takes no lock, so a backup can run concurrently.
func (s *backupSource) openStore() (objstore.Store, error) {
	store, err := objstore.Open(s.source, objstore.Options{Notify: func(message string) { s.Warnf("%s", message) }})
	if err == nil {
		s.source = store.String()
	}
	return store, err
}

// selectPoint finds the restore point that --at selects, and prints its time and any warnings.
func (s *backupSource) selectPoint(ctx context.Context, store objstore.Store) (repository.Point, error) {
	points, err := repository.List(ctx, store)
	if err == nil && len(points) == 0 {
		err = repository.CheckLayout(ctx, store)
	}
	if err != nil {
		return repository.Point{}, err
	}
	point, err := repository.Find(points, s.at.Time)
	if err != nil {
		return repository.Point{}, err
	}

	if s.at.isGiven() {
		err = s.checkNotInFuture(point)
	} else {
		err = checkNoLoss(points)
	}
	if err != nil {
		return repository.Point{}, err
	}

	s.point = point.Time.Format(repository.TimeFormat)
	s.hasOtherPoints = len(points) > 1
	s.Warnf("using the restore point of %s", s.point)
	s.warnOfLosses(points, point)
	return point, nil
}

// checkNotInFuture rejects a time that has not come yet. It is probably a local time written with a Z, and would select
// a point that already includes the mistake to undo. A point's own time is accepted, whatever this machine's clock says.
func (s *backupSource) checkNotInFuture(selected repository.Point) error {
	now := time.Now()
	if s.at.Sub(now) <= maxClockSkew || s.at.Sub(selected.Time) <= maxClockSkew {
		return nil
	}
	return fmt.Errorf("--at %s is in the future, so check its time zone: the current time is %s", s.at.text, now.UTC().Format(time.RFC3339))
}

// checkNoLoss returns an error if the latest point may lack keys that an earlier point has, because the cluster lost
// them. Only the user knows whether they have been restored since. The points of a former cluster do not count, because
// the user has accepted its replacement with dht backup --full.
func checkNoLoss(points []repository.Point) error {
	for i, after := range slices.Backward(points) {
		if after.Loss == repository.Replaced {
			break
		}
		if before, ok := repository.BeforeLoss(points, i); ok {
			return fmt.Errorf("%s between the restore points of %s and %s, so the latest point may lack keys. "+
				"Choose a point: --at %[2]s has the lost keys, and --at latest is right once they have been restored", after.Loss.Clause(),
				before.Time.Format(repository.TimeFormat), after.Time.Format(repository.TimeFormat))
		}
	}
	return nil
}

// warnOfLosses warns about each data loss that precedes the selected point, and suggests the last point before that
// loss.
func (s *backupSource) warnOfLosses(points []repository.Point, selected repository.Point) {
	for i, p := range points {
		if before, ok := repository.BeforeLoss(points, i); ok {
			s.beforeLoss = before.Time.Format(repository.TimeFormat)
			s.Warnf("warning: %s before this restore point, so the point may lack keys. "+
				"If those keys had not yet been restored when the point was taken, use --at %s",
				p.Loss.Clause(), s.beforeLoss)
		}
		if p.ID == selected.ID {
			return
		}
	}
}

// openPoint verifies all objects that a restore point needs, showing progress, and returns a reader for its keys with
// the prefix.
func (s *backupSource) openPoint(ctx context.Context, store objstore.Store, point repository.Point, prefix string) (*repository.Reader, error) {
	count := s.NewKeyCounter()
	defer count.Progress.Clear()
	reader, err := repository.Open(ctx, store, point, repository.OpenOptions{Prefix: prefix, Progress: showVerified(count)})
	if err != nil {
		return nil, fmt.Errorf("%w; dht restore --check shows which points can be restored", err)
	}
	return reader, nil
}

// narrow returns the prefix of the keys that are both wanted and covered by the backup, or an error if there are none.
func (s *backupSource) narrow(wanted, covered string) (string, error) {
	switch {
	case strings.HasPrefix(wanted, covered):
		return wanted, nil
	case !strings.HasPrefix(covered, wanted):
		return "", fmt.Errorf("%s has only the keys%s, so it has no keys%s; nothing was written",
			s.source, cli.PrefixPhrase(covered), cli.PrefixPhrase(wanted))
	}
	s.Warnf("this backup has only the keys%s", cli.PrefixPhrase(covered))
	return covered, nil
}

func (s *backupSource) warnIfLeft(left bool) {
	if left {
		s.Warnf("warning: this backup was taken from a node that had left its cluster, so it has only the keys that the node kept")
	}
}
