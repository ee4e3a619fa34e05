package chaos

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/backupfile"
	"pipelinedht/tests/harness"
)

// expirySlack is how much two readings of a key's expiry may differ. A node may be frozen while it reports the expiry,
// and the TTL clock lags after a boot with a wrong clock. The tree workload's TTLs differ by days, so wrong TTLs are
// still detected.
const expirySlack = time.Minute

// savedState holds the contents of a backup or a cluster, by key.
type savedState map[string]savedValue

type savedValue struct {
	value, mediaType string
	version          uint64
	expiry           time.Time // zero if the key has no TTL
}

// String implements fmt.Stringer.
func (v savedValue) String() string {
	if v == (savedValue{}) {
		return "missing"
	}
	return fmt.Sprintf("%.30q of type %q, version %d, expiry %s", v.value, v.mediaType, v.version, v.expiry.Format(time.RFC3339))
}

func (v savedValue) equals(other savedValue) bool {
	if v.expiry.Sub(other.expiry).Abs() > expirySlack {
		return false
	}
	return v.value == other.value && v.mediaType == other.mediaType && v.version == other.version
}

// mayHaveExpired reports whether the value may legitimately be missing. Even a consistent backup omits keys that expire
// before they are read.
func (v savedValue) mayHaveExpired() bool {
	return !v.expiry.IsZero() && time.Until(v.expiry) < expirySlack
}

// add adds r, whose TTL is relative to the time at. A duplicate key is an error.
func (s savedState) add(r record.Record, at time.Time) error {
	if _, isKnown := s[r.Key]; isKnown {
		return fmt.Errorf("%q is there twice", r.Key)
	}
	v := savedValue{value: string(r.Value), mediaType: r.Type, version: r.Version}
	if r.TTL != 0 {
		v.expiry = at.Add(r.TTL)
	}
	s[r.Key] = v
	return nil
}

func readState(source backupfile.Source) (savedState, error) {
	state := make(savedState)
	return state, source.Records(func(line []byte, snapshot *backupfile.Marker) error {
		r, err := record.Parse(line)
		if err != nil {
			return err
		}
		return state.add(r, *snapshot.Time)
	})
}

// listState lists the cluster's current keys and values under prefix.
func listState(address, prefix string) (savedState, error) {
	ctx, cancel := context.WithTimeout(context.Background(), fullReadTimeout)
	defer cancel()
	c := client.New(address)
	defer c.Close()
	state := make(savedState)
	for r, err := range c.List(ctx, client.Listing{Prefix: prefix, Values: true}) {
		if err != nil {
			return nil, err
		}
		if err := state.add(r, time.Now()); err != nil {
			return nil, err
		}
	}
	return state, nil
}

// compare returns an error unless s equals want. Keys that may have expired can be missing from either.
func (s savedState) compare(want savedState) error {
	both := maps.Clone(s)
	maps.Copy(both, want)

	var wrong []string
	for key, either := range both {
		got, isPresent := s[key]
		wanted, isWanted := want[key]
		isRight := either.mayHaveExpired()
		if isPresent && isWanted {
			isRight = got.equals(wanted)
		}
		if !isRight {
			wrong = append(wrong, key)
		}
	}

	if len(wrong) == 0 {
		return nil
	}
	key := slices.Min(wrong)
	return fmt.Errorf("%d of %d keys are wrong: %q is %v, want %v", len(wrong), len(both), key, s[key], want[key])
}

func (s savedState) withoutVersions() savedState {
	clone := make(savedState, len(s))
	for key, v := range s {
		v.version = 0
		clone[key] = v
	}
	return clone
}

func (s savedState) records() (all []harness.Record) {
	for key, v := range s {
		all = append(all, harness.Record{Key: key, Value: v.value})
	}
	return all
}
