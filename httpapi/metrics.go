package httpapi

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
)

// Load has the number of requests of one kind since the node started, and their latencies.
type Load struct {
	Requests uint64  `json:"requests"`
	Failed   uint64  `json:"failed"`  // answered with a status of 500 or more
	Seconds  float64 `json:"seconds"` // total time of the requests in Buckets
	// Buckets counts the requests by their latency. The first bucket is for up to LatencyBuckets[0] seconds,
	// and so on. The last one is for all that took longer than the last of LatencyBuckets. Requests that
	// waited for a key are not counted.
	Buckets []uint64 `json:"buckets"`
}

// kindOf returns the name that Load uses for the requests to a route. It returns "" if they are not about
// keys.
func kindOf(route, method string) string {
	isRead := method == http.MethodGet || method == http.MethodHead
	switch {
	case route == keyRoute && isRead:
		return "read"
	case route == keyRoute:
		return "write"
	case route == "/db" && isRead:
		return "list"
	case route == "/db":
		return "batch"
	}
	return ""
}

// Load returns the load by kind. The kinds read and write are requests for one key. The kinds list and batch
// are requests for several keys. A kind without requests is left out.
func (s *Server) Load() map[string]*Load {
	loads := make(map[string]*Load)
	families, err := s.metrics.ofRequests.Gather()
	if err != nil { // two series have the same name, which is a mistake in this package
		panic(err)
	}
	for _, family := range families {
		for _, series := range family.GetMetric() {
			label := make(map[string]string)
			for _, pair := range series.GetLabel() {
				label[pair.GetName()] = pair.GetValue()
			}
			kind := kindOf(label["route"], label["method"])
			if kind == "" {
				continue
			}
			load := loads[kind]
			if load == nil {
				load = &Load{Buckets: make([]uint64, len(LatencyBuckets)+1)}
				loads[kind] = load
			}
			n := uint64(series.GetCounter().GetValue())
			load.Requests += n
			if label["code"] >= "500" {
				load.Failed += n
			}
			load.Seconds += series.GetHistogram().GetSampleSum()
			below := uint64(0)
			// Each of them also counts all faster requests.
			for i, bucket := range series.GetHistogram().GetBucket() {
				load.Buckets[i] += bucket.GetCumulativeCount() - below
				below = bucket.GetCumulativeCount()
			}
			load.Buckets[len(LatencyBuckets)] += series.GetHistogram().GetSampleCount() - below
		}
	}
	return loads
}

// metrics are the Server's own collectors.
type metrics struct {
	ofRequests *prometheus.Registry // only for the next two
	requests   *prometheus.CounterVec
	seconds    *prometheus.HistogramVec
	feeds      prometheus.Gauge
}

// LatencyBuckets are in seconds. They reach from a read on this node to a request that ran into its time-out.
var LatencyBuckets = []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30}

func newMetrics(registry *prometheus.Registry, clients *connections) *metrics {
	m := &metrics{
		ofRequests: prometheus.NewRegistry(),
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "dht_http_requests_total",
			Help: "HTTP requests completed. Code 499 means that the client disconnected first.",
		}, []string{"route", "method", "code"}),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "dht_http_request_seconds",
			Help:    "Request latency, from the request's headers to the end of the response. Excludes watches and long polls.",
			Buckets: LatencyBuckets,
		}, []string{"route", "method"}),
		feeds: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "dht_http_feeds",
			Help: "Open watches.",
		}),
	}
	m.ofRequests.MustRegister(m.requests, m.seconds)
	registry.MustRegister(
		m.requests, m.seconds, m.feeds,
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "dht_http_connections",
			Help: "Open client connections.",
		}, func() float64 { return float64(clients.count()) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "dht_http_waiting",
			Help: "Long polls: requests that wait for a key or a lock.",
		}, func() float64 { return float64(clients.countWaiting()) }),
		// 25 figures that process_* sums up
		collectors.NewGoCollector(collectors.WithGoCollectorMemStatsMetricsDisabled()),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	return m
}

// count counts one request.
func (m *metrics) count(route string, r *http.Request, status int, took time.Duration) {
	method := r.Method
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodPut, http.MethodPost, http.MethodPatch, http.MethodDelete,
		methodLock, methodUnlock:
	default:
		method = "other" // clients can invent any number of methods, and each would take memory for good
	}
	m.requests.WithLabelValues(route, method, strconv.Itoa(status)).Inc()
	if !mayLast(r) { // otherwise this node would look slow
		m.seconds.WithLabelValues(route, method).Observe(took.Seconds())
	}
}

// mayLast reports whether the client has asked for an answer that may take long.
func mayLast(r *http.Request) bool {
	return preferredWait(r.Header) > 0 || strings.Contains(r.URL.RawQuery, watchQuery) && r.URL.Query().Has(watchQuery)
}

// statusHungUp is the status in metrics for a request whose client hung up before the answer was complete,
// although nothing had failed. The client had waited long enough for a key, or had read enough of a list.
// nginx uses the same number.
//
// If a client hangs up because no answer came in time, this status is not used. The request then counts as
// the failure that the client has seen.
const statusHungUp = 499

// countedStatus returns the status under which metrics count a request that was answered with status.
func countedStatus(r *http.Request, status int) int {
	if status < http.StatusInternalServerError {
		return status
	}
	// net/http also ends the context when the client does not take the answer.
	hungUp := errors.Is(context.Cause(r.Context()), context.Canceled)
	isBroken := status == http.StatusInternalServerError // the status of an answer that breaks off
	if hungUp && (isBroken || mayLast(r)) {
		return statusHungUp
	}
	return status
}

