package client

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"pipelinedht/httpapi/record"
)

// keyPath is in front of every key.
const keyPath = "/db/"

// KeyPath returns the path of a key in a URL, such as /db/users/7. It percent-encodes what would have another
// meaning there.
//
// A "/" stays as it is, because some proxies refuse %2F. Beside another "/", or beside "." or "..", it
// becomes %2F. Otherwise programs on the way would shorten the path, and it would lead to another key.
func KeyPath(key string) string {
	parts := strings.Split(key, "/")
	isPlain := func(part string) bool { return part != "" && part != "." && part != ".." }
	path := keyPath + url.PathEscape(parts[0])
	for i, part := range parts[1:] {
		slash := "%2F"
		isLast := i+2 == len(parts)
		if isPlain(parts[i]) && (isPlain(part) || part == "" && isLast) {
			slash = "/"
		}
		path += slash + url.PathEscape(part)
	}
	return path
}

// Version of a value. Two values of a key never have the same version. 0 is no version.
type Version uint64

// noVersion is the version of a value that came without an ETag, because something in front of the node has
// removed it. No value has this version. With 0, a write on the condition of this version would replace any
// value.
const noVersion = ^Version(0)

// tag returns the ETag for v.
func (v Version) tag() string { return `"` + strconv.FormatUint(uint64(v), 10) + `"` }

// versionOf reads the ETag of an answer; 0 if there is none.
func versionOf(h http.Header) Version {
	v, _ := record.VersionOf(h.Get("ETag"))
	return Version(v)
}

// Value is what a key holds. Found is false if it holds nothing.
type Value struct {
	Found     bool
	Bytes     []byte
	MediaType string // as it was given with the value; without one, application/octet-stream
	Version   Version
	TTL       time.Duration // time that the value has left to live, in whole seconds; 0 means for ever
}

// Condition of a write. The node checks it in one step with the write. The zero Condition always holds.
type Condition struct {
	IfAbsent  bool    // the key must hold nothing
	IfPresent bool    // the key must hold something
	IfVersion Version // the key must hold this version; 0: any
	// Wait is how long the node waits for IfAbsent or IfPresent to hold, in whole seconds.
	Wait time.Duration
}

func (c Condition) header() http.Header {
	h := make(http.Header)
	if c.IfAbsent {
		h.Set("If-None-Match", "*")
	}
	// A request has only one If-Match. A version includes the condition that there is a value.
	if c.IfVersion != 0 {
		h.Set("If-Match", c.IfVersion.tag())
	} else if c.IfPresent {
		h.Set("If-Match", "*")
	}
	return h
}

// Get reads a key.
func (c *Client) Get(ctx context.Context, key string) (Value, error) { return c.get(ctx, key, nil, 0) }

// get reads a key by a request with these headers, which may wait. Carries all fields of partition.Record.
func (c *Client) get(ctx context.Context, key string, header http.Header, wait time.Duration) (Value, error) {
	body, h, err := c.fetch(ctx, call{method: http.MethodGet, path: keyPath + key, header: header, wait: wait})
	if err != nil {
		return Value{}, err
	}
	if h.Get("DHT-Found") == "false" {
		return Value{}, nil
	}
	seconds, _ := strconv.Atoi(h.Get("DHT-TTL")) // 0 without one
	return Value{
		Found: true, Bytes: body, MediaType: h.Get("Content-Type"), Version: cmp.Or(versionOf(h), noVersion),
		TTL: time.Duration(seconds) * time.Second,
	}, nil
}

// PutOptions are the options of a Put. The zero PutOptions are for a plain put.
type PutOptions struct {
	Condition
	MediaType string        // media type of the value, such as "text/plain"; empty for plain bytes
	TTL       time.Duration // time to live; 0 means for ever
	KeepTTL   bool          // the value ends when the one before it would have ended; TTL is ignored
}

// Put sets a key's value and returns its new version. Errors: ErrCondition, ErrNotDone, ErrUnknown.
// Carries all fields of partition.Record.
func (c *Client) Put(ctx context.Context, key string, value []byte, options PutOptions) (Version, error) {
	header := options.header()
	if options.MediaType != "" {
		header.Set("Content-Type", options.MediaType)
	}
	if options.KeepTTL {
		header.Set("DHT-TTL", "keep")
	} else if options.TTL != 0 {
		header.Set("DHT-TTL", options.TTL.String())
	}
	// Not PUT, which proxies repeat; see delete.go.
	_, h, err := c.fetch(ctx, call{method: http.MethodPost, path: keyPath + key, header: header, body: value, wait: options.Wait})
	if err != nil {
		return 0, err
	}
	return cmp.Or(versionOf(h), noVersion), nil
}

// Renew gives a value a new time to live; 0: it stays for ever. Its bytes and its version stay the same. Errors:
// ErrCondition, also if the key has no value; ErrNotDone; ErrUnknown.
func (c *Client) Renew(ctx context.Context, key string, ttl time.Duration, condition Condition) error {
	condition.IfPresent = true
	header := condition.header()
	header.Set("DHT-TTL", ttl.String())
	if ttl == 0 {
		header.Set("DHT-TTL", "none")
	}
	_, _, err := c.fetch(ctx, call{
		method: http.MethodPatch, path: keyPath + key, header: header, wait: condition.Wait, idempotent: condition.IfVersion != 0,
	})
	return err
}
