package client

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"time"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/lines"
)

// Watching selects the changes that Watch yields.
type Watching struct {
	Prefix     string // only keys with this prefix
	Since      string // the ID of an EventSynced to resume from, or "now"; if empty, all existing keys come first
	OmitValues bool   // puts have only the key and its metadata
}

// watchIdleTimeout is how long a watch may receive no event, over all its attempts, before it reports that. It also limits
// the silence of each later attempt. A node sends a line at least every 15 s.
const watchIdleTimeout = 45 * time.Second

// stalledAfter is how many arrivals of one checkpoint show that a watch is not current. A healthy node may send a
// checkpoint twice.
const stalledAfter = 3

var errStalled = errors.New("the changes of some partitions are not arriving")

// errRenewWatch ends a connection through no fault of its node. The watch resumes at that node at once.
var errRenewWatch = errors.New("the watch needs a new connection")

// Watch yields the changes in the cluster until ctx is done. The latest state of each key is delivered at least once,
// and intermediate states may be skipped. See record.EventKind for the events, and docs/guides/watch.md.
//
// The watch starts when you range over it, not when Watch returns. With Since "now", wait for the first EventSynced
// before you make a write that the watch must see.
//
// If its node stops or fails, Watch resumes through another node of the cluster. Once it has received an event, it keeps
// reconnecting through any outage. WithWatchStatus tells you when the watch is not current, and when it is current again.
//
// An error ends the sequence. It means that ctx is done, the request is invalid or rejected, the watch could not begin
// within a minute, the client's certificate has been expired for a minute, or the addresses now lead to another cluster
// (errcode.WrongCluster).
func (c *Client) Watch(ctx context.Context, w Watching) iter.Seq2[record.Event, error] {
	return func(yield func(record.Event, error) bool) {
		c.watch(ctx, w, c.newWatchStatus(ctx).report, nil)(yield)
	}
}

// watch is Watch with a function like watchStatus.report. If beginAttempt is not nil, it is called before each connection, with a
// function that makes the watch give up that connection and reconnect. The events then have AsOf, which counts from that call.
func (c *Client) watch(
	ctx context.Context, w Watching, report func(reason error), beginAttempt func(abort context.CancelCauseFunc),
) iter.Seq2[record.Event, error] {
	return func(yield func(record.Event, error) bool) {
		s := c.session()
		hooked := s.beginCall(ctx, Call{Operation: "watch", Prefix: w.Prefix})
		wt := watcher{retrier: s.fork().longRetrier(), Watching: w, report: report, hooked: hooked, strayed: make(map[*node]bool)}
		wt.isDated = beginAttempt != nil
		start := time.Now()
		wt.deadline = start.Add(watchIdleTimeout)
		err := wt.run(ctx, func(ctx context.Context, node *attempt) error {
			var conn watchConnection
			var err error
			for isRenewed := true; isRenewed; {
				connCtx, abort := context.WithCancelCause(ctx)
				if beginAttempt != nil {
					beginAttempt(abort)
				}
				conn = watchConnection{}
				err = wt.stream(connCtx, node, &conn, yield)
				abort(nil)
				isRenewed = err != nil && context.Cause(connCtx) == errRenewWatch
			}

			if wt.session.awaitsRenewal(err, start) {
				err = &Error{Request: watchRequest, Err: errExpired} // unlike err, this is transient
			}
			if isRejection(err) && !refusesWatch(err) {
				err = &Error{Request: watchRequest, Err: proxyRejection{err}}
			}

			wt.isEndless = wt.hasEvent && !wt.session.isRenewalOverdue()
			isFreeRetry := wrongConnectionOf(err) != nil && wt.reconnects < idleConnections // see retrier.run
			if !isTransient(err) || ctx.Err() != nil || isFreeRetry {
				return err
			}
			wt.reportFailure(err, &conn)
			if wt.hasLostCluster(node.node, err) {
				return otherClusterError()
			}
			return err
		})
		err = withoutProxyRejection(err)
		hooked.end(&err)
		if err != nil {
			yield(record.Event{}, err)
		}
	}
}

const watchRequest = "GET /db"

