package router

import (
	"slices"
	"testing"
	"testing/synctest"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

func TestDeletePrefixSkipsPartitionsOnlyIfListingHasFoundAllKeys(t *testing.T) {
	const partitions = 8
	all := []partition.ID{0, 1, 2, 3, 4, 5, 6, 7}
	key := []byte("t/1")
	items := []partition.Listed{{Key: key}}
	for name, c := range map[string]struct {
		listing []reply
		want    []partition.ID
	}{
		"no key":            {[]reply{replyWith(new(rpc.List), nil)}, nil},
		"one key":           {[]reply{pageWith(string(key))}, []partition.ID{partition.Of(key, partitions)}},
		"a further page":    {[]reply{replyWith(&rpc.List{Page: partition.Page{Items: items, Next: key}}, nil)}, all},
		"a locked key":      {[]reply{replyWith(&rpc.List{Skipped: [][]byte{key}}, nil), hang}, all},
		"a primary is slow": {[]reply{hang}, all},
	} {
		synctest.Test(t, func(t *testing.T) {
			net := &scriptedNet{replies: c.listing}
			if c.want != nil {
				net.replies = append(net.replies, replyWith(&rpc.DeleteStep{Finished: len(c.want)}, nil))
			}
			net.replies = append(net.replies, replyWith(&rpc.DeleteFence{Finished: partitions}, nil))
			m := mapWithPrimary(1, 2)
			m.Settings.Partitions, m.Rows = partitions, slices.Repeat(m.Rows, partitions)
			r, stop := startRouter(net, m)
			defer stop()
			r.cfg.TTLClock = func() (partition.Time, error) { return 2, nil }

			d := partition.PrefixDelete{Prefix: []byte("t/"), From: []byte("t/"), Issued: 1}
			_, err := r.DeletePrefix(t.Context(), &d)
			var visited []partition.ID
			for _, request := range net.sent {
				visited = append(visited, request.partitions...)
			}
			if err != nil || !d.Done || !slices.Equal(visited, c.want) || len(net.sent) != len(net.replies) {
				t.Errorf("%s: got %v and done=%t after %d calls with steps in %v, want %d calls with steps in %v",
					name, err, d.Done, len(net.sent), visited, len(net.replies), c.want)
			}
		})
	}
}

// Otherwise the next round would begin above keys that a partition has left.
func TestDeleteRoundKeepsLowestBoundOfItsSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := new(scriptedNet)
		for _, to := range []string{"t/5", "t/3", "t/4", ""} {
			net.replies = append(net.replies, replyWith(&rpc.DeleteStep{Finished: 1, To: []byte(to)}, nil))
		}
		r, stop := startRouter(net, mapWithPrimary(1, 2))
		defer stop()

		q := deleteRequest{r: r, state: &partition.PrefixDelete{Prefix: []byte("t/"), From: []byte("t/"), Issued: 1}}
		for _, want := range []string{"t/5", "t/3", "t/3", "t/3"} {
			if _, err := q.step(t.Context(), []partition.ID{0}); err != nil || string(q.state.To) != want {
				t.Errorf("got the bound %q and %v, want %q", q.state.To, err, want)
			}
		}
	})
}
