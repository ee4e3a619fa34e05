package httpapi

import (
	"errors"
	"net/http"
	"slices"
	"strings"

	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// A write with the header Idempotency-Key takes effect once, however often and to whichever nodes it is sent. The
// responses that the cluster remembers are 200, 409, 412, and the 404 of a DELETE or PATCH.
//
// Earlier releases ignore that header, so clients may send it with any request and in any form. Such a request is still
// served, and the response says "DHT-Idempotency: ignored". That comes too late for a client that retries after a lost
// response. Such a client sends "DHT-Idempotency: required", and gets a refusal instead.
//
// Proxies repeat a write when they see Idempotency-Key, so a 503 no longer proves that it had no effect.
// "DHT-Idempotency: key=ID" says the same as the two headers, but not to proxies.

const (
	idempotencyKeyHeader = "Idempotency-Key"
	idempotencyHeader    = "DHT-Idempotency"
	repeatedHeader       = "DHT-Repeated"
	maxIdempotencyKey    = 255
)

// parseIdempotency parses both headers. Required is set even after an error.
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

// optionalIdempotency is parseIdempotency for the writes of earlier releases: it ignores an invalid idempotency key
// unless one is required.
func optionalIdempotency(w http.ResponseWriter, r *http.Request) (kv.Idempotency, error) {
	idempotency, err := parseIdempotency(r.Header)
	if err != nil && !idempotency.Required {
		setHeader(w, idempotencyHeader, "ignored")
		err = nil
	}
	return idempotency, err
}

// parseIdempotencyKey returns the key among a header's values, or "" if there are none.
func parseIdempotencyKey(keys []string) (string, error) {
	if keys == nil {
		return "", nil
	}

	key := keys[0]
	isAmbiguous := slices.ContainsFunc(keys, func(other string) bool { return other != key }) // middleware may repeat the header
	isEmpty := key == "" || key == `""`                                                       // an unset variable, in the quotes of the IETF's draft
	if isAmbiguous || isEmpty || len(key) > maxIdempotencyKey || strings.ContainsFunc(key, func(c rune) bool { return c < ' ' || c > '~' }) {
		return "", httpErrorf(http.StatusBadRequest, "%s: send one key of 1 to %d printable ASCII characters, such as a UUID",
			idempotencyKeyHeader, maxIdempotencyKey)
	}
	return key, nil
}

// ignoreIdempotency is optionalIdempotency for the kinds of writes that take no idempotency key.
// what names the kind.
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

// reportIdempotency tells the client of a write what has become of its idempotency key,
// and returns the write's error.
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

// markRepeated says that a response is that of an earlier request.
func (m *metrics) markRepeated(w http.ResponseWriter) {
	setHeader(w, repeatedHeader, "true")
	m.repeats.Inc()
}

// adviseRetry replaces the advice for an unknown outcome, for a request whose idempotency key was honoured.
func adviseRetry(err error) error {
	if errors.Is(err, partition.ErrUnknown) {
		return httpErrorf(http.StatusGatewayTimeout, "%w; send the request again with the same %s", err, idempotencyKeyHeader)
	}
	return err
}