// Usage says who uses some nodes, and which keys they use most.
type Usage struct {
	Clients []Client `json:"clients,omitempty"`  // with the most connections
	HotKeys []HotKey `json:"hot_keys,omitempty"` // with the most requests
}

// Client has the connections from one address.
type Client struct {
	Name        string `json:"name,omitempty"` // of its token or certificate; "" if it has shown none
	Address     string `json:"address"`        // without the port
	Connections int    `json:"connections"`
}

// HotKey is a key that gets many requests.
type HotKey struct {
	Key   string  `json:"key,omitempty"`
	Key64 []byte  `json:"key64,omitempty"` // in place of Key, as in records
	Rate  float64 `json:"rate"`            // requests a second in the last minute, estimated
}

// mostUsed is how many entries the lists of a Usage have.
const mostUsed = 10

// Add adds the usage of another node.
func (u *Usage) Add(other *Usage) {
	clients, rates := make(map[Client]int), make(map[string]float64)
	for _, c := range slices.Concat(u.Clients, other.Clients) {
		clients[Client{Name: c.Name, Address: c.Address}] += c.Connections
	}
	for _, k := range slices.Concat(u.HotKeys, other.HotKeys) {
		rates[k.text()] += k.Rate
	}
	*u = newUsage(clients, rates)
}

// newUsage returns the largest of some numbers of connections and rates of keys.
func newUsage(clients map[Client]int, rates map[string]float64) (u Usage) {
	for _, c := range largest(clients) {
		c.Connections = clients[c]
		u.Clients = append(u.Clients, c)
	}
	for _, key := range largest(rates) {
		k := HotKey{Key: key, Rate: rates[key]}
		if !isPlainText([]byte(key)) {
			k.Key, k.Key64 = "", []byte(key)
		}
		u.HotKeys = append(u.HotKeys, k)
	}
	return u
}

func largest[K comparable, N cmp.Ordered](numbers map[K]N) []K {
	keys := slices.SortedFunc(maps.Keys(numbers), func(a, b K) int { return cmp.Compare(numbers[b], numbers[a]) })
	return keys[:min(len(keys), mostUsed)]
}

func (k *HotKey) text() string { return k.Key + string(k.Key64) }

// KeepKeys removes all hot keys but those for which may returns true.
func (u *Usage) KeepKeys(may func(key string) bool) {
	u.HotKeys = slices.DeleteFunc(u.HotKeys, func(k HotKey) bool { return !may(k.text()) })
}

// Usage returns the usage of this node, and how many clients are connected.
func (s *Server) Usage() (u Usage, connections int) {
	clients := make(map[Client]int)
	for _, c := range s.clients.list() {
		client := Client{Address: hostOf(c.RemoteAddr().String())}
		if t := c.shown.Load(); t != nil {
			client.Name = t.name
		}
		clients[client]++
		connections++
	}
	return newUsage(clients, s.hot.rates(time.Now())), connections
}

// showStatus answers with the state of the cluster. The right to see it does not include keys. So of the hot
// keys it has only those that the client may read.
func (s *Server) showStatus(w http.ResponseWriter, r *http.Request) error {
	mayRead := func(key string) bool { return s.access.allow(r, readKeys, key) == nil }
	return s.room.writeJSON(w, r, s.cluster.Status(r.Context(), mayRead))
}

// hotKeys estimates which keys get the most requests. It remembers one of so many requests, and which one is
// random. So for nearly all requests it only makes a random number. The more requests there are, the smaller
// is the part that it remembers.
type hotKeys struct {
	mask atomic.Uint32 // a request is remembered if these bits of its random number are 0

	mu      sync.Mutex
	samples [1024]hotSample // a ring
	taken   int             // so far
	began   time.Time       // when the ring was begun the last time
}

type hotSample struct {
	key      string
	at       time.Time
	requests float64 // that this one stands for
}

const (
	// hotWindow is for how long a request counts.
	hotWindow = time.Minute
	// leastSamples is how many samples a hot key has. With fewer of them it may be there by chance.
	leastSamples = 10
)

// note counts a request for a key.
func (h *hotKeys) note(key string) {
	if mask := h.mask.Load(); rand.Uint32()&mask == 0 && len(key) <= maxKey {
		h.take(key, mask, time.Now())
	}
}

func (h *hotKeys) take(key string, mask uint32, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	i := h.taken % len(h.samples)
	h.samples[i] = hotSample{strings.Clone(key), now, float64(mask) + 1}
	h.taken++
	if i > 0 {
		return
	}
	switch took := now.Sub(h.began); {
	case took < hotWindow/3:
		h.mask.Store(mask<<1 | 1)
	case took > hotWindow:
		h.mask.Store(mask >> 1)
	}
	h.began = now
}

// rates returns how many requests a second the hot keys get.
func (h *hotKeys) rates(now time.Time) map[string]float64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	counts, requests := make(map[string]int), make(map[string]float64)
	since := now.Add(-hotWindow)
	last := h.samples[(h.taken+len(h.samples)-1)%len(h.samples)].at
	if oldest := h.samples[h.taken%len(h.samples)].at; oldest.After(since) {
		since = oldest
	}
	if now.Sub(last) > hotWindow/6 { // there are far fewer requests than before
		h.mask.Store(0)
	}
	for _, s := range h.samples {
		if !s.at.Before(since) {
			counts[s.key]++
			requests[s.key] += s.requests
		}
	}
	seconds := max(now.Sub(since), time.Millisecond).Seconds()
	for key, count := range counts {
		requests[key] /= seconds
		if count < leastSamples {
			delete(requests, key)
		}
	}
	return requests
}
