package httpapi

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"pipelinedht/partition"
	"pipelinedht/partition/excerpt"
	"pipelinedht/partition/txn"
)

// /dht/backup opens, renews and releases the views of a consistent backup. They are read as snapshots (snapshot.go).

// openedBackup is the response to POST /dht/backup.
type openedBackup struct {
	ID    string   `json:"id"`
	Views []string `json:"views"` // by partition: the parameter view of its snapshot
}

func (s *Server) serveBackup(w http.ResponseWriter, r *http.Request) error {
	r, err := expectCluster(w, r, s.service)
	if err != nil {
		return err
	}
	var id txn.CutID
	if r.Method == http.MethodPost {
		_, err = parseQuery(r)
	} else {
		id, err = parseBackupID(r)
	}
	if err != nil {
		return err
	}
	cuts, err := s.service.Cuts(callerOf(s.service, r))
	switch {
	case err != nil:
		return err
	case r.Method == http.MethodPatch:
		return cuts.RenewCut(r.Context(), id)
	case r.Method == http.MethodDelete:
		return cuts.ReleaseCut(r.Context(), id)
	}
	cut, err := cuts.OpenCut(r.Context())
	if err != nil {
		return err
	}
	opened := openedBackup{ID: fmt.Sprintf("%016x", uint64(cut.ID))}
	for _, holder := range cut.Holders {
		opened.Views = append(opened.Views, fmt.Sprintf("%s-%016x", opened.ID, uint64(holder)))
	}
	return s.limiter.writeJSON(w, r, opened)
}

func parseBackupID(r *http.Request) (txn.CutID, error) {
	query, err := parseQuery(r, "id")
	if err != nil {
		return 0, err
	}
	id, ok := parseHexID(query.Get("id"))
	if !ok {
		return 0, httpErrorf(http.StatusBadRequest, `id=%s: give the "id" that POST /dht/backup has returned`, excerpt.Of(query.Get("id")))
	}
	return txn.CutID(id), nil
}

// parseView parses one of openedBackup.Views.
func parseView(text string) (view txn.View, ok bool) {
	cutText, holderText, _ := strings.Cut(text, "-")
	cut, cutOK := parseHexID(cutText)
	holder, holderOK := parseHexID(holderText)
	return txn.View{Cut: txn.CutID(cut), Holder: partition.NodeID(holder)}, cutOK && holderOK
}

func parseHexID(text string) (id uint64, ok bool) {
	id, err := strconv.ParseUint(text, 16, 64)
	return id, err == nil && id != 0 && len(text) == 16
}
