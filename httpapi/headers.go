package httpapi

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// This file reads the headers of requests. They have conditions on the version (If-Match, If-None-Match), the
// form of the answer (Accept), the wish for an error if a key is missing (Prefer), a time to live (DHT-TTL)
// and a media type (Content-Type).
//
// The ETag of a value is its stamp as a decimal number, such as "1700000000000000". The ETag of the ring is
// its version.

// tagOf returns the ETag for a number.
func tagOf(number uint64) string {
	tag := strconv.AppendUint(append(make([]byte, 0, 24), '"'), number, 10)
	return string(append(tag, '"'))
}

// tags is the list in If-Match or If-None-Match. The zero value stands for a request without that header.
type tags struct {
	given bool
	any   bool     // "*"
	list  []uint64 // the numbers in tags of nodes; other tags match nothing
}

// maxTags is how many versions a condition may list. Each version takes six times its bytes in the header,
// here and at the primary, for as long as the request waits.
const maxTags = 100

var errTags = errors.New(`give * or a list of ETags, each in double quotes, such as "1700000000000000"`)

// parseTags reads all lines of a header.
//
//	header     = "*" / #entity-tag            ; RFC 9110, sections 8.8.3 and 13.1
//	entity-tag = [ "W/" ] DQUOTE *etagc DQUOTE
func parseTags(lines []string) (tags, error) {
	if len(lines) == 0 {
		return tags{}, nil
	}
	found := tags{given: true}
	rest := strings.Join(lines, ",")
	if strings.Trim(rest, " \t") == "*" {
		found.any = true
		return found, nil
	}
	empty := true
	for {
		rest = strings.TrimLeft(rest, " \t,")
		if rest == "" {
			break
		}
		empty = false
		quoted, ok := strings.CutPrefix(strings.TrimPrefix(rest, "W/"), `"`)
		opaque, after, closed := strings.Cut(quoted, `"`)
		after = strings.TrimLeft(after, " \t")
		if !ok || !closed || after != "" && after[0] != ',' {
			return tags{}, errTags
		}
		rest = after
		if number, ok := record.VersionOf(opaque); ok {
			found.list = append(found.list, number)
		}
		if len(found.list) > maxTags {
			return tags{}, fmt.Errorf("more than %d ETags", maxTags)
		}
	}
	if empty {
		return tags{}, errTags
	}
	return found, nil
}

// matches reports whether the tags match a value or ring with that number. exists is false if there is none.
// Weak tags match, too. No node makes them, but many proxies make them of ours (record.VersionOf).
func (t *tags) matches(exists bool, number uint64) bool {
	return exists && (t.any || slices.Contains(t.list, number))
}

// conditions reads If-Match and If-None-Match.
func conditions(h http.Header) (match, noneMatch tags, err error) {
	if match, err = parseTags(h["If-Match"]); err != nil {
		return match, noneMatch, faultf(http.StatusBadRequest, "If-Match: %w", err)
	}
	if noneMatch, err = parseTags(h["If-None-Match"]); err != nil {
		return match, noneMatch, faultf(http.StatusBadRequest, "If-None-Match: %w", err)
	}
	return match, noneMatch, nil
}

// writeCondition reads the condition of a PUT or DELETE.
func writeCondition(h http.Header) (partition.Condition, error) {
	if h["If-Unmodified-Since"] != nil && h["If-Match"] == nil { // next to If-Match it is ignored (RFC 9110, section 13.1.4)
		return partition.Condition{}, faultf(http.StatusBadRequest,
			"If-Unmodified-Since: a second is too coarse for a precondition: send the value's ETag in If-Match instead")
	}
	match, noneMatch, err := conditions(h)
	if err != nil {
		return partition.Condition{}, err
	}
	if noneMatch.given && !noneMatch.any {
		return partition.Condition{}, faultf(http.StatusBadRequest,
			"If-None-Match on a write takes * only: for compare-and-swap, send the ETag in If-Match instead")
	}
	c := partition.Condition{IfPresent: match.any, IfAbsent: noneMatch.any}
	if match.given && !match.any {
		c.IfStamp = []partition.Stamp{} // not nil, because a list without a usable tag matches nothing
		for _, number := range match.list {
			c.IfStamp = append(c.IfStamp, partition.Stamp(number))
		}
	}
	return c, nil
}