// watcher is the state of a watch across its connections.
type watcher struct {
	*retrier
	Watching // Since is where the next connection resumes
	isDated  bool
	report   func(reason error)
	hooked   *hookedCall // ends at the first event
	deadline time.Time   // watchIdleTimeout after the last event; zero once a failure has been reported

	hasResponse  bool   // some node has already sent a response
	hasEvent     bool   // some node has already sent an event
	awaitsQuorum bool   // since the last event, a node has said that the quorum is lost
	ownCluster   string // the ID of the only cluster whose events are accepted, or "" for any
	unaccepted   int    // failed attempts since a node last accepted the watch

	strayed      map[*node]bool // the nodes whose latest response, since the last event, was from another cluster
	strayedSince time.Time      // since when strayed has not been empty
}

// watchConnection is the state of one attempt of a watch.
type watchConnection struct {
	isAccepted bool
	checkpoint string // the ID of the last EventSynced; "" until the connection has caught up
	arrivals   int    // of that checkpoint
}

// refusesWatch reports whether a rejection ends a watch. Other rejections come from proxies, and are outages: Traefik
// responds with 404 while a container is unhealthy.
func refusesWatch(rejection error) bool {
	status := statusOf(rejection)
	isFromNode := !hasCode(rejection, "") && status != http.StatusRequestTimeout
	return isFromNode || status == http.StatusUnauthorized || status == http.StatusForbidden
}

// proxyRejection hides a rejection from the retrier, which would not retry it.
type proxyRejection struct{ error }

func withoutProxyRejection(err error) error {
	if hidden, ok := errors.AsType[proxyRejection](err); ok {
		return hidden.error
	}
	return err
}

func otherClusterError() error {
	return &Error{
		Request: watchRequest, Status: http.StatusMisdirectedRequest, Code: errcode.WrongCluster, Err: errWrongCluster,
		Detail: "the addresses now lead to another cluster, which may lack your keys: check its data and the addresses, and start again",
	}
}

// reportFailure is called with each failure of a watch that will reconnect. A connection that had caught up gets a
// chance to resume unnoticed, until the watch's deadline.
func (wt *watcher) reportFailure(err error, conn *watchConnection) {
	lacksQuorum := hasCode(err, errcode.NodesMissing)
	if lacksQuorum && !wt.awaitsQuorum {
		wt.awaitsQuorum = true
		wt.notified = false // call Client.Waits again, since the earlier error may have been less informative
	}

	wt.unaccepted++
	if conn.isAccepted {
		wt.unaccepted = 0
	}

	isOverdue := !time.Now().Before(wt.deadline)
	hasTriedAll := wt.unaccepted >= len(wt.session.cluster.nodes())
	if lacksQuorum || hasTriedAll || isOverdue || (conn.isAccepted && conn.checkpoint == "") {
		wt.fallBehind(wt.untrusted.addTo(withoutProxyRejection(err)))
		wt.deadline = time.Time{} // it has served its purpose, and would only cut later attempts short
	}
}

func (wt *watcher) fallBehind(reason error) {
	if !wt.notified { // the retrier calls Client.Waits too
		wt.notified = true
		wt.session.reportWait(reason)
	}
	wt.report(wt.session.explainWait(reason))
}

// hasLostCluster records a failure at n. It reports whether some node has been in another cluster for retryTimeout, while the
// watch's own cluster has stayed away. That cluster is then probably gone, as after dht raft recover.
func (wt *watcher) hasLostCluster(n *node, err error) bool {
	if len(wt.strayed) == 0 {
		wt.strayedSince = time.Now()
	}

	if hasCode(err, errcode.WrongCluster) {
		wt.strayed[n] = true
	} else {
		delete(wt.strayed, n)
	}
	return wt.hasEvent && len(wt.strayed) > 0 && time.Since(wt.strayedSince) > retryTimeout
}

// acceptCluster reports whether a response is from the watch's own cluster, which is that of the first response.
func (wt *watcher) acceptCluster(h http.Header) bool {
	id := h.Get(clusterHeader)
	if id == "" { // a proxy has removed it
		return true
	}
	if wt.ownCluster != "" && wt.ownCluster != id {
		return false
	}

	wt.ownCluster = id
	if isEphemeral(h) {
		wt.ownCluster = ""
	}
	return true
}

// isEphemeral reports whether a watch is served by a lone node in memory. Such a node becomes a new cluster whenever it
// restarts, and its watches then reset.
func isEphemeral(h http.Header) bool { return h.Get("DHT-Ephemeral") != "" }

