package httpapi

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"pipelinedht/partition"
)

// Table is the hash table behind /db. It has all keys of the cluster, whichever node is asked. It returns
// errors of package partition, wrapped with details that a user understands. It has its own time limit for
// each call. Each call is carried out in one cluster, for which CheckCluster has returned nil.
//
// The Info in a result is filled in as far as it is known, also with an error.
type Table interface {
	// Get reads one key. The caller closes the Result, also after an error. If a value has more than most
	// bytes, the Result does not have it; see Record.LeftOut.
	//
	// Any error means that nothing was read.
	Get(ctx context.Context, key []byte, most int) (partition.Result, error)

	// Write carries out one operation. The caller sets Kind, Key, Value and Condition, and does not change
	// Key and Value afterwards.
	//
	// After partition.ErrUnavailable, ErrNotPrimary and ErrOldID nothing took effect. After any other error
	// the operation may have taken effect.
	Write(ctx context.Context, op partition.Op) (partition.Outcome, partition.Info, error)

	// Batch carries out operations on different keys, all at the same time. It sets the same answers as Get
	// and Write would give. But it leaves out values that are too large to be read together.
	Batch(ctx context.Context, requests []*partition.Request)

	// Await returns nil once a key is in the awaited state, or was a moment ago. The caller then makes an
	// ordinary Get or Write. Await may wait until ctx ends. It returns the error of ctx, or
	// partition.ErrUnavailable.
	Await(ctx context.Context, w *partition.Wait) error

	// List returns a page of a listing. The caller sets Bytes.
	//
	// Any error means that nothing was read. A page is never short because a partition could not be read.
	List(ctx context.Context, l partition.Listing) (partition.Page, error)

	// Snapshot calls f with all records that a partition had at one moment. It calls f at least once, and
	// each time with a few records. f may wait for the network. Before Snapshot reads a large value, it calls
	// reserve to take memory for it. It calls release when f has returned.
	//
	// After an error, f has not got all records.
	Snapshot(ctx context.Context, p partition.ID, reserve func(bytes int) (release func(), err error), f func(partition.Page) error) error

	// Feed passes the changes in the whole cluster to f, a few events at a time, until ctx ends or f returns
	// an error. It returns the reason for its end. f may wait for the network. partition.Event says what f
	// has to do.
	//
	// An error before the first event means that the feed did not begin.
	Feed(ctx context.Context, of partition.Feed, f func([]partition.Event) error) error
}

// keys answers the requests for one key.
type keys struct {
	node    string // name of this node
	table   Table
	cluster Cluster
	room    *capacity
	waits   *waits
}

// keyPrefix is in front of every key in a path.
const keyPrefix = "/db/"

// keyIn returns the key in the path of a request. net/url has unescaped the path once, and nothing has
// cleaned it, so the bytes behind the prefix are exactly the key. The prefix itself must not be escaped.
// "/db%2Fk" has no key.
func keyIn(u *url.URL) (key string, ok bool) {
	if u.RawPath != "" && !strings.HasPrefix(u.RawPath, keyPrefix) {
		return "", false
	}
	return strings.CutPrefix(u.Path, keyPrefix)
}

// serve answers a request for one key.
func (k *keys) serve(w http.ResponseWriter, r *http.Request, key string) error {
	if key == "" {
		return faultf(http.StatusBadRequest, "empty key: write it after %s, percent-encoded; /db alone lists the keys", keyPrefix)
	}
	var err error
	if r.Header["Dht-Cluster"] != nil {
		r, err = forCluster(w, r, k.cluster)
	}
	if err == nil {
		err = k.serveMethod(w, r, key)
	}
	if err != nil && w.Header()[servedBy] == nil {
		k.describe(w, key, partition.Info{}) // without the header, the request did not reach the table
	}
	return err
}

func (k *keys) serveMethod(w http.ResponseWriter, r *http.Request, key string) error {
	query, err := parametersOf(r, keyParameters[r.Method]...)
	if err != nil {
		return err
	}
	isNew := r.Method == http.MethodPut || r.Method == http.MethodPost
	if err := checkLength(key, isNew); err != nil {
		return err
	}
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		return k.get(w, r, key)
	case http.MethodPut, http.MethodPost:
		if query.Has(addQuery) {
			return k.add(w, r, key, query)
		}
		if query.Has(minQuery) || query.Has(maxQuery) {
			return faultf(http.StatusBadRequest, "%s and %s are for an add, as in ?%s=1&%[2]s=100", minQuery, maxQuery, addQuery)
		}
		return k.put(w, r, key)
	case http.MethodPatch:
		return k.renew(w, r, key)
	case http.MethodDelete:
		return k.delete(w, r, key)
	case methodLock:
		return k.lock(w, r, key)
	case methodUnlock:
		return k.unlock(w, r, key)
	}
	return wrongMethod(w, r, keyMethods)
}

