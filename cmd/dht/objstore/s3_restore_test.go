package objstore_test

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/dht/objstore"
	"pipelinedht/cmd/dht/repository"
	"pipelinedht/httpapi/record/backupfile"
)

const storedRepository = "../repository/testdata/format-1"

// readLastPoint makes the reads of a restore.
func readLastPoint(ctx context.Context, store objstore.Store) (records []string, err error) {
	points, err := repository.List(ctx, store)
	if err != nil {
		return nil, err
	}
	reader, err := repository.Open(ctx, store, points[len(points)-1], repository.OpenOptions{})
	if err != nil {
		return nil, err
	}
	defer reader.Close()

	err = reader.Records(func(line []byte, _ *backupfile.Marker) error {
		records = append(records, string(line))
		return nil
	})
	return records, err
}

func TestRestoreSurvivesOutageDuringEachDownload(t *testing.T) {
	dir, err := objstore.Open(storedRepository, objstore.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	want, err := readLastPoint(t.Context(), dir)
	if err != nil || len(want) == 0 {
		t.Fatalf("the directory has %q, %v", want, err)
	}

	objstore.WithBreakingBucket(t, os.DirFS(storedRepository), 4*time.Minute, func(t *testing.T, bucket objstore.Store) {
		if got, err := readLastPoint(t.Context(), bucket); err != nil || !slices.Equal(got, want) {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	})
}

func TestRestoreFailsOnLongOutageWithoutReportingCorruption(t *testing.T) {
	objstore.WithBreakingBucket(t, os.DirFS(storedRepository), time.Hour, func(t *testing.T, bucket objstore.Store) {
		if _, err := readLastPoint(t.Context(), bucket); err == nil || !strings.HasPrefix(err.Error(), "read s3://") {
			t.Errorf("got %v, want a failed read", err)
		}
	})
}
