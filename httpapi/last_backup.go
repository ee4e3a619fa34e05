package httpapi

import (
	"context"
	"net/http"
	"time"

	"pipelinedht/partition/excerpt"
)

const lastBackupRoute = "/dht/last-backup"

// maxBackupInterval keeps the arithmetic on intervals from overflowing.
const maxBackupInterval = 10 * 365 * 24 * time.Hour

// BackupRecorder is a Cluster that knows when it was last backed up, for its status and metrics.
//
// Errors: partition's ErrUnavailable (nothing changed) and ErrUnknown.
type BackupRecorder interface {
	// RecordBackup records a whole restore point. every is the interval between points; 0 leaves it unchanged.
	RecordBackup(ctx context.Context, at time.Time, every time.Duration) error
	// ForgetBackup clears the record, so that no further point is expected.
	ForgetBackup(ctx context.Context) error
}

func (s *Server) serveLastBackup(w http.ResponseWriter, r *http.Request) error {
	r, err := expectCluster(w, r, s.service)
	if err != nil {
		return err
	}
	cluster, ok := s.cluster.(BackupRecorder)
	if !ok {
		return httpErrorf(http.StatusNotImplemented, "this server does not record backups")
	}
	if r.Method == http.MethodDelete {
		if _, err := parseQuery(r); err != nil {
			return err
		}
		return cluster.ForgetBackup(r.Context())
	}
	at, every, err := parseLastBackup(r)
	if err != nil {
		return err
	}
	return cluster.RecordBackup(r.Context(), at, every)
}

func parseLastBackup(r *http.Request) (at time.Time, every time.Duration, err error) {
	query, err := parseQuery(r, "at", "every")
	if err != nil {
		return at, 0, err
	}
	at, err = time.Parse(time.RFC3339, query.Get("at"))
	if err != nil || at.Unix() <= 0 {
		return at, 0, httpErrorf(http.StatusBadRequest, "at=%q: give a time such as 2026-12-26T14:05:00Z", excerpt.Of(query.Get("at")))
	}
	if !query.Has("every") {
		return at, 0, nil
	}
	every, err = time.ParseDuration(query.Get("every"))
	if err != nil || every < time.Second || every > maxBackupInterval {
		return at, 0, httpErrorf(http.StatusBadRequest, "every=%q: give a second to ten years, such as 1m or 24h", excerpt.Of(query.Get("every")))
	}
	return at, every, nil
}
