package chaos

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"pipelinedht/cmd/dht/objstore"
	"pipelinedht/cmd/dht/repository"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record/backupfile"
	"pipelinedht/partition/notify"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

// maxPointPause bounds the random pause between two restore points.
const maxPointPause = 5 * time.Second

// restorePoints adds restore points to a real repository, and checks each against a full backup of the same cut (a
// consistent view of all partitions). No command produces both, so the workload calls the code behind dht backup
// directly. One goroutine owns it until the workload stops.
type restorePoints struct {
	dir    string
	prefix string
	bank   *bank

	points, increments, failed int
	changed, held              int // total keys in the increments, and in the matching full backups
	violations, failures       findings

	inPieces  int           // number of full restore points that were built in pieces
	isFilling bool          // a piecewise full backup is unfinished
	fullTime  time.Duration // duration of the last full backup

	latest *checkedPoint
	sample *checkedPoint // a random restore point taken while the workload ran
}

// checkedPoint is a verified restore point and its contents.
type checkedPoint struct {
	repository.Point
	state savedState
}

func (w *workload) newRestorePoints() *restorePoints {
	p := &restorePoints{dir: filepath.Join(w.dir, "repository"), bank: w.bank}
	if w.hasLargeDataSet {
		p.prefix = hotPrefix
	}
	return p
}

// addPoints adds restore points through random nodes until ctx is done. Attempts may fail during faults.
func (w *workload) addPoints(ctx context.Context, c *clients.Client) {
	for notify.Sleep(ctx, time.Duration(c.Rand.Int64N(int64(maxPointPause)))) {
		w.withRandomMember(c.Rand, func(allowed context.Context, m *member) {
			ctx, cancel := contextOfBoth(ctx, allowed)
			defer cancel()

			if _, err := w.points.add(ctx, m); err != nil && ctx.Err() == nil {
				w.points.failed++
				w.points.failures.addf("through %s: %v", m.Name, err)
			}
			if c.Rand.IntN(max(w.points.points, 1)) == 0 {
				w.points.sample = w.points.latest
			}
			if err := w.points.addPieces(ctx, m, c.Rand); err != nil && ctx.Err() == nil {
				w.points.failures.addf("a piece through %s: %v", m.Name, err)
			}
		})
	}
}

// cutRecorder is a repository.Cluster that takes a full backup of each cut (a consistent view of all partitions) before
// the repository reads it. The restore point is later compared with that backup.
type cutRecorder struct {
	client *client.Client
	file   bytes.Buffer // full backup of the latest cut
	took   time.Duration
}

// OpenCut implements repository.Cluster.
func (r *cutRecorder) OpenCut(ctx context.Context, options client.CutOptions) (*client.Cut, error) {
	cut, err := r.client.OpenCut(ctx, options)
	if err != nil {
		return nil, err
	}
	r.file.Reset()
	if _, err := cut.Backup(ctx, &r.file, client.BackupOptions{}); err != nil {
		cut.Close()
		return nil, err
	}
	r.took = time.Since(cut.Time)
	return cut, nil
}

// add creates a restore point and verifies it. It returns an error only if no point was created; a mismatch is recorded
// as a violation.
func (p *restorePoints) add(ctx context.Context, through *member) (added repository.Added, err error) {
	store, err := objstore.Open(p.dir, objstore.Options{Create: true})
	if err != nil {
		return added, err
	}
	defer store.Close()
	writer, err := repository.NewWriter(ctx, store)
	if err != nil {
		return added, err
	}
	defer writer.Close()
	recorder := &cutRecorder{client: client.New(*through.listenAddr.Load())}
	defer recorder.client.Close()

	options := repository.AddOptions{Prefix: p.prefix}
	added, err = writer.Add(ctx, recorder, options)
	p.isFilling = errors.Is(err, repository.ErrNeedsPieces)
	if p.isFilling {
		added, err = writer.AddIncrement(ctx, recorder, options)
	}
	if err != nil {
		return added, err
	}

	state, err := comparePoint(store, added.Point, recorder.file.Bytes())
	if err != nil {
		p.violations.addf("the restore point %s: %v", added.ID, err)
		return added, nil
	}
	if p.prefix == "" {
		p.bank.recordBackup(state.records(), nil)
	}

	p.latest = &checkedPoint{added.Point, state}
	p.points++
	p.fullTime = recorder.took
	if _, err := os.Stat(filepath.Join(p.dir, filepath.Dir(added.ID), "pieces")); err == nil && added.Full {
		p.inPieces++
	}
	if !added.Full {
		p.increments++
		p.changed += added.Keys
		p.held += len(state)
	}
	return added, nil
}

// comparePoint reads a restore point as dht restore does, and returns an error if it differs from the full backup in
// file.
func comparePoint(store objstore.Store, point repository.Point, file []byte) (savedState, error) {
	full, err := backupfile.OpenFile(bytes.NewReader(file))
	if err != nil {
		return nil, fmt.Errorf("the full backup of its cut: %w", err)
	}
	want, err := readState(full)
	if err != nil {
		return nil, fmt.Errorf("the full backup of its cut: %w", err)
	}

	reader, err := repository.Open(context.Background(), store, point, repository.OpenOptions{})
	if err != nil {
		return nil, err
	}
	defer reader.Close()
	got, err := readState(reader)
	if err != nil {
		return nil, err
	}
	return got, got.compare(want)
}

// checkPoints checks that an incremental backup succeeds after the faults, and reports the results for all restore
// points.
func (r *run) checkPoints() {
	p := r.workload.points
	through := r.cluster.members[0]
	ctx, cancel := context.WithTimeout(context.Background(), fullReadTimeout)
	defer cancel()

	random := rand.New(rand.NewPCG(1, 0))
	r.awaitBackup("increment", func() error {
		added, err := p.add(ctx, through)
		if errors.Is(err, repository.ErrNeedsPieces) {
			return errors.Join(err, p.addPieces(ctx, through, random))
		}
		if err == nil && added.Full {
			return errors.New("the point is full: " + added.WhyFull)
		}
		return err
	})

	for _, text := range p.failures {
		r.log("a restore point failed at %s", text)
	}
	r.Points, r.Increments = p.points, p.increments
	r.recordResult(p.violations, fmt.Sprintf("%d restore points equal the full backup of their cut; %d were increments, with %d of %d keys; "+
		"%d were made in pieces; %d failed",
		p.points, p.increments, p.changed, p.held, p.inPieces, p.failed))
}

// checkExactRestore verifies the repository and restores the cluster to a random restore point. It overwrites the data,
// so it must run after the other workload checks.
func (r *run) checkExactRestore() {
	p := r.workload.points
	through := r.cluster.members[0]
	point := cmp.Or(p.sample, p.latest)
	if point == nil {
		return // checkPoints has already reported the reason
	}

	for _, flags := range [][]string{{"--check"}, {"--exact", "--yes", "--at", point.Time.Format(repository.TimeFormat)}} {
		args := append([]string{"restore", p.dir, "--addr", through.Address()}, flags...)
		result := harness.ExecWithTimeout(r.t, fullReadTimeout, "", args...)
		if result.Exit != 0 {
			r.violation("dht %s: %+v", strings.Join(args, " "), result)
			return
		}
		r.log("dht restore %s: %s", flags[0], strings.TrimSpace(result.Stdout))
	}

	got, err := listState(through.Address(), p.prefix)
	if err == nil {
		err = got.withoutVersions().compare(point.state.withoutVersions())
	}
	if err != nil {
		r.violation("after an exact restore of %s: %v", point.ID, err)
	}
}
