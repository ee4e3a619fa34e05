package httpapi

import (
	"net/http"

	"pipelinedht/httpapi/errcode"
)

// A deployment that runs on copies of data directories has the cluster ID of the original, and lists its addresses.
// Only the label tells them apart. So the responses that list addresses carry it, and a client sends it back to those
// addresses. As between nodes, an absent label matches all.

const labelHeader = "DHT-Cluster-Label"

// checkLabel refuses a request that is meant for another deployment.
func (s *Server) checkLabel(r *http.Request) error {
	expected := r.Header.Get("Dht-Cluster-Label") // the canonical spelling saves an allocation
	if expected == "" || s.label == "" || expected == s.label {
		return nil
	}
	return codedErrorf(http.StatusMisdirectedRequest, errcode.WrongCluster,
		"this node belongs to another deployment, with the cluster label %q; nothing took effect", s.label)
}

// withLabel adds the node's label to the responses of h.
func (s *Server) withLabel(h handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if s.label != "" {
			setHeader(w, labelHeader, s.label)
		}
		return h(w, r)
	}
}
