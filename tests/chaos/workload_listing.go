package chaos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
)

// reader is a client that reads all keys with their values.
type reader struct {
	kind  string // "list" or "backup"
	query string // a query substring that identifies the reader's long requests
	read  func() ([]harness.Record, error)
}

// newLister returns a client that lists all keys with their values.
func (s *faultState) newLister(address string) *reader {
	client := harness.NewClient(address)
	return &reader{"list", "values", func() ([]harness.Record, error) { return client.List("") }}
}

// newBackup returns a reader that runs dht backup. The peers are hidden from the command, so all its requests go
// through address.
func (s *faultState) newBackup(address string) *reader {
	return &reader{"backup", "snapshot", func() ([]harness.Record, error) {
		front, stop := harness.HidePeers(address)
		defer stop()
		return harness.Backup(context.Background(), front, s.dir, "--consistent=false") // backUpBank tests the default
	}}
}

// readRepeatedly reads all keys in a loop, until ctx is done and at least one result was complete. It returns an error
// if a result that looked complete is wrong, or if none completes in time.
func (s *faultState) readRepeatedly(ctx context.Context, r *reader) error {
	start := time.Now()
	complete, truncated := 0, 0
	defer func() { s.log("%d times a %s was complete, %d times it was truncated", complete, r.kind, truncated) }()

	for ctx.Err() == nil || complete == 0 {
		called := s.history.Now()
		written := s.once.snapshot()
		records, err := r.read()

		var corrupt harness.CorruptError
		switch {
		case errors.As(err, &corrupt):
			return err
		case err == nil:
			complete++
			if err := s.checkComplete(r, called, written, records); err != nil {
				return err
			}
		case time.Since(start) > fullReadTimeout:
			return fmt.Errorf("no complete %s in %v: %w", r.kind, fullReadTimeout, err)
		default:
			truncated++
			<-time.After(failureBackoff)
		}
	}
	return nil
}

// checkComplete verifies a listing or backup that returned no error. written holds the outcomes of the write-once keys
// as of the start of the read. Keys that are checked for linearizability go into the history as reads.
func (s *faultState) checkComplete(r *reader, called time.Duration, written map[string]writeOutcome, records []harness.Record) error {
	byKey := make(map[string]harness.Record)
	var violations []string
	for _, rec := range records {
		if isHidden(rec.Key) {
			violations = append(violations, "it has a hidden key")
		}
		if _, duplicates := byKey[rec.Key]; duplicates {
			violations = append(violations, rec.Key+" is there twice")
		}
		byKey[rec.Key] = rec
		if isWrittenOnce(rec.Key) && rec.Value != valueOf(rec.Key) {
			violations = append(violations, rec.Key+" has another value than was written")
		}
	}

	for key, outcome := range written {
		if _, found := byKey[key]; outcome == acknowledged && !found {
			violations = append(violations, key+" is missing")
		}
		delete(byKey, key)
	}

	// Each register, present or not, enters the history as a read that began with the listing.
	for _, key := range s.history.Keys() {
		if _, found := byKey[key]; !found {
			byKey[key] = harness.Record{}
		}
	}
	for key, rec := range byKey {
		if !isRegister(key) {
			continue // only registers have a history
		}
		out := lincheck.Output{Found: rec.ETag != "", Value: rec.Value}
		if out.Found {
			out.Tag = strconv.Quote(rec.ETag)
		}
		s.history.Record(faultClient, lincheck.Input{Kind: lincheck.Read, Key: key, Node: "a " + r.kind}, out, called)
	}

	if len(violations) > 0 {
		slices.Sort(violations)
		return fmt.Errorf("a %s of %d keys looked complete, but %d are wrong: %.300q", r.kind, len(records), len(violations), violations)
	}
	return nil
}
