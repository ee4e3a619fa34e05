package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/partition/notify"
)

const keyPath = "/db/"

// KeyPath returns the percent-encoded URL path of a key, such as /db/users/7.
//
// A "/" in the key is normally left as it is, because some proxies reject %2F. Next to another "/", or to a "." or
// ".." segment, it becomes %2F: otherwise a proxy could normalize the path into that of another key.
func KeyPath(key string) string {
	isPlain := func(part string) bool { return part != "" && part != "." && part != ".." }

	var path strings.Builder
	path.Grow(len(keyPath) + len(key))
	path.WriteString(keyPath)
	part, rest, hasMore := strings.Cut(key, "/")
	path.WriteString(url.PathEscape(part))
	for hasMore {
		previous := part
		part, rest, hasMore = strings.Cut(rest, "/")
		slash := "%2F"
		if isPlain(previous) && (isPlain(part) || (part == "" && !hasMore)) {
			slash = "/"
		}
		path.WriteString(slash)
		path.WriteString(url.PathEscape(part))
	}
	return path.String()
}

// Version identifies a value; it is the value's ETag. A key never has the same version twice. A missing key has version 0.
type Version uint64

// noVersion stands in for the version of a value whose ETag a proxy has removed. No value has it, so a write
// conditional on it fails. With 0, that write would succeed if the key had been deleted meanwhile.
const noVersion = ^Version(0)

// tag returns the ETag for v.
func (v Version) tag() string { return `"` + strconv.FormatUint(uint64(v), 10) + `"` }

// versionOf returns the version in a response's ETag, or 0.
func versionOf(h http.Header) Version {
	v, _ := record.VersionOf(h.Get(etagHeader))
	return Version(v)
}

// ttlOf returns the remaining time to live in a response, or 0.
func ttlOf(h http.Header) time.Duration { return time.Duration(headerInt(h, ttlHeader)) * time.Second }

// Value is the result of a read. Found is false if the key does not exist.
type Value struct {
	Found     bool
	Bytes     []byte
	MediaType string // as it was written; application/octet-stream by default
	Version   Version
	TTL       time.Duration // remaining time to live, in whole seconds; 0 means no expiry
}

// valueOf returns the Value of a key that exists.
func valueOf(r record.Record) Value {
	return Value{Found: true, Bytes: r.Value, MediaType: cmp.Or(r.Type, "application/octet-stream"), Version: Version(r.Version), TTL: r.TTL}
}

// IfUnchanged returns the condition for a compare-and-swap: the key still has this value, or is still missing.
func (v Value) IfUnchanged() Condition {
	if !v.Found {
		return Condition{IfAbsent: true}
	}
	return Condition{IfVersion: new(cmp.Or(v.Version, noVersion))}
}

// Condition makes a write conditional. The primary checks it atomically with the write, which fails with
// ErrCondition if it does not hold. The zero Condition always holds.
type Condition struct {
	IfAbsent  bool // the key must not exist
	IfPresent bool // the key must exist
	// IfVersion, if not nil, is the version that the key must have, as in new(lock.Token()). A missing key has version 0,
	// so a pointer to 0 is the same as IfAbsent.
	IfVersion *Version
	// Wait is how long to block until IfAbsent or IfPresent holds, in whole seconds.
	Wait time.Duration
}

func (c Condition) requiresAbsence() bool {
	return c.IfAbsent || (c.IfVersion != nil && *c.IfVersion == 0)
}

// requiresVersion reports whether the key must have one particular value.
func (c Condition) requiresVersion() bool { return c.IfVersion != nil && *c.IfVersion != 0 }

func (c Condition) header() http.Header {
	h := make(http.Header)
	if c.requiresAbsence() {
		h.Set("If-None-Match", "*")
	}
	// A request has only one If-Match, but a version implies that the key exists.
	if c.requiresVersion() {
		h.Set("If-Match", c.IfVersion.tag())
	} else if c.IfPresent {
		h.Set("If-Match", "*")
	}
	return h
}

// batchFields returns the condition as the IfMatch and IfNoneMatch fields of a record.Operation.
func (c Condition) batchFields() (ifMatch, ifNoneMatch string) {
	h := c.header()
	return h.Get("If-Match"), h.Get("If-None-Match")
}

// canWait reports whether Wait applies to this kind of condition.
func (c Condition) canWait() bool { return c.requiresAbsence() != c.IfPresent && !c.requiresVersion() }

