package client_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

// summarize joins the keys in order, each followed by its value unless that is "v".
func summarize(records map[string]record.Record) (text string) {
	for _, key := range slices.Sorted(maps.Keys(records)) {
		text += key + strings.TrimPrefix(string(records[key].Value), "v")
	}
	return text
}

// streamingClient returns a Client whose watches get these events, 10 ms apart, and then nothing more.
func streamingClient(t *testing.T, events []string) *client.Client {
	return fakeServerClient(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/db" {
			fmt.Fprint(w, `{}`)
			return
		}
		for _, event := range events {
			fmt.Fprintln(w, event)
			w.(http.Flusher).Flush()
			time.Sleep(10 * time.Millisecond)
		}
		<-r.Context().Done()
	})
}

func TestFollowingPrefixNeverYieldsPartialOrUnchangedSnapshot(t *testing.T) {
	put := func(partition int, key string) string {
		return fmt.Sprintf(`{"event":"put","partition":%d,"key":%q,"value":"v","etag":"7"}`, partition, key)
	}
	const synced = `{"event":"synced","id":"c1-7"}`
	events := []string{
		synced, put(1, "a"), put(1, "b"), put(2, "c"), put(2, "c"), synced,
		`{"event":"reset","partition":1}`, put(1, "b"), synced,
		`{"event":"delete","partition":2,"key":"c"}`,
		`{"event":"reset"}`, put(2, "d"), synced, put(2, "e"),
		`{"event":"put","partition":2,"key":"e","value":"+","etag":"8"}`,
	}

	for turnTime, want := range map[time.Duration][]string{
		0:           {"", "a", "ab", "abc", "bc", "b", "d", "de", "de+"},
		time.Second: {"", "de+"},
	} {
		simulated(t, func(t *testing.T) {
			c := streamingClient(t, events)
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			var got []string
			var last error
			for records, err := range c.Follow(ctx, "") {
				last = err
				if err == nil {
					got = append(got, summarize(records))
					time.Sleep(turnTime)
				}
			}
			if !slices.Equal(got, want) || !errors.Is(last, context.DeadlineExceeded) {
				t.Errorf("turns of %v: got %q, %v, want %q", turnTime, got, last, want)
			}

			for range c.Follow(t.Context(), "") {
				break // the simulation fails if this leaves a goroutine behind
			}
			time.Sleep(time.Second)
		})
	}
}

// A new checkpoint is news without changes, and must not replace the changes that the loop has not read yet.
func TestSlowFollowKeepsUnreadChangesWhenCheckpointArrives(t *testing.T) {
	simulated(t, func(t *testing.T) {
		c := streamingClient(t, []string{
			`{"event":"synced","id":"c1-7"}`, `{"event":"put","partition":1,"key":"a","value":"v","etag":"8"}`, `{"event":"synced","id":"c1-8"}`,
		})

		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		var got []string
		for records, err := range c.Follow(ctx, "") {
			if err == nil {
				got = append(got, summarize(records))
				time.Sleep(time.Second)
			}
		}
		if want := []string{"", "a"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
