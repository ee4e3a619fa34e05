package rpc

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"pipelinedht/partition"
)

// A decoded error must never promise more than the sender did. A false "nothing took effect" would get a write
// executed twice.
func TestErrorKeepsKindAndText(t *testing.T) {
	for _, c := range []struct {
		name   string
		err    error
		kind   error
		text   string
		commit partition.Seq
	}{
		{"with detail", fmt.Errorf("%w: partition 3 has 1 of 2", partition.ErrUnavailable), partition.ErrUnavailable, "partition 3 has 1 of 2", 0},
		{"not the primary", partition.ErrNotPrimary, partition.ErrNotPrimary, partition.ErrNotPrimary.Error(), 0},
		{"old ID, with the commit sequence", partition.ErrOldID, partition.ErrOldID, partition.ErrOldID.Error(), 1 << 40},
		{"unknown", partition.ErrUnknown, partition.ErrUnknown, partition.ErrUnknown.Error(), 0},
		{"unknown before what promises more", errors.Join(partition.ErrUnavailable, partition.ErrUnknown), partition.ErrUnknown, "", 0},
		{"of no kind", errors.New("of no kind"), partition.ErrUnknown, "of no kind", 0},
		{"long text is cut", errors.New(strings.Repeat("x", 5000)), partition.ErrUnknown, strings.Repeat("x", maxErrorText), 0},
		{"text that is not UTF-8", errors.New("\xff\xfe"), partition.ErrUnknown, partition.ErrUnknown.Error(), 0},
	} {
		var got Write
		err := DecodeResponse(&got, join(EncodeResponse(&Write{Outcome: partition.Outcome{Commit: c.commit}}, c.err)))
		if !errors.Is(err, c.kind) || !strings.Contains(err.Error(), c.text) || got.Outcome.Commit != c.commit {
			t.Errorf("%s: got %v (commit %d), want %v with %q (commit %d)", c.name, err, got.Outcome.Commit, c.kind, c.text, c.commit)
		}
		for _, other := range errorKinds[1:] {
			if other != c.kind && errors.Is(err, other) {
				t.Errorf("%s: %v also is %v", c.name, err, other)
			}
		}
	}

	if err := DecodeResponse(new(Write), join(EncodeResponse(new(Write), partition.ErrNoSpace))); !errors.Is(err, partition.ErrNoSpace) {
		t.Errorf("no space: got %v", err)
	}
}

// The texts have none of the causes' own words, so only the codes can tell them.
func TestErrorKeepsItsCauseWhateverItsText(t *testing.T) {
	for _, cause := range errorCauses {
		sent := &remoteError{kind: partition.ErrUnavailable, cause: cause, text: "reworded"}
		err := DecodeResponse(new(Write), join(EncodeResponse(new(Write), sent)))
		if !errors.Is(err, cause) || !errors.Is(err, partition.ErrUnavailable) {
			t.Errorf("got %#v, want ErrUnavailable with the cause %q", err, cause)
		}
	}
}

func TestMalformedResponseIsUnknownOutcome(t *testing.T) {
	for _, body := range [][]byte{nil, {}, {0}, {0, 0}, {1}, {9, 0}, {255, 255, 255}, append(join(EncodeResponse(new(Write), nil)), 0)} {
		if err := DecodeResponse(new(Write), body); !errors.Is(err, partition.ErrUnknown) {
			t.Errorf("response %x: got %v", body, err)
		}
	}
}
