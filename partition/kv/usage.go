package kv

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"pipelinedht/partition/latency"
)

// Load has the number of requests or operations of one kind since the node started, and their latencies.
type Load struct {
	Requests uint64  `json:"requests"`
	Failed   uint64  `json:"failed"`  // failures not caused by the client (HTTP status 500 and above)
	Seconds  float64 `json:"seconds"` // total time of the requests in Buckets
	// Buckets is a non-cumulative latency histogram with the upper bounds in LatencyBuckets, plus a final overflow
	// bucket. Long polls and watches are not counted.
	Buckets []uint64 `json:"buckets"`

	// These fields are set only in statistics for operations, not for HTTP requests.
	Conflicts uint64 `json:"conflicts,omitempty"` // a condition failed, or another client held the lock
	Refused   uint64 `json:"refused,omitempty"`   // rejected because of a client error
}

// LatencyBuckets are the upper bounds of Load.Buckets, in seconds. They range from a local read to a timeout.
var LatencyBuckets = slices.Clone(latency.Bounds[:])

// Usage has the top clients and the hot keys of one or more nodes.
type Usage struct {
	Clients []Client `json:"clients,omitempty"`  // sorted by Rate, then Connections, descending
	HotKeys []HotKey `json:"hot_keys,omitempty"` // sorted by Waiting, then Rate, descending
}

// Client counts the connections and operations from one address.
type Client struct {
	Name        string  `json:"name,omitempty"` // token or certificate name; "" for an anonymous client
	Address     string  `json:"address"`        // without the port
	Connections int     `json:"connections"`
	Rate        float64 `json:"rate,omitempty"` // estimated operations per second, as a moving average
}

// HotKey is a key that gets many requests.
type HotKey struct {
	Key   string  `json:"key,omitempty"`
	Key64 []byte  `json:"key64,omitempty"` // replaces Key if the key is not printable UTF-8
	Rate  float64 `json:"rate"`            // estimated operations per second, as a moving average

	Conflicts float64 `json:"conflicts,omitempty"` // the part of Rate whose condition did not hold
	Waiting   int     `json:"waiting,omitempty"`   // requests now waiting for a transaction's lock on this key
}

func (k *HotKey) key() string { return k.Key + string(k.Key64) }

// maxUsageEntries is the maximum length of each list in a Usage.
const maxUsageEntries = 10

// NewHotKey returns a HotKey with only Key or Key64 set.
func NewHotKey(key string) HotKey {
	if isText(key) {
		return HotKey{Key: key}
	}
	return HotKey{Key64: []byte(key)}
}

// isText reports whether key can safely be a JSON string: it is valid UTF-8 without C1 control characters.
func isText(key string) bool { return utf8.ValidString(key) && !strings.ContainsFunc(key, isC1) }

// isC1 reports whether r is one of the control characters that JSON does not escape.
func isC1(r rune) bool { return r >= 0x80 && r <= 0x9f }

// Usage returns the busiest clients and keys of this node. connected lists the open client connections.
func (s *Service) Usage(connected []Client) Usage {
	var u Usage
	now := time.Now()
	for client, rate := range s.clients.rates(now, 1) {
		client.Rate = rate
		u.Clients = append(u.Clients, client)
	}

	// Contention lowers a key's throughput, so on a busy node the key may appear only in the conflict sample.
	rates := s.HotKeys()
	conflicts := s.conflicts.rates(now, minHotSamples)
	for key, rate := range conflicts {
		rates[key] = max(rates[key], rate)
	}
	for key, rate := range rates {
		k := NewHotKey(key)
		k.Rate = rate
		k.Conflicts = conflicts[key]
		u.HotKeys = append(u.HotKeys, k)
	}

	u.Add(&Usage{Clients: connected})
	return u
}

// Add adds the usage of another node.
func (u *Usage) Add(other *Usage) {
	clients := make(map[Client]Client)
	for _, c := range slices.Concat(u.Clients, other.Clients) {
		id := Client{Name: c.Name, Address: c.Address}
		c.Connections += clients[id].Connections
		c.Rate += clients[id].Rate
		clients[id] = c
	}
	u.Clients = top(clients, func(a, b Client) int {
		return cmp.Or(cmp.Compare(b.Rate, a.Rate), cmp.Compare(b.Connections, a.Connections))
	})

	keys := make(map[string]HotKey)
	for _, k := range slices.Concat(u.HotKeys, other.HotKeys) {
		sum := keys[k.key()]
		k.Rate += sum.Rate
		k.Conflicts += sum.Conflicts
		k.Waiting += sum.Waiting
		keys[k.key()] = k
	}
	u.HotKeys = top(keys, func(a, b HotKey) int {
		return cmp.Or(cmp.Compare(b.Waiting, a.Waiting), cmp.Compare(b.Rate, a.Rate))
	})
}

// top sorts the map's values and returns the first maxUsageEntries.
func top[K comparable, V any](all map[K]V, order func(a, b V) int) []V {
	values := slices.SortedFunc(maps.Values(all), order)
	return values[:min(len(values), maxUsageEntries)]
}

// KeepKeys removes the hot keys for which keep returns false.
func (u *Usage) KeepKeys(keep func(key string) bool) {
	u.HotKeys = slices.DeleteFunc(u.HotKeys, func(k HotKey) bool { return !keep(k.key()) })
}