// write sends a write with this condition. A Wait beyond maxWait takes several requests.
func (s session) write(ctx context.Context, call call, condition Condition) (http.Header, error) {
	start := time.Now()
	fetch := session.fetch
	if call.method != http.MethodPatch && s.needsIdempotencyKey(ctx, condition) {
		fetch = session.fetchIdempotently
	}

	for {
		_, h, err := fetch(s, ctx, call)
		if !errors.Is(err, ErrCondition) || !condition.canWait() || call.wait <= maxWait || !notify.Sleep(ctx, failoverBackoff) {
			return h, err
		}
		call.wait = condition.Wait - time.Since(start)
	}
}

// Get reads a key. A missing key is not an error: Value.Found is false.
func (c *Client) Get(ctx context.Context, key string) (Value, error) {
	return c.session().read(ctx, key)
}

// read is a plain get that is reported to the hook.
func (s session) read(ctx context.Context, key string) (_ Value, err error) {
	defer s.beginCall(ctx, Call{Operation: "get", Key: key}).end(&err)
	return s.get(ctx, key, nil, 0)
}

// get reads a key with extra request headers. If wait is not 0, it is a long poll.
func (s session) get(ctx context.Context, key string, header http.Header, wait time.Duration) (Value, error) {
	body, h, err := s.fetch(ctx, call{method: http.MethodGet, path: keyPath + key, header: header, wait: wait})
	if err != nil {
		return Value{}, err
	}
	defer recycleHeader(h)

	if h.Get(foundHeader) == "false" {
		return Value{}, nil
	}
	return Value{
		Found: true, Bytes: body, MediaType: h.Get("Content-Type"), Version: cmp.Or(versionOf(h), noVersion),
		TTL: ttlOf(h),
	}, nil
}

// PutOptions configures Put. The zero value is an unconditional write that never expires.
type PutOptions struct {
	Condition
	MediaType string        // such as "text/plain"; empty for plain bytes
	TTL       time.Duration // time to live; 0 means no expiry
	KeepTTL   bool          // keep the expiry of the previous value; TTL is ignored
}

// Put sets a key's value and returns its new version. The errors are ErrCondition, ErrNotDone and ErrUnknown.
func (c *Client) Put(ctx context.Context, key string, value []byte, options PutOptions) (_ Version, err error) {
	s := c.session()
	defer s.beginCall(ctx, Call{Operation: "put", Key: key}).end(&err)

	h, err := s.write(ctx, putCall(key, value, options), options.Condition)
	if err != nil {
		return 0, err
	}
	defer recycleHeader(h)
	return cmp.Or(versionOf(h), noVersion), nil
}

// ttlText formats a TTL for a node. A very long TTL may be a Unix time that was multiplied by time.Second. A node
// recognizes that mistake only in a number without a unit.
func ttlText(ttl time.Duration) string {
	const fiftyYears = 50 * 365 * 24 * time.Hour
	if ttl < fiftyYears {
		return ttl.String()
	}
	return strconv.FormatFloat(ttl.Seconds(), 'f', -1, 64)
}

func putCall(key string, value []byte, options PutOptions) call {
	header := options.header()
	if options.MediaType != "" {
		header.Set("Content-Type", options.MediaType)
	}
	if options.KeepTTL {
		header.Set(ttlHeader, "keep")
	} else if options.TTL != 0 {
		header.Set(ttlHeader, ttlText(options.TTL))
	}

	// Not PUT, which proxies retry; see api_delete.go.
	return call{method: http.MethodPost, path: keyPath + key, header: header, body: value, wait: options.Wait}
}

// Renew sets a key's time to live, or removes its expiry if ttl is 0. The value and its version do not change. Renew
// fails with ErrCondition if condition does not hold or the key does not exist. The other errors are ErrNotDone and
// ErrUnknown.
//
// A renewal with IfVersion is retried if its response is lost. A retried renewal takes effect only once, and
// Client.RetryAllWrites enables retries for every renewal without Condition.Wait.
func (c *Client) Renew(ctx context.Context, key string, ttl time.Duration, condition Condition) (err error) {
	s := c.session()
	defer s.beginCall(ctx, Call{Operation: "renew", Key: key}).end(&err)

	condition.IfPresent = true
	renewal := renewalCall(key, ttl, condition)

	if renewal.idempotent || (s.retryAllWrites && !renewal.isLongPoll()) {
		renewal.idempotencyKey = rand.Text()
		_, _, err = s.fetchWithKey(ctx, renewal)
	} else {
		_, err = s.write(ctx, renewal, condition)
	}
	return err
}

func renewalCall(key string, ttl time.Duration, condition Condition) call {
	header := condition.header()
	header.Set(ttlHeader, ttlText(ttl))
	if ttl == 0 {
		header.Set(ttlHeader, "none")
	}
	return call{method: http.MethodPatch, path: keyPath + key, header: header, wait: condition.Wait, idempotent: condition.requiresVersion()}
}