// conditionFailed is the answer if a condition does not hold. stamp is the present version of the key, 0 if
// it has no value.
func conditionFailed(stamp partition.Stamp) error {
	if stamp == 0 {
		return faultf(http.StatusPreconditionFailed, "the key has no value: the precondition failed, nothing was changed")
	}
	return faultf(http.StatusPreconditionFailed, "the key's value has the version %s: the precondition failed, nothing was changed",
		tagOf(uint64(stamp)))
}

// wantsJSON reports whether a request prefers JSON to plain text. Clients that name neither, as curl and
// browsers do, get text.
func wantsJSON(h http.Header) bool {
	text, _, json := accepted(h)
	return json > 0 && json >= text
}

// accepted returns how much a request prefers plain text, lines of JSON and JSON, from 0 to 1 (RFC 9110,
// section 12.5.1).
func accepted(h http.Header) (text, lines, json float64) {
	for _, line := range h["Accept"] {
		for part := range strings.SplitSeq(line, ",") {
			kind, params, _ := strings.Cut(part, ";")
			switch strings.ToLower(strings.TrimSpace(kind)) {
			case "application/json", "application/problem+json", "application/*":
				json = max(json, quality(params))
			case "application/x-ndjson", "application/ndjson", "application/jsonl":
				lines = max(lines, quality(params))
			case "text/plain", "text/*":
				text = max(text, quality(params))
			}
		}
	}
	return text, lines, json
}

// wantsEvents reports whether a browser's EventSource has sent a request.
func wantsEvents(h http.Header) bool {
	return strings.Contains(strings.ToLower(strings.Join(h["Accept"], ",")), eventStream)
}

// quality returns the value of q in the parameters of one part of Accept. It returns 1 without a q, and 0 if
// q is not a number from 0 to 1.
func quality(params string) float64 {
	for param := range strings.SplitSeq(params, ";") {
		name, value, _ := strings.Cut(param, "=")
		if strings.EqualFold(strings.TrimSpace(name), "q") {
			q, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
			if err != nil || q < 0 || q > 1 {
				return 0
			}
			return q
		}
	}
	return 1
}

// fromBrowser reports whether a request looks as if a browser had sent it. In some browsers a page can change
// User-Agent and Accept-Language, but not remove them, and no page can set what begins with Sec-.
func fromBrowser(h http.Header) bool {
	if h["Sec-Fetch-Site"] != nil || h["Origin"] != nil || h["Referer"] != nil {
		return true
	}
	if agent := h["User-Agent"]; agent != nil && strings.HasPrefix(agent[0], "Mozilla/") && !strings.Contains(agent[0], "PowerShell/") {
		return true
	}
	// Node.js sends Accept-Language too, but with Sec-Fetch-Mode and without Sec-Fetch-Site. Browsers send
	// both or none.
	return h["Accept-Language"] != nil && h["Sec-Fetch-Mode"] == nil
}

// preference returns the value of one preference in Prefer (RFC 7240), in lower case. It returns "" if the
// request does not have it.
func preference(h http.Header, name string) string {
	for _, line := range h["Prefer"] {
		for part := range strings.SplitSeq(line, ",") {
			preference, _, _ := strings.Cut(part, ";")
			given, value, _ := strings.Cut(preference, "=")
			if strings.EqualFold(strings.TrimSpace(given), name) {
				return strings.ToLower(strings.Trim(value, " \t\"")) // as the RFC says, the first one counts
			}
		}
	}
	return ""
}

