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
	Failed   uint64  `json:"failed"`  // through no fault of the client: in HTTP, with a status of 500 or more
	Seconds  float64 `json:"seconds"` // total time of the requests in Buckets
	// Buckets is a latency histogram. The first bucket is for up to LatencyBuckets[0] seconds, and so on. The last
	// one is for all that took longer than the last of LatencyBuckets. Long polls and watches are not counted.
	Buckets []uint64 `json:"buckets"`

	// These are counted only for operations.
	Conflicts uint64 `json:"conflicts,omitempty"` // a condition did not hold, or a lock was taken
	Refused   uint64 `json:"refused,omitempty"`   // by the client's fault
}

// LatencyBuckets are in seconds. They range from a local read to a request that timed out.
var LatencyBuckets = slices.Clone(latency.Bounds[:])

// Usage has the top clients and the hot keys of one or more nodes.
type Usage struct {
	Clients []Client `json:"clients,omitempty"`  // with the most operations, and then connections
	HotKeys []HotKey `json:"hot_keys,omitempty"` // with the longest queues, and then the most operations
}

// Client counts the connections and operations from one address.
type Client struct {
	Name        string  `json:"name,omitempty"` // of its token or certificate; "" if it has presented none
	Address     string  `json:"address"`        // without the port
	Connections int     `json:"connections"`
	Rate        float64 `json:"rate,omitempty"` // estimated operations per second in the last minute
}

// HotKey is a key that gets many requests.
type HotKey struct {
	Key   string  `json:"key,omitempty"`
	Key64 []byte  `json:"key64,omitempty"` // instead of Key, if that is not printable UTF-8
	Rate  float64 `json:"rate"`            // estimated operations per second in the last minute

	Conflicts float64 `json:"conflicts,omitempty"` // the part of Rate whose condition did not hold
	Waiting   int     `json:"waiting,omitempty"`   // requests that wait for a transaction's lock on it now
}

func (k *HotKey) key() string { return k.Key + string(k.Key64) }

// maxUsageEntries is the length of the lists in a Usage.
const maxUsageEntries = 10

// NewHotKey returns a HotKey without figures.
func NewHotKey(key string) HotKey {
	if isText(key) {
		return HotKey{Key: key}
	}
	return HotKey{Key64: []byte(key)}
}

// isText reports whether a key survives JSON, and is harmless there.
func isText(key string) bool { return utf8.ValidString(key) && !strings.ContainsFunc(key, isC1) }

// isC1 reports whether r is one of the control characters that JSON does not escape.
func isC1(r rune) bool { return r >= 0x80 && r <= 0x9f }

// Usage returns the busiest clients and keys of this node. connected has the clients' connections.
func (s *Service) Usage(connected []Client) Usage {
	var u Usage
	now := time.Now()
	for client, rate := range s.clients.rates(now, 1) {
		client.Rate = rate
		u.Clients = append(u.Clients, client)
	}

	// A contended key is slow, so among much other traffic it may be hot only by its conflicts.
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

// top returns the first values in an order.
func top[K comparable, V any](all map[K]V, order func(a, b V) int) []V {
	values := slices.SortedFunc(maps.Values(all), order)
	return values[:min(len(values), maxUsageEntries)]
}

// KeepKeys removes the hot keys for which keep returns false.
func (u *Usage) KeepKeys(keep func(key string) bool) {
	u.HotKeys = slices.DeleteFunc(u.HotKeys, func(k HotKey) bool { return !keep(k.key()) })
}
