package router

import (
	"errors"
	"testing"
	"testing/synctest"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

func pageWith(key string) reply {
	return replyWith(&rpc.List{Page: partition.Page{Items: []partition.Listed{{Key: []byte(key)}}}}, nil)
}

func TestListingRereadsDelayedPageALimitedNumberOfTimes(t *testing.T) {
	other, wanted := pageWith("other"), pageWith("wanted")
	for name, replies := range map[string][]reply{
		"no wait":            {wanted, other},
		"one wait":           {lost, lost, other, wanted, other},
		"every read waits":   {lost, other, lost, other, lost, other, lost, wanted, other},
		"the next one fails": {lost, wanted, lost},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, stop := startRouter(&scriptedNet{replies: replies}, mapWithPrimary(1, 2))
			defer stop()

			page, err := r.List(t.Context(), partition.Listing{Bytes: 1000})
			if err != nil || len(page.Items) != 1 || string(page.Items[0].Key) != "wanted" {
				t.Errorf("%s: got %+v, %v", name, page.Items, err)
			}
		})
	}
}

func TestRangeListingsAreNotSentToOlderNodes(t *testing.T) {
	for level, listings := range map[partition.Level][]partition.Listing{
		rpc.RangeLevel: {{Reverse: true}, {Before: []byte("k")}},
		rpc.FromLevel:  {{From: []byte("k")}, {From: []byte("k"), Reverse: true}},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := mapWithPrimary(1, 2)
			m.Level = level - 1
			net := &scriptedNet{replies: []reply{lost}}
			r, stop := startRouter(net, m)
			defer stop()

			for _, l := range listings {
				_, listErr := r.List(t.Context(), l)
				countErr := r.Count(t.Context(), l, nil)
				if !errors.Is(listErr, errors.ErrUnsupported) || !errors.Is(countErr, errors.ErrUnsupported) || len(net.sent) > 0 {
					t.Errorf("%+v: got %v and %v, after %d calls", l, listErr, countErr, len(net.sent))
				}
			}
		})
	}
}