// preferredWait returns how long a request is willing to wait, and 0 if it does not wait. As the RFC says, a
// value that cannot be parsed is ignored.
func preferredWait(h http.Header) time.Duration {
	text := preference(h, "wait")
	if text == "" {
		return 0
	}
	seconds, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0
	}
	return min(time.Duration(seconds)*time.Second, maxWaiting)
}

// A client gives a value a time to live in the header DHT-TTL. If it cannot easily send a header, it uses
// ?ttl=. The time is in seconds, or has a unit as in 30s, 15m, 24h and 7d. Answers have the same header with
// the remaining seconds.

const (
	ttlHeader = "DHT-TTL"
	ttlQuery  = "ttl"
	noTTL     = "none" // with PATCH: the value is to live for ever
	keepTTL   = "keep" // with PUT and POST: the new value ends when the present one would
)

// ttlOf returns the time to live that a request gives its value, 0 if it gives none. Instead of a time it may
// have a word; says reports whether it has.
func ttlOf(r *http.Request, word string) (ttl time.Duration, says bool, err error) {
	all := r.Header["Dht-Ttl"]
	if r.URL.RawQuery != "" {
		all = slices.Concat(all, r.URL.Query()[ttlQuery])
	}
	switch {
	case len(all) == 0:
		return 0, false, nil
	case len(all) > 1:
		return 0, false, faultf(http.StatusBadRequest, "%s is given %d times, as header or as ?%s=: give it once", ttlHeader, len(all), ttlQuery)
	}
	text := strings.TrimSpace(all[0])
	if word != "" && text == word {
		return 0, true, nil
	}
	if ttl, err = ParseTTL(text); err != nil {
		err = faultf(http.StatusBadRequest, "%s %s: %w", ttlHeader, shorten(text), err)
	}
	return ttl, false, err
}

// ParseTTL reads a time to live. Its error says how to write one.
func ParseTTL(text string) (time.Duration, error) {
	number, unit, times := text, "s", time.Duration(1)
	if days, ok := strings.CutSuffix(text, "d"); ok { // time.ParseDuration does not know days
		number, unit, times = days, "h", 24
	}
	ttl, err := time.ParseDuration(text)
	if _, notNumber := strconv.ParseFloat(number, 64); notNumber == nil {
		ttl, err = time.ParseDuration(number + unit)
	}
	if err != nil || ttl < time.Millisecond || ttl > kv.MaxTTL/times {
		return 0, errors.New("give the TTL in seconds or as in 30s, 15m, 24h and 7d, up to 100 years; " +
			"leave it out for no expiry")
	}
	return ttl * times, nil
}

// setTTL sets the header with the seconds that a value has left to live.
func setTTL(w http.ResponseWriter, ttl time.Duration) {
	if ttl > 0 {
		setHeader(w, ttlHeader, strconv.FormatInt(record.Seconds(ttl), 10))
	}
}

// keyParameters has the parameters that requests for one key may have.
var keyParameters = map[string][]string{
	http.MethodPut:    {ttlQuery, lockIDQuery, addQuery, minQuery, maxQuery},
	http.MethodPost:   {ttlQuery, lockIDQuery, addQuery, minQuery, maxQuery},
	http.MethodPatch:  {ttlQuery},
	http.MethodDelete: {lockIDQuery},
	methodLock:        {ttlQuery},
}

// cacheBuster is a parameter that every route ignores. Some libraries add it with a timestamp, so that no
// cache answers.
const cacheBuster = "_"

// parametersOf returns the parameters of a request. It refuses a parameter that is not known, because its
// sender expected an effect.
func parametersOf(r *http.Request, known ...string) (url.Values, error) {
	if r.URL.RawQuery == "" {
		return nil, nil
	}
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, faultf(http.StatusBadRequest, "the query cannot be parsed: %w; a '?' in a path is %%3F", err)
	}
	delete(query, cacheBuster)
	for _, name := range slices.Sorted(maps.Keys(query)) { // so that the same request always gets the same error
		switch values := query[name]; {
		case !slices.Contains(known, name):
			takes := cmp.Or(strings.Join(known, ", "), "none")
			return nil, faultf(http.StatusBadRequest, "unknown parameter %q: this request takes %s; a '?' in a path is %%3F", shorten(name), takes)
		case name == "op" && slices.Min(values) == slices.Max(values): // batches have always allowed the repetition
		case len(values) > 1:
			return nil, faultf(http.StatusBadRequest, "the parameter %s is given %d times", name, len(values))
		}
	}
	return query, nil
}

