package chaos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/harness"
)

// reader is a client that reads all keys with their values.
type reader struct {
	what  string // it reads
	query string // a part of the query of its longest requests
	read  func() ([]harness.Record, error)
}

// newLister returns a client that lists all keys with their values.
func (s *scene) newLister(address string) *reader {
	client := harness.NewClient(address)
	return &reader{"list", "values", func() ([]harness.Record, error) { return client.List("") }}
}

// newBackup returns a client that runs dht backup, only through that address.
func (s *scene) newBackup(address string) *reader {
	return &reader{"backup", "snapshot", func() ([]harness.Record, error) {
		front, stop := harness.HidePeers(address)
		defer stop()
		return harness.Backup(front, s.dir)
	}}
}

// readAgain reads everything again and again until the fault is over and at least one answer was complete.
// The error says what is wrong with an answer that the client took for complete.
func (s *scene) readAgain(over context.Context, r *reader) error {
	begun := time.Now()
	complete, broken := 0, 0
	defer func() { s.log("%d times a %s was complete, %d times it broke off", complete, r.what, broken) }()
	for over.Err() == nil || complete == 0 {
		called, written := s.history.Now(), s.once.all()
		records, err := r.read()
		var damaged harness.CorruptError
		switch {
		case errors.As(err, &damaged):
			return err
		case err == nil:
			complete++
			if err := s.judgeComplete(r, called, written, records); err != nil {
				return err
			}
		case time.Since(begun) > readWithin:
			return fmt.Errorf("no complete %s in %v: %w", r.what, readWithin, err)
		default:
			broken++
			<-time.After(failedPause)
		}
	}
	return nil
}

// judgeComplete checks an answer that a client took for complete. written has the keys that are written once,
// with what was known of them when the client began. For each register the history notes a read.
func (s *scene) judgeComplete(r *reader, called time.Duration, written map[string]fate, records []harness.Record) error {
	there := make(map[string]harness.Record)
	var wrong []string
	for _, one := range records {
		if _, twice := there[one.Key]; twice {
			wrong = append(wrong, one.Key+" is there twice")
		}
		if there[one.Key] = one; isWrittenOnce(one.Key) && one.Value != valueOf(one.Key) {
			wrong = append(wrong, one.Key+" has another value than was written")
		}
	}
	for key, fate := range written {
		if _, found := there[key]; fate == acknowledged && !found {
			wrong = append(wrong, key+" is missing")
		}
		delete(there, key)
	}
	for _, key := range s.history.Keys() {
		if _, found := there[key]; !found {
			there[key] = harness.Record{}
		}
	}
	for key, one := range there {
		if !isRegister(key) {
			continue // hot, or written meanwhile
		}
		out := lincheck.Output{Found: one.ETag != "", Value: one.Value}
		if out.Found {
			out.Tag = strconv.Quote(one.ETag)
		}
		s.history.Record(faultClient, lincheck.Input{Kind: lincheck.Read, Key: key, Node: "a " + r.what}, out, called)
	}
	if len(wrong) > 0 {
		slices.Sort(wrong)
		return fmt.Errorf("a %s of %d keys ended well, but %d are wrong: %.300q", r.what, len(records), len(wrong), wrong)
	}
	return nil
}
