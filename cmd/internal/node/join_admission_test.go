package node

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/wire"
)

func TestJoinCompletesRetriesOrAbortsDependingOnResponses(t *testing.T) {
	type event struct {
		result  joinrpc.Result
		err     error
		contact string
		after   time.Duration
	}
	lost, notSent := errors.New("lost"), wire.ErrNotSent

	for _, tt := range []struct {
		name    string
		events  []event
		decided bool
		want    error
		next    joinrpc.Kind // the next request, if undecided
	}{
		{name: "added", events: []event{{result: joinrpc.Done}}, decided: true},
		{name: "added after a lost response", events: []event{{err: lost}, {result: joinrpc.Done}}, decided: true},
		{name: "refused at once", events: []event{{result: joinrpc.Refused}}, decided: true, want: admin.ErrConflict},
		{name: "refused before anything was sent", events: []event{{err: notSent}, {result: joinrpc.Refused}}, decided: true, want: admin.ErrConflict},
		{name: "departing", events: []event{{result: joinrpc.Departing}}, decided: true, want: errClusterChanged},
		{name: "one contact has moved", events: []event{{result: joinrpc.Moved}}, next: joinrpc.Add},
		{name: "all contacts have moved", events: []event{{result: joinrpc.Moved}, {result: joinrpc.Moved, contact: "b"}}, decided: true, want: errClusterChanged},
		{name: "no response", events: []event{{err: lost}}, next: joinrpc.Add},
		{name: "no response for long", events: []event{{err: lost, after: addTimeout + 1}}, next: joinrpc.Abort},
		{name: "nobody reached for long", events: []event{{err: notSent, after: addTimeout + 1}}, next: joinrpc.Add},
		{name: "refused with an earlier Add pending", events: []event{{err: lost}, {result: joinrpc.Refused}}, next: joinrpc.Abort},
		{name: "aborted", events: []event{{err: lost}, {result: joinrpc.Refused}, {result: joinrpc.Done}}, decided: true, want: admin.ErrConflict},
		{name: "too late to abort", events: []event{{err: lost}, {result: joinrpc.Refused}, {result: joinrpc.Added}}, decided: true},
		{name: "aborted by a former start", events: []event{{result: joinrpc.Aborted}}, decided: true, want: errRemovedByTarget},
		{name: "abort unknown", events: []event{{err: lost}, {result: joinrpc.Departing}, {result: joinrpc.Unknown}}, next: joinrpc.Abort},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				adm := newAdmission(datadir.JoinIntent{ID: 7, Membership: member.Record{Incarnation: 1}, Contacts: []string{"a", "b"}}, partition.NewestLevel, "", 1)
				var decided bool
				var result error
				for _, e := range tt.events {
					if e.contact == "" {
						e.contact = "a"
					}
					adm.nextRequest()
					decided, result = adm.handleResponse(e.contact, joinrpc.Response{Result: e.result}, e.err)
					time.Sleep(e.after)
				}

				switch {
				case decided != tt.decided, decided && !errors.Is(result, tt.want):
					t.Errorf("result: got %v, %v, want %v, %v", decided, result, tt.decided, tt.want)
				case !decided && adm.nextRequest().Kind != tt.next:
					t.Errorf("next request: got %s, want %s", adm.nextRequest().Kind, tt.next)
				}
			})
		})
	}
}