// switchIn reports whether a request has a parameter with the value true. It has no others.
func switchIn(r *http.Request, name string) (on bool, err error) {
	query, err := parametersOf(r, name)
	if err == nil && query.Has(name) {
		if on, err = strconv.ParseBool(query.Get(name)); err != nil {
			err = faultf(http.StatusBadRequest, "%s=%s: write %[1]s=true, or leave it out", name, shorten(query.Get(name)))
		}
	}
	return on, err
}

// isEncoded reports whether a request's body has a content coding, such as gzip. "identity" means none.
func isEncoded(h http.Header) bool {
	for _, line := range h["Content-Encoding"] {
		for coding := range strings.SplitSeq(line, ",") {
			if coding = strings.TrimSpace(coding); coding != "" && !strings.EqualFold(coding, "identity") {
				return true
			}
		}
	}
	return false
}

// mediaTypeOf returns the media type of a request's body. curl sends a default type with every --data, and
// this type counts as none.
func mediaTypeOf(h http.Header) (string, error) {
	if isEncoded(h) {
		return "", faultf(http.StatusUnsupportedMediaType,
			"Content-Encoding is not supported, because values are stored as sent: leave it out, and name the format in Content-Type")
	}
	mediaType := h.Get("Content-Type")
	switch {
	case strings.HasPrefix(mediaType, "application/x-www-form-urlencoded"):
		return "", nil
	case strings.HasPrefix(mediaType, "multipart/form-data"): // a value with lines of the form
		return "", faultf(http.StatusUnsupportedMediaType, "multipart forms are not supported: send the value as the body, with curl -T FILE or --data-binary @FILE")
	}
	return withoutC1(mediaType), kv.CheckMediaType(mediaType)
}

// withoutC1 replaces the control characters U+0080 to U+009F, which some terminals execute. HTTP allows them
// in a header, and file names that were encoded twice have them, so they are no reason to refuse a value.
func withoutC1(mediaType string) string {
	return strings.Map(func(r rune) rune {
		if r >= 0x80 && r <= 0x9f {
			return '?'
		}
		return r
	}, mediaType)
}

// describeContent sets the headers with a value's media type, its restrictions in browsers, and the time of
// its last change.
func describeContent(h http.Header, c partition.Content, stamp partition.Stamp) {
	h["Content-Type"] = octetStream
	if c.MediaType != "" {
		h["Content-Type"] = []string{c.MediaType}
	}
	if h[securityPolicy] == nil {
		h[securityPolicy] = sandbox
	} else {
		h[securityPolicy] = unframedSandbox
	}
	h["Last-Modified"] = []string{string(appendDate(make([]byte, 0, 32), modified(stamp)))}
}

// appendDate appends a time in http.TimeFormat. Time.AppendFormat would parse that layout for each answer.
func appendDate(b []byte, t time.Time) []byte {
	t = t.UTC()
	year, month, day := t.Date()
	if year < 0 || year > 9999 {
		return t.AppendFormat(b, http.TimeFormat)
	}
	hour, minute, second := t.Clock()
	two := func(n int, after string) { b = append(append(b, byte('0'+n/10%10), byte('0'+n%10)), after...) }
	b = append(append(b, t.Weekday().String()[:3]...), ", "...)
	two(day, " ")
	b = append(append(b, month.String()[:3]...), ' ')
	two(year/100, "")
	two(year, " ")
	two(hour, ":")
	two(minute, ":")
	two(second, " GMT")
	return b
}