// keyMethods are the methods of requests for one key.
const keyMethods = "GET, HEAD, PUT, POST, PATCH, DELETE, LOCK, UNLOCK"

// checkLength refuses a key that is too long. The first release accepted longer keys than this one accepts
// for new values.
func checkLength(key string, isNew bool) error {
	most := maxOldKey
	if isNew {
		most = maxKey
	}
	if len(key) > most {
		return faultf(http.StatusRequestURITooLong, "key of %d bytes: at most %d are allowed", len(key), most)
	}
	return nil
}

// servedBy is the header that names the node that answered for a key. It is a variable, because staticcheck
// takes a constant for a mistyped name.
var servedBy = "DHT-Served-By"

// describe sets the header with the node that answered for a key, as far as info has it, such as "peer3;
// partition=383; ring=11". This is one header and not three, because net/http takes 3 us more for an answer
// with more than eight headers. A whole GET takes 40 us.
func (k *keys) describe(w http.ResponseWriter, key string, info partition.Info) {
	if info.Version == 0 {
		if m := k.cluster.Ring(); m != nil {
			info.Version = m.Version
			info.Partition = partition.Of([]byte(key), m.Settings.Partitions)
		}
	}
	value := append(make([]byte, 0, 64), cmp.Or(info.ServedBy, k.node)...)
	if info.Version != 0 {
		value = strconv.AppendUint(append(value, "; partition="...), uint64(info.Partition), 10)
		value = strconv.AppendUint(append(value, "; ring="...), uint64(info.Version), 10)
	}
	setHeader(w, servedBy, string(value))
}

// setHeader sets a header without a change of its name. Header.Set would send Etag and Dht-Found.
func setHeader(w http.ResponseWriter, name, value string) { w.Header()[name] = []string{value} }

// get reads the key. Carries all fields of partition.Record.
func (k *keys) get(w http.ResponseWriter, r *http.Request, key string) error {
	match, noneMatch, err := conditions(r.Header)
	if err != nil {
		return err
	}
	fails := func(found bool, stamp partition.Stamp) bool {
		return match.given && !match.matches(found, uint64(stamp))
	}
	isKnown := func(stamp partition.Stamp) bool {
		return noneMatch.given && noneMatch.matches(true, uint64(stamp))
	}
	wanted := func(stamp partition.Stamp) bool { return !fails(true, stamp) && !isKnown(stamp) }
	var result partition.Result
	release := nothing
	if until := waitEnd(r); until.IsZero() {
		result, release, err = k.read(r.Context(), key, wanted)
	} else {
		err = k.waits.carryOut(w, r, readWait(key, &noneMatch), until, 0, func() (found partition.Stamp, done bool, err error) {
			result.Close()
			release()
			result, release, err = k.read(r.Context(), key, wanted)
			return result.Record.Stamp, false, err
		})
	}
	defer release()
	defer result.Close()
	k.describe(w, key, result.Info)
	if err != nil {
		return err
	}
	stamp := result.Record.Stamp // 0 if the key has no value
	if stamp != 0 {
		setHeader(w, "ETag", tagOf(uint64(stamp)))
	}
	switch {
	case fails(result.Found, stamp):
		return conditionFailed(stamp)
	case !result.Found:
		return k.answerMissing(w, r)
	}
	setTTL(w, result.TTL)
	w.Header()["Cache-Control"] = noCache
	if isKnown(stamp) {
		return errNotModified
	}
	return sendRecord(w, r, &result.Record)
}

// sendRecord answers with the value of a record.
func sendRecord(w http.ResponseWriter, r *http.Request, rec *partition.Record) error {
	c, err := partition.ContentOf(rec.Value)
	if err != nil {
		return err
	}
	describeContent(w.Header(), c, rec.Stamp)
	writeValue(w, r, c.Bytes)
	return nil
}

