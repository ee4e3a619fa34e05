package httpapi

import (
	"net/http"
	"net/url"
	"strconv"

	"pipelinedht/partition"
	"pipelinedht/partition/excerpt"
)

// A client that gives up on a batch cannot tell whether a frozen node or the network will still deliver it. To bound
// that time, the client reads the cluster's clock from GET /dht/clock, and sends the batch with ?deadline=. No primary
// accepts one of its writes after the deadline.

const clockRoute = "/dht/clock"

// clockReading is the response to GET /dht/clock.
type clockReading struct {
	Microseconds partition.Time `json:"microseconds"`
}

func (s *Server) showClock(w http.ResponseWriter, r *http.Request) error {
	r, err := expectCluster(w, r, s.service)
	if err != nil {
		return err
	}
	now, err := s.service.Time(r.Context(), callerOf(s.service, r))
	if err != nil {
		return err
	}

	w.Header().Set("Cache-Control", "no-store")
	return s.limiter.writeJSON(w, r, clockReading{now})
}

// parseDeadline returns the deadline parameter of a batch, or 0 if it is absent.
func parseDeadline(query url.Values) (partition.Time, error) {
	if !query.Has("deadline") {
		return 0, nil
	}
	deadline, err := strconv.ParseUint(query.Get("deadline"), 10, 63)
	if err != nil || deadline == 0 {
		return 0, httpErrorf(http.StatusBadRequest, "deadline=%s: give a time in microseconds, on the clock that GET %s shows",
			excerpt.Of(query.Get("deadline")), clockRoute)
	}
	return partition.Time(deadline), nil
}
