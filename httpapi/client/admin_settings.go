package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// Settings is the configuration of a cluster.
type Settings struct {
	Cluster    string `json:"cluster"` // the cluster's name; often empty
	Partitions int    `json:"partitions"`
	Replicas   int    `json:"replicas"` // the replication factor, given enough nodes
	Missing    int    `json:"missing"`  // HTTP status for a missing key: 200 or 404
	// ReplaceAfter is the downtime after which a node's replicas are rebuilt, such as "2h". If it is empty, the nodes'
	// --replace-after flag applies.
	ReplaceAfter string `json:"replace_after,omitempty"`
	// Notes explain the consequences of a change, for humans. Only Configure returns them.
	Notes []string `json:"notes,omitempty"`
}

// SettingsChange holds new values for a cluster's settings. A field that is 0 is left unchanged.
type SettingsChange struct {
	Replicas int // 1 to 7
	Missing  int // 200 or 404
	// ReplaceAfter is the downtime after which a node's replicas are rebuilt, at least one second. A negative value
	// unsets it, so that the nodes' --replace-after flag applies again.
	ReplaceAfter time.Duration
}

// Settings returns the settings of the node's cluster.
func (c *Client) Settings(ctx context.Context) (*Settings, error) {
	return readJSON[*Settings](ctx, c.session(), call{path: "/dht/config"})
}

// Configure changes the settings of the node's cluster, and returns the new ones. Replicas are added or
// removed afterwards, in the background.
func (c *Client) Configure(ctx context.Context, change SettingsChange) (*Settings, error) {
	query := make(url.Values)
	for name, value := range map[string]int{"replicas": change.Replicas, "missing": change.Missing} {
		if value != 0 {
			query.Set(name, strconv.Itoa(value))
		}
	}
	switch {
	case change.ReplaceAfter > 0:
		query.Set("replace_after", change.ReplaceAfter.String())
	case change.ReplaceAfter < 0:
		query.Set("replace_after", "unset")
	}

	request := call{method: http.MethodPost, path: "/dht/config", query: query.Encode()}
	body, _, err := c.session().fetch(ctx, request)
	if err != nil {
		return nil, err
	}

	settings := new(Settings)
	if err := json.Unmarshal(body, settings); err != nil {
		return nil, request.fail(fmt.Errorf("cannot parse the response: %w", err), true)
	}
	return settings, nil
}
