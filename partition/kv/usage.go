package kv

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"
)

// Load has the number of requests of one kind since the node started, and their latencies.
type Load struct {
	Requests uint64  `json:"requests"`
	Failed   uint64  `json:"failed"`  // through no fault of the client: in HTTP, with a status of 500 or more
	Seconds  float64 `json:"seconds"` // total time of the requests in Buckets
	// Buckets is a latency histogram. The first bucket is for up to LatencyBuckets[0] seconds, and so on. The last
	// one is for all that took longer than the last of LatencyBuckets. Long polls and watches are not counted.
	Buckets []uint64 `json:"buckets"`
}

// LatencyBuckets are in seconds. They range from a local read to a request that timed out.
var LatencyBuckets = []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30}

// Usage has the top clients and the hot keys of one or more nodes.
type Usage struct {
	Clients []Client `json:"clients,omitempty"`  // with the most connections
	HotKeys []HotKey `json:"hot_keys,omitempty"` // with the most requests
}

// Client counts the connections from one address.
type Client struct {
	Name        string `json:"name,omitempty"` // of its token or certificate; "" if it has presented none
	Address     string `json:"address"`        // without the port
	Connections int    `json:"connections"`
}

// HotKey is a key that gets many requests.
type HotKey struct {
	Key   string  `json:"key,omitempty"`
	Key64 []byte  `json:"key64,omitempty"` // instead of Key, if that is not printable UTF-8
	Rate  float64 `json:"rate"`            // estimated requests per second in the last minute
}

func (k *HotKey) key() string { return k.Key + string(k.Key64) }

// maxUsageEntries is the length of the lists in a Usage.
const maxUsageEntries = 10

// NewUsage returns the clients with the most connections and the keys with the highest rates. The Clients that are
// keys of connections have no Connections.
func NewUsage(connections map[Client]int, rates map[string]float64) (u Usage) {
	for _, c := range top(connections) {
		c.Connections = connections[c]
		u.Clients = append(u.Clients, c)
	}

	isC1 := func(r rune) bool { return r >= 0x80 && r <= 0x9f } // control characters that JSON does not escape
	for _, key := range top(rates) {
		k := HotKey{Key: key, Rate: rates[key]}
		if !utf8.ValidString(key) || strings.ContainsFunc(key, isC1) {
			k.Key, k.Key64 = "", []byte(key)
		}
		u.HotKeys = append(u.HotKeys, k)
	}
	return u
}

// top returns the keys with the largest numbers, in descending order.
func top[K comparable, N cmp.Ordered](numbers map[K]N) []K {
	keys := slices.SortedFunc(maps.Keys(numbers), func(a, b K) int { return cmp.Compare(numbers[b], numbers[a]) })
	return keys[:min(len(keys), maxUsageEntries)]
}

// Add adds the usage of another node.
func (u *Usage) Add(other *Usage) {
	connections := make(map[Client]int)
	rates := make(map[string]float64)
	for _, c := range slices.Concat(u.Clients, other.Clients) {
		connections[Client{Name: c.Name, Address: c.Address}] += c.Connections
	}
	for _, k := range slices.Concat(u.HotKeys, other.HotKeys) {
		rates[k.key()] += k.Rate
	}
	*u = NewUsage(connections, rates)
}

// KeepKeys removes the hot keys for which keep returns false.
func (u *Usage) KeepKeys(keep func(key string) bool) {
	u.HotKeys = slices.DeleteFunc(u.HotKeys, func(k HotKey) bool { return !keep(k.key()) })
}