// stream yields the events of one connection, and returns why it has ended. It returns nil if the caller of Watch
// has stopped iterating.
func (wt *watcher) stream(ctx context.Context, node *attempt, conn *watchConnection, yield func(record.Event, error) bool) (err error) {
	timeout := watchIdleTimeout
	if !wt.deadline.IsZero() {
		timeout = time.Until(wt.deadline)
	}
	ctx, idle := withIdleTimeout(ctx, timeout)
	defer idle.stop()

	query := url.Values{"watch": {"true"}, "prefix": {wt.Prefix}}
	if wt.Since != "" {
		query.Set("since", wt.Since)
	}
	if wt.OmitValues {
		query.Set("values", "false")
	}
	request := call{
		method: http.MethodGet, path: "/db", query: query.Encode(), header: http.Header{"Accept": {"application/x-ndjson"}},
		isWatch: true, isDated: wt.isDated,
	}

	resp, err := node.open(ctx, request)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if !wt.acceptCluster(resp.Header) {
		return otherClusterError()
	}
	conn.isAccepted = true

	// Discover the other nodes now, in case this node becomes unresponsive.
	if wt.session.cluster.layout.Load() == nil {
		wt.session.refreshMembers(ctx)
	}

	if wt.hasResponse && wt.Since == "" {
		// Without a checkpoint, the node resends all keys as for a new watch. Yield a reset, because keys that the
		// caller has already seen may have been deleted.
		if !yield(record.Event{Kind: record.EventReset, Partition: -1}, nil) {
			return nil
		}
	}
	wt.hasResponse = true

	// Only an event counts as progress. A node without a quorum may accept a watch and end it immediately, and a proxy
	// that buffers responses may pass on only the headers.
	in := bufio.NewReader(resp.Body)
	e, err := readEvent(in, &request)
	if wt.failures > 0 && err == nil {
		wt.recordProgress(ctx)
	}
	if isEphemeral(resp.Header) { // its own address may be unreachable, as in a container, and could never confirm a restart
		wt.session.useMembers(new(layout))
	}

	ended := wt.session.rebalanceWatch()
	defer func() { ended(err) }()

	for ; err == nil; e, err = readEvent(in, &request) {
		idle.Stop() // a slow caller is no silent node
		wt.hooked.end(&err)
		wt.session.hookFields = nil // a reconnection is not part of the hook's call
		wt.hasEvent = true
		wt.awaitsQuorum = false
		clear(wt.strayed)

		switch e.Kind {
		case record.EventReset:
			// The caller will drop the keys that are not resent. If the connection breaks before all keys have arrived,
			// the watch must start over to deliver the rest.
			wt.Since = ""
			conn.arrivals = 0 // each reset is followed by an extra EventSynced
		case record.EventSynced:
			wt.Since = e.ID
		}

		if !yield(e, nil) {
			return nil
		}
		if e.Kind == record.EventSynced {
			wt.noteCheckpoint(conn, e.ID)
		}
		wt.deadline = time.Now().Add(watchIdleTimeout)
		idle.Reset(watchIdleTimeout)
	}
	return err
}

// noteCheckpoint runs once the caller has seen an EventSynced.
func (wt *watcher) noteCheckpoint(conn *watchConnection, id string) {
	if id != conn.checkpoint {
		conn.checkpoint, conn.arrivals = id, 0
		wt.notified = false
		wt.report(nil)
	}

	if conn.arrivals++; conn.arrivals >= stalledAfter {
		wt.fallBehind(&Error{Request: watchRequest, Code: errcode.Unavailable, Err: errStalled})
	}
}

// readEvent returns the next event of a watch, or why there is none.
func readEvent(in *bufio.Reader, request *call) (record.Event, error) {
	line, err := lines.Read(in)
	if err != nil {
		return record.Event{}, request.fail(fmt.Errorf("the watch was interrupted: %w", err), false)
	}

	e, err := record.ParseEvent(line)
	switch {
	case err != nil:
		return e, request.fail(fmt.Errorf("cannot read the watch: %w", err), false)
	case e.Kind == record.EventEnd && e.Code == errcode.Unauthenticated: // a new connection may have a new certificate or token
		return e, request.fail(&wrongConnection{e.Detail, anyConnection}, false)
	case e.Kind == record.EventEnd:
		return e, &Error{Request: request.name(), Code: e.Code, Err: errors.New(e.Detail)}
	}
	return e, nil
}