// read gets a key from the table. wanted reports whether the client gets the value of that version. If it
// does not, a large value is left out of the result. The caller calls release when it has sent the value.
//
// The size of a large value is known only when its record is read. So the first read leaves the value out.
// Then read takes memory of that size, and reads again. If the value has grown meanwhile, read doubles the
// memory, up to the size of the largest value. So it ends even if the value grows all the time.
func (k *keys) read(ctx context.Context, key string, wanted func(partition.Stamp) bool) (result partition.Result, release func(), err error) {
	release = nothing
	result, err = k.readOnce(ctx, key, smallValue)
	for least := 0; err == nil && result.Record.LeftOut != 0 && wanted(result.Record.Stamp); {
		size := max(result.Record.LeftOut, least)
		result.Close()
		release()
		if err := acquire(ctx, k.room.memory, size); err != nil {
			return partition.Result{Info: result.Info}, nothing, err
		}
		release = func() { k.room.memory.Release(int64(size)) }
		result, err = k.readOnce(ctx, key, size)
		least = min(2*size, k.room.limits.ValueBytes+partition.MaxFields)
	}
	return result, release, err
}

// anyVersion is for reads that want the value of any version.
func anyVersion(partition.Stamp) bool { return true }

// readOnce reads a key. A value of more than most bytes is left out.
func (k *keys) readOnce(ctx context.Context, key string, most int) (partition.Result, error) {
	if err := acquire(ctx, k.room.requests, 1); err != nil {
		return partition.Result{}, err
	}
	defer k.room.requests.Release(1)
	return k.table.Get(ctx, []byte(key), most)
}

// writeValue answers with a value. The answer to HEAD has only its length.
func writeValue(w http.ResponseWriter, r *http.Request, value []byte) {
	setHeader(w, "Content-Length", strconv.Itoa(len(value)))
	switch {
	case r.Method == http.MethodHead:
	case len(value) > smallValue:
		writeLarge(w, value)
	default:
		w.Write(value)
	}
}

// answerMissing answers a request for a key without a value. The status is 200 without a body, or 404.
func (k *keys) answerMissing(w http.ResponseWriter, r *http.Request) error {
	setHeader(w, "DHT-Found", "false")
	handling := preference(r.Header, "handling")
	if handling == "strict" || handling == "lenient" {
		w.Header().Add("Preference-Applied", "handling="+handling)
	}
	if k.missingIsError(handling) {
		return errNoValue
	}
	w.Header().Set("Content-Length", "0") // also in the answer to HEAD
	return nil
}

// missingIsError reports whether a missing key is an error. handling is the preference of the request,
// "strict" or "lenient". Without it, the cluster's setting counts.
func (k *keys) missingIsError(handling string) bool {
	switch handling {
	case "strict":
		return true
	case "lenient":
		return false
	}
	m := k.cluster.Ring()
	return m != nil && m.Settings.Strict
}

// put stores the body. All checks that do not need the body are made before it is read. Carries all fields of
// partition.Record.
func (k *keys) put(w http.ResponseWriter, r *http.Request, key string) error {
	if r.Header["Content-Range"] != nil {
		// RFC 9110, section 14.5. Otherwise a part of a value would be stored as the whole value.
		return faultf(http.StatusBadRequest, "Content-Range: a value is written whole, not in parts")
	}
	op := partition.Op{Kind: partition.OpPut, Key: []byte(key)}
	var err error
	if op.TTL, op.KeepEnd, err = ttlOf(r, keepTTL); err != nil {
		return err
	}
	mediaType, err := mediaTypeOf(r.Header)
	if err != nil {
		return err
	}
	if op.Condition, err = writeCondition(r.Header); err != nil {
		return err
	}
	body, release, err := k.room.readBody(w, r, k.room.limits.ValueBytes, "value")
	defer release()
	if err != nil {
		return err
	}
	op.Value = partition.Content{Bytes: body, MediaType: mediaType}.Value()
	return k.write(w, r, op)
}

// renew gives the value a new time to live, or takes its time to live away. The value and its ETag stay the
// same.
func (k *keys) renew(w http.ResponseWriter, r *http.Request, key string) error {
	ttl, forEver, err := ttlOf(r, noTTL)
	if err != nil {
		return err
	}
	if ttl == 0 && !forEver || r.ContentLength != 0 {
		return faultf(http.StatusBadRequest, "PATCH changes the TTL: it needs %s and takes no body; PUT sets a value", ttlHeader)
	}
	condition, err := writeCondition(r.Header)
	if err != nil {
		return err
	}
	op := partition.Op{Kind: partition.OpRenew, Key: []byte(key), Condition: condition, TTL: ttl}
	if preference(r.Header, "return") == "representation" {
		return k.renewAndRead(w, r, op)
	}
	return k.write(w, r, op)
}

