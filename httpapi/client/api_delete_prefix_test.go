package client_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
)

func TestDeletePrefixGivesUpAfterMinuteWithoutProgress(t *testing.T) {
	simulated(t, func(t *testing.T) {
		// Each request takes a second, and every 50th deletes a key, up to the 200th.
		requests := 0
		c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			deleted := 0
			if requests++; requests%50 == 0 && requests <= 200 {
				deleted = 1
			}
			time.Sleep(time.Second)
			fmt.Fprintf(w, `{"deleted":%d,"cursor":"%d"}`, deleted, requests)
		})

		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
		defer cancel()
		slowProgress := func(int64) { time.Sleep(2 * time.Minute) }
		deleted, err := c.DeletePrefix(ctx, "a/", slowProgress)
		expectKind(t, "delete", err, client.ErrUnknown)
		if deleted != 4 || requests != 261 {
			t.Errorf("got %d keys after %d requests, and %v; want 4 keys after 261 requests", deleted, requests, err)
		}
	})
}
