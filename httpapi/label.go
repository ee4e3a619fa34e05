package httpapi

import (
	"net/http"

	"pipelinedht/httpapi/errcode"
)

// A deployment started from copied data directories has the original's cluster ID and lists the original's addresses.
// Only the cluster label distinguishes the two. Responses that list addresses therefore include the label, and clients
// send it back when they use those addresses. As between nodes, an absent label matches any label.

const labelHeader = "DHT-Cluster-Label"

// checkLabel rejects a request that is meant for another deployment.
func (s *Server) checkLabel(r *http.Request) error {
	expected := r.Header.Get("Dht-Cluster-Label") // the canonical spelling saves an allocation
	if expected == "" || s.label == "" || expected == s.label {
		return nil
	}
	return codedErrorf(http.StatusMisdirectedRequest, errcode.WrongCluster,
		"this node belongs to another deployment, with the cluster label %q; nothing took effect", s.label)
}

func (s *Server) withLabel(h handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if s.label != "" {
			setHeader(w, labelHeader, s.label)
		}
		return h(w, r)
	}
}
