package httpapi

import (
	"net/http"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// A request may name the cluster that it expects, in the header DHT-Cluster. In another cluster it gets 421, and
// has no effect. See kv.Service.ExpectCluster for the reason.

const anyCluster = "*" // the client does not know the cluster's ID, and wants it in the response

// clusterHeader is a variable, because staticcheck takes a constant for a mistyped name.
var clusterHeader = "DHT-Cluster"

// expectCluster returns the request with the cluster that it expects in its context, and names that cluster in the
// response. A request that expects none is returned as it is. A retired node refuses it in either case.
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

// hidingRetiredCluster returns a handler that a retired node refuses to clients that ask for their cluster. They would
// adopt its cluster of one, and get 421 from every member. An operator's request, which lacks the header, passes.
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
