package httpapi

import (
	"net/http"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// A request may give the cluster ID that it expects in the DHT-Cluster header. A node in a different cluster responds
// with 421 and executes nothing; see kv.Service.ExpectCluster.

const anyCluster = "*" // the client does not know the cluster's ID, and wants it in the response

// clusterHeader is a variable because staticcheck flags non-canonical header names in constants.
var clusterHeader = "DHT-Cluster"

// expectCluster stores the cluster ID from the DHT-Cluster header in the request's context, and echoes it in the
// response. A request without the header is returned unchanged. If the node has left its cluster and stopped serving
// keys (kv.Service.Retired), expectCluster rejects every request.
func expectCluster(w http.ResponseWriter, r *http.Request, service *kv.Service) (*http.Request, error) {
	if err := service.Retired(); err != nil {
		return nil, err
	}

	given := r.Header["Dht-Cluster"]
	if given == nil {
		return r, nil
	}

	var expected partition.ClusterID
	if len(given) != 1 || (given[0] != anyCluster && expected.UnmarshalText([]byte(given[0])) != nil) {
		return nil, httpErrorf(http.StatusBadRequest, "%s: send one cluster ID, as /readyz returns it in this header, "+
			"or * to get the ID in the response", clusterHeader)
	}

	if given[0] == anyCluster {
		expected = service.ClusterID()
	}
	if expected == 0 { // the node has just started, and knows no cluster yet
		return r, nil
	}

	ctx, err := service.ExpectCluster(r.Context(), expected)
	if err != nil {
		return nil, err
	}
	setHeader(w, clusterHeader, expected.String())
	return r.WithContext(ctx), nil
}

// hidingRetiredCluster wraps h to reject requests with a DHT-Cluster header while the node is retired, that is, has
// left its cluster and stopped serving keys. Clients would otherwise adopt the node's new standalone cluster ID, and
// get 421 from every remaining member. Operators' requests lack the header, so they still succeed.
func (s *Server) hidingRetiredCluster(h handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if err := s.service.Retired(); err != nil && r.Header.Get(clusterHeader) != "" {
			return err
		}
		return h(w, r)
	}
}

func setClusterHeader(w http.ResponseWriter, m *partition.Map) {
	if m != nil {
		setHeader(w, clusterHeader, m.Cluster.String())
	}
}
