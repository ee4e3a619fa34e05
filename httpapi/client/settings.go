package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
)

// Settings is the configuration of a cluster.
type Settings struct {
	Cluster    string `json:"cluster"` // its name; often empty
	Partitions int    `json:"partitions"`
	Replicas   int    `json:"replicas"` // the replication factor, given enough nodes
	Missing    int    `json:"missing"`  // HTTP status for a missing key: 200 or 404
	// Notes explain the consequences of a change, for humans. Only Configure returns them.
	Notes []string `json:"notes,omitempty"`
}

// SettingsChange holds new values for a cluster's settings. A field that is 0 is left unchanged.
type SettingsChange struct {
	Replicas int // 1 to 7
	Missing  int // 200 or 404
}

// Settings returns the settings of the node's cluster.
func (c *Client) Settings(ctx context.Context) (*Settings, error) {
	settings, err := readJSON[*Settings](ctx, c, "/dht/config", "")
	return settings, explainOlderRelease(err)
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

	request := call{method: http.MethodPost, path: "/dht/config", query: query.Encode()}
	body, _, err := c.fetch(ctx, request)
	if err != nil {
		return nil, explainOlderRelease(err)
	}

	settings := new(Settings)
	if err := json.Unmarshal(body, settings); err != nil {
		return nil, request.fail(fmt.Errorf("parse the response: %w", err), true)
	}
	return settings, nil
}
