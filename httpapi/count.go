package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"pipelinedht/partition"
)

// keyCounter is a Table that can count keys without listing them.
type keyCounter interface {
	// Count counts the keys of a listing, and passes each partial count to add, one call at a time. If it
	// cannot count in this cluster, it returns errors.ErrUnsupported before the first call.
	Count(ctx context.Context, l partition.Listing, add func(keys int) error) error
}

const (
	// countsAtOnce limits the counts under way. Each keeps all primaries busy, and listings wait behind it.
	countsAtOnce = 8
	// countHeartbeat is how often a count that makes progress sends a space, so that clients and proxies do not
	// time out. Readers of numbers and of JSON skip it.
	countHeartbeat = 5 * time.Second
)

// serveCount answers GET /db?count. A number on a line is valid in all forms of a listing.
func (s *lists) serveCount(w http.ResponseWriter, r *http.Request, l partition.Listing, out *listingWriter) error {
	w.Header().Set("Content-Type", out.contentType())
	if r.Method == http.MethodHead {
		return nil
	}
	if err := acquire(r.Context(), s.counts, 1); err != nil {
		return err
	}
	defer s.counts.Release(1)
	total, lastSent := 0, time.Now()
	add := func(keys int) error {
		if total += keys; time.Since(lastSent) < countHeartbeat {
			return nil
		}
		if !out.client.begun {
			w.Header().Set("X-Accel-Buffering", "no") // or nginx holds the spaces back
		}
		lastSent, out.client.room, out.client.left = time.Now(), 0, 0
		if _, err := out.client.send([]byte{' '}); err != nil {
			return err
		}
		return http.NewResponseController(w).Flush()
	}
	err := errors.ErrUnsupported
	if counter, ok := s.table.(keyCounter); ok {
		err = counter.Count(r.Context(), l, add)
	}
	if errors.Is(err, errors.ErrUnsupported) {
		err = s.countPages(r.Context(), l, add)
	}
	fmt.Fprintln(out.buf, total)
	return out.end(err)
}

// countPages counts by listing, for a cluster that has nodes of an earlier release.
func (s *lists) countPages(ctx context.Context, l partition.Listing, add func(keys int) error) error {
	var cluster partition.ClusterID
	for first := true; first || l.After != nil; first = false {
		page, err := s.readPage(ctx, l, first)
		if err != nil {
			return err
		}
		if !first && page.Cluster != cluster {
			return errMoved
		}
		if err := add(len(page.Items)); err != nil {
			return err
		}
		l.After, cluster = page.Next, page.Cluster
	}
	return nil
}