// renewAndRead renews a value and answers with it, as if both were one step. If there was another write
// between the two, the value that was renewed is gone, so renewAndRead starts again.
func (k *keys) renewAndRead(w http.ResponseWriter, r *http.Request, op partition.Op) error {
	key := string(op.Key)
	if err := k.waits.access.allow(r, readKeys, key); err != nil {
		return err
	}
	for until := waitEnd(r); ; {
		outcome, info, err := k.carryOut(w, r, op, until)
		if err := k.answerWrite(w, r, &op, outcome, info, err); err != nil {
			return err
		}
		isRenewed := func(stamp partition.Stamp) bool { return stamp == outcome.Stamp }
		sent, err := k.sendRenewed(w, r, key, isRenewed)
		if err != nil {
			return faultf(http.StatusGatewayTimeout, "the value has its new %s, but could not be read: %w", ttlHeader, err)
		}
		if sent {
			return nil
		}
		// These are about the value that is gone.
		delete(w.Header(), "ETag")
		delete(w.Header(), ttlHeader)
	}
}

// sendRenewed answers with the value of a key, if it is still the one that was renewed.
func (k *keys) sendRenewed(
	w http.ResponseWriter, r *http.Request, key string, isRenewed func(partition.Stamp) bool,
) (sent bool, err error) {
	result, release, err := k.read(r.Context(), key, isRenewed)
	defer release()
	defer result.Close()
	if err != nil || !isRenewed(result.Record.Stamp) {
		return false, err
	}
	w.Header().Add("Preference-Applied", "return=representation")
	return true, sendRecord(w, r, &result.Record)
}

// delete removes the key. A body is ignored.
func (k *keys) delete(w http.ResponseWriter, r *http.Request, key string) error {
	condition, err := writeCondition(r.Header)
	if err != nil {
		return err
	}
	return k.write(w, r, partition.Op{Kind: partition.OpDelete, Key: []byte(key), Condition: condition})
}

// carryOut passes a write to the table. If until is not zero, and the write has a condition that may hold
// later, it first waits for that, until then.
func (k *keys) carryOut(
	w http.ResponseWriter, r *http.Request, op partition.Op, until time.Time,
) (outcome partition.Outcome, info partition.Info, err error) {
	if !until.IsZero() {
		if wait := writeWait(&op); wait != nil {
			err = k.waits.carryOut(w, r, wait, until, len(op.Value), func() (found partition.Stamp, done bool, err error) {
				outcome, info, err = k.carryOut(w, r, op, time.Time{})
				return outcome.Stamp, !outcome.Failed, err
			})
			return outcome, info, err
		}
	}
	begun := time.Now()
	if id := lockIDOf(r); id != "" {
		outcome, info, err = k.writeAsHolder(r.Context(), op, id)
	} else {
		outcome, info, err = k.writeOnce(r.Context(), op)
	}
	if err == nil && !outcome.Failed && op.TTL > 0 && op.Kind != partition.OpAdd { // an add may have left the end as it was
		// Less, because it may have been carried out at once, and answered late.
		setTTL(w, max(op.TTL-time.Since(begun), 1))
	}
	return outcome, info, err
}

func (k *keys) writeOnce(ctx context.Context, op partition.Op) (partition.Outcome, partition.Info, error) {
	if err := acquire(ctx, k.room.requests, 1); err != nil {
		return partition.Outcome{}, partition.Info{}, err
	}
	defer k.room.requests.Release(1)
	outcome, info, err := k.table.Write(ctx, op)
	if err != nil {
		err = writeError(err)
	}
	return outcome, info, err
}

// write carries out a PUT, PATCH or DELETE, and answers with its outcome.
func (k *keys) write(w http.ResponseWriter, r *http.Request, op partition.Op) error {
	outcome, info, err := k.carryOut(w, r, op, waitEnd(r))
	return k.answerWrite(w, r, &op, outcome, info, err)
}

// answerWrite answers with the result of a write.
func (k *keys) answerWrite(
	w http.ResponseWriter, r *http.Request, op *partition.Op, outcome partition.Outcome, info partition.Info, err error,
) error {
	k.describe(w, string(op.Key), info)
	if err != nil {
		return err
	}
	deleted := op.Kind == partition.OpDelete && !outcome.Failed
	if outcome.Stamp != 0 && !deleted {
		setHeader(w, "ETag", tagOf(uint64(outcome.Stamp)))
	}
	switch {
	case outcome.Failed && op.Kind == partition.OpRenew && op.Condition.Always():
		return faultf(http.StatusNotFound, "the key has no value, so there is nothing to renew")
	case outcome.Failed:
		return conditionFailed(outcome.Stamp)
	case deleted && !outcome.Existed:
		return k.answerMissing(w, r)
	}
	return nil
}
