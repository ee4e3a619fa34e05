package httpapi

import (
	"errors"
	"net/http"
	"slices"
	"strings"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// A write with an Idempotency-Key header takes effect once, even if it is retried on other nodes. The cluster remembers
// responses with status 200, 409 and 412, and the 404 of a DELETE or PATCH.
//
// Earlier releases ignore the header, so existing clients may send an invalid key, or send a key where it is not
// supported. Such a request is still served, and the response says "DHT-Idempotency: ignored". A client that loses the
// response never sees that warning, so clients that retry send "DHT-Idempotency: required" to have the request rejected
// instead.
//
// Some proxies retry a write that has an Idempotency-Key, after which a 503 no longer proves that the write had no
// effect. "DHT-Idempotency: key=ID" is equivalent to the two headers, but proxies do not recognize it.

const (
	idempotencyKeyHeader = "Idempotency-Key"
	idempotencyHeader    = "DHT-Idempotency"
	repeatedHeader       = "DHT-Repeated"
	maxIdempotencyKey    = 255
)

// parseIdempotency parses the Idempotency-Key and DHT-Idempotency headers. The result's Required field is valid even
// after an error.
func parseIdempotency(h http.Header) (kv.Idempotency, error) {
	mode := h["Dht-Idempotency"]
	keys := h[idempotencyKeyHeader]
	if len(mode) == 1 && strings.HasPrefix(mode[0], "key=") {
		keys = []string{strings.TrimPrefix(mode[0], "key=")}
		mode = []string{"required"}
	}

	required := mode != nil
	key, err := parseIdempotencyKey(keys)
	switch {
	case required && (len(mode) > 1 || !strings.EqualFold(mode[0], "required")):
		err = httpErrorf(http.StatusBadRequest, `%s: write "required" or "key=ID", or leave the header out`, idempotencyHeader)
	case required && key == "" && err == nil:
		err = httpErrorf(http.StatusBadRequest, "%s is required, but the request has no %s", idempotencyHeader, idempotencyKeyHeader)
	}
	return kv.Idempotency{Key: key, Required: required}, err
}

// optionalIdempotency is like parseIdempotency, but ignores an invalid key unless idempotency is required. It is for
// the writes on which earlier releases ignored the header.
func optionalIdempotency(w http.ResponseWriter, r *http.Request) (kv.Idempotency, error) {
	idempotency, err := parseIdempotency(r.Header)
	if err != nil && !idempotency.Required {
		setHeader(w, idempotencyHeader, "ignored")
		err = nil
	}
	return idempotency, err
}

// parseIdempotencyKey validates the header's values and returns the key, or "" if the header is absent.
func parseIdempotencyKey(keys []string) (string, error) {
	if keys == nil {
		return "", nil
	}

	key := keys[0]
	isAmbiguous := slices.ContainsFunc(keys, func(other string) bool { return other != key }) // middleware may repeat the header
	isEmpty := key == "" || key == `""`                                                       // the IETF draft quotes keys, so a script with an unset variable sends ""
	if isAmbiguous || isEmpty || len(key) > maxIdempotencyKey || strings.ContainsFunc(key, func(c rune) bool { return c < ' ' || c > '~' }) {
		return "", httpErrorf(http.StatusBadRequest, "%s: send one key of 1 to %d printable ASCII characters, such as a UUID",
			idempotencyKeyHeader, maxIdempotencyKey)
	}
	return key, nil
}

// ignoreIdempotency handles the idempotency headers of a write that does not support them. It rejects a required key,
// and reports an optional key as ignored. The what argument names the kind of write in the error.
func ignoreIdempotency(w http.ResponseWriter, r *http.Request, what string) error {
	idempotency, err := optionalIdempotency(w, r)
	switch {
	case err != nil:
		return err
	case idempotency.Required:
		return httpErrorf(http.StatusBadRequest, "%s takes no %s: nothing was changed", what, idempotencyKeyHeader)
	case idempotency.Key != "":
		setHeader(w, idempotencyHeader, "ignored")
	}
	return nil
}

// reportIdempotency sets the response headers that say whether the idempotency key was ignored or the response was
// replayed. It returns err, with retry advice if that applies.
func (k *keyHandler) reportIdempotency(w http.ResponseWriter, opts *kv.WriteOptions, result *kv.WriteResult, err error) error {
	switch {
	case opts.Idempotency.Key == "":
		return err
	case result.IdempotencyIgnored:
		setHeader(w, idempotencyHeader, "ignored")
		return err
	case result.Repeated:
		k.metrics.markRepeated(w)
	}
	return adviseRetry(err)
}

// markRepeated marks and counts a response that is replayed from an earlier request with the same idempotency key.
func (m *metrics) markRepeated(w http.ResponseWriter) {
	setHeader(w, repeatedHeader, "true")
	m.repeats.Inc()
}

// adviseRetry rewrites an unknown-outcome error to recommend a retry. Use it only if the request's idempotency key was
// honoured.
func adviseRetry(err error) error {
	if errors.Is(err, partition.ErrUnknown) {
		return httpErrorf(http.StatusGatewayTimeout, "%w; send the request again with the same %s", err, idempotencyKeyHeader)
	}
	return err
}
