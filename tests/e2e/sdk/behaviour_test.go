//go:build e2e

package sdk_test

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/tests/harness"
)

// behaviour describes one call on a key whose value is 41, and the outcome expected from every client.
type behaviour struct {
	name      string
	languages string // empty means all; some invalid calls cannot be expressed in Go
	expires   bool   // the key has a TTL before the call
	call      string // "batch put" is a batch of this one operation, and "atomic put" a transaction
	args      args
	options   args   // of a batch or transaction as a whole
	result    string // a regular expression for the result, or for the kind of error
	advice    string // a part of the error's message
	stored    string // the value afterwards, with " expires" if it has a TTL
}

const (
	anyVersion  = `\d{16}`
	unchanged   = "41"
	checkFailed = `CheckFailed 1 \w+ \d{16}` // its line, key and version

	// A batch has failed conditions as results, in quotes. Go's Batch has all errors of operations as results.
	anyConflict = `"?ConditionFailed"?|` + checkFailed
	anyRefusal  = `TypeError|ValueError|"?TableError"?`
)

// argumentRules must hold for a write alone, in a batch and in a transaction.
var argumentRules = []behaviour{
	{name: "text is UTF-8", call: "put", args: args{"value": "é"}, result: anyVersion, stored: "é"},
	{name: "a value must be given", languages: scriptLanguages, call: "put", args: args{"value": nil}, result: "TypeError", stored: unchanged},
	{name: "a number is no value", languages: scriptLanguages, call: "put", args: args{"value": 7}, result: "TypeError", stored: unchanged},
	{name: "half a character is no text", languages: scriptLanguages, call: "put", args: args{"value": json.RawMessage(`"\ud83d"`)}, result: "TypeError|UnicodeEncodeError", stored: unchanged},
	{name: "a number is no key", languages: scriptLanguages, call: "delete", args: args{"key": 7}, result: "TypeError", stored: unchanged},
	{name: "a media type is no header", call: "put", args: args{"value": "v", "mediaType": "a\r\nDHT-TTL: 5"}, result: anyRefusal, stored: unchanged},

	{name: "an empty version is no condition", languages: scriptLanguages, call: "put", args: args{"value": "v", "version": ""}, result: "TypeError", stored: unchanged},
	{name: "an empty version is no condition", languages: scriptLanguages, call: "delete", args: args{"version": " "}, result: "TypeError", stored: unchanged},
	{name: "a version is no header", languages: scriptLanguages, call: "put", args: args{"value": "v", "version": "7\r\nDHT-TTL: 5"}, result: "TypeError|ValueError", stored: unchanged},
	{name: "no value has the version 0", languages: scriptLanguages, call: "delete", args: args{"version": 0}, result: anyConflict, stored: unchanged},
	{name: "no value has a word as its version", languages: scriptLanguages, call: "delete", args: args{"version": "stale"}, result: anyConflict, stored: unchanged},
	{name: "an empty ETag never holds", languages: scriptLanguages, call: "delete", args: args{"version": `""`}, result: anyConflict + "|" + anyRefusal, stored: unchanged},
	{name: "a key with a value is not absent", languages: scriptLanguages, call: "put", args: args{"value": "v", "version": "absent"}, result: anyConflict, stored: unchanged},
	{name: "a key with a value is not absent", languages: scriptLanguages, call: "delete", args: args{"version": "absent"}, result: anyConflict, stored: unchanged},
	{name: "an ETag is a version", languages: scriptLanguages, call: "put", args: args{"value": "v", "version": `W/"7"`}, result: anyConflict, stored: unchanged},

	{name: "seconds", call: "put", args: args{"value": "v", "ttl": 499.5}, result: anyVersion, stored: "v expires"},
	{name: "units", languages: nodeEntries, call: "put", args: args{"value": "v", "ttl": "1h30m"}, result: anyVersion, stored: "v expires"},
	{name: "no ttl removes the expiry", expires: true, call: "put", args: args{"value": "v"}, result: anyVersion, stored: "v"},
	{name: "null is no expiry", expires: true, call: "put", args: args{"value": "v", "ttl": nil}, result: anyVersion, stored: "v"},
	{name: "none is no expiry", expires: true, call: "put", args: args{"value": "v", "ttl": "none"}, result: anyVersion, stored: "v"},
	{name: "keep", expires: true, call: "put", args: args{"value": "v", "ttl": "keep"}, result: anyVersion, stored: "v expires"},
	{name: "keep without an expiry", call: "put", args: args{"value": "v", "ttl": "keep"}, result: anyVersion, stored: "v"},
	{name: "a word is no ttl", languages: scriptLanguages, call: "put", args: args{"value": "v", "ttl": "soon"}, result: "TypeError", stored: unchanged},
	{name: "a Unix time is no ttl", call: "put", args: args{"value": "v", "ttl": time.Now().Unix() + 60}, result: anyRefusal, stored: unchanged},
	{name: "a Unix time is no ttl", call: "add", args: args{"by": 1, "ttl": time.Now().Unix() + 60}, result: anyRefusal, stored: unchanged},
	{name: "true is no ttl", languages: scriptLanguages, call: "put", args: args{"value": "v", "ttl": true}, result: "TypeError", stored: unchanged},
	{name: "0 is not for ever", languages: scriptLanguages, call: "put", args: args{"value": "v", "ttl": 0}, result: anyRefusal, stored: unchanged},

	{name: "digits are a number", languages: scriptLanguages, call: "add", args: args{"by": "2", "max": "43"}, result: "43", stored: "43"},
	{name: "0 is a number", call: "add", args: args{"by": 0}, result: "41", stored: unchanged},
	{name: "0 is a bound", call: "add", args: args{"by": -42, "min": 0}, result: anyConflict, stored: unchanged},
	{name: "a sum beyond 2^53 is exact", call: "add", args: args{"by": 1<<53 - 40}, result: "9007199254740993", stored: "9007199254740993"},
	{name: "null is no number", languages: scriptLanguages, call: "add", args: args{"by": nil}, result: "TypeError", stored: unchanged},
	{name: "a fraction is no integer", languages: scriptLanguages, call: "add", args: args{"by": 1.5}, result: "TypeError", stored: unchanged},
	{name: "a number is no query", languages: scriptLanguages, call: "add", args: args{"by": "1&ttl=5"}, result: "TypeError", stored: unchanged},
}

// inEachForm returns each behaviour for a write alone, in a batch and in a transaction.
func inEachForm(rules []behaviour) (all []behaviour) {
	for _, form := range []string{"", "batch ", "atomic "} {
		for _, rule := range rules {
			rule.call = form + rule.call
			all = append(all, rule)
		}
	}
	return all
}

// behaviours lists cases that, unlike argumentRules, apply only to the call that they name.
var behaviours = []behaviour{
	{name: "keep with a condition", call: "batch put", args: args{"value": "v", "ttl": "keep", "absent": true}, result: `"ConditionFailed"`, stored: unchanged},
	{name: "none", expires: true, call: "renew", args: args{"ttl": "none"}, result: "null", stored: "41"},
	{name: "a word is no ttl", languages: scriptLanguages, call: "lock", args: args{"ttl": "soon"}, result: "TypeError", stored: unchanged},
	{name: "0 is not for ever", call: "lock", args: args{"ttl": 0}, result: "TableError", stored: unchanged},
	{name: "the past is not for ever", call: "batch put", args: args{"value": "v", "ttl": -0.5}, result: `"?TableError"?`, stored: unchanged},
	{name: "0 is not for ever", languages: scriptLanguages, call: "atomic put", args: args{"value": "v", "ttl": 0},
		result: "TableError", advice: "ttl: it must be positive; for no expiry, leave it out", stored: unchanged},
	{name: "a word is no wait", languages: scriptLanguages, call: "lock", args: args{"wait": "long"}, result: "TypeError", stored: unchanged},

	{name: "the rest of the window", expires: true, call: "window", args: args{"by": 1}, result: `500|4\d\d`, stored: "42 expires"},
	{name: "the rest of the window", expires: true, call: "retry-after", args: args{"by": 1, "max": 41}, result: `500|4\d\d`, stored: "41 expires"},

	{name: "a condition", call: "atomic put", args: args{"value": "v", "absent": true}, result: checkFailed, stored: unchanged},
	{name: "a condition", call: "atomic add", args: args{"by": 1, "version": 7}, result: checkFailed, stored: unchanged},
	{name: "a condition", call: "atomic check", args: args{"version": 7}, result: checkFailed, stored: unchanged},
	{name: "a bound", call: "atomic add", args: args{"by": 1, "max": 41}, result: checkFailed, stored: unchanged},
	{name: "a check needs a condition", call: "atomic check", result: "TableError", stored: unchanged},
	{name: "keep is for a put", call: "atomic add", args: args{"by": 1, "ttl": "keep"}, result: "TypeError|ValueError|TableError", stored: unchanged},
	{name: "an error of the function", call: "transfer", args: args{"to": "nobody", "by": 42}, result: "Overdrawn", stored: unchanged},
	{name: "read, modify, write", call: "transfer", args: args{"to": "somebody", "by": 1}, result: "null", stored: "40"},

	{name: "false is no wait", languages: scriptLanguages, call: "lock", args: args{"wait": false}, result: "LockBusy", stored: unchanged},
	{name: "null is no value", languages: scriptLanguages, call: "lock", args: args{"value": nil, "wait": 0}, result: "TypeError", stored: unchanged},
	{name: "a number is no value", languages: scriptLanguages, call: "lock", args: args{"value": 7, "wait": 0}, result: "TypeError", stored: unchanged},
	{name: "a lock must expire", call: "lock", args: args{"ttl": "none"}, result: "TypeError|TableError", stored: unchanged},
	{name: "an option is not for each operation", languages: scriptLanguages, call: "batch put", options: args{"ttl": 500}, result: "TypeError", stored: unchanged},
	{name: "an option is not for each operation", languages: scriptLanguages, call: "batch delete", options: args{"version": 0}, result: "TypeError", stored: unchanged},
	{name: "an option is not for each operation", languages: scriptLanguages, call: "batch add", options: args{"max": 41}, result: "TypeError", stored: unchanged},
	{name: "no idempotency key", call: "batch add", args: args{"by": 1}, options: args{"idempotencyKey": "a"}, result: "TypeError|TableError", stored: unchanged},
	{name: "no idempotency key", call: "put", args: args{"value": "v", "absent": true, "wait": 5, "idempotencyKey": "a"},
		result: "TypeError|ValueError|TableError", stored: unchanged},
	{name: "an idempotency key", call: "atomic add", args: args{"by": 1}, options: args{"idempotencyKey": "a"}, result: "42", stored: "42"},
}

// TestSDKsBehaveAlike runs the same cases against every client, so that the clients cannot drift apart.
func TestSDKsBehaveAlike(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	dst := target{Nodes: []string{n.Address()}}
	inEachLanguage(t, allLanguages+" "+muxLanguage, nil, func(t *testing.T, d *driver) {
		language := strings.Replace(d.language, muxLanguage, "node_http", 1)
		for i, b := range slices.Concat(inEachForm(argumentRules), behaviours) {
			if b.languages == "" || slices.Contains(strings.Fields(b.languages), language) {
				t.Run(b.call+": "+b.name, func(t *testing.T) { b.run(t, d, dst, fmt.Sprint(d.language, i)) })
			}
		}
		t.Run("what was written is read", func(t *testing.T) { expectRoundTrips(t, d, dst) })
		t.Run("errors have codes", func(t *testing.T) { expectCodes(t, d, dst) })
		t.Run("no token shows", func(t *testing.T) { expectNoToken(t, d) })
	})
}

func (b behaviour) run(t *testing.T, d *driver, dst target, key string) {
	before := args{"key": key, "value": unchanged}
	if b.expires {
		before["ttl"] = 500
	}
	if _, end := d.do(t, dst, "put", before); end != "" {
		t.Fatal(end)
	}
	with := args{"key": key}
	maps.Copy(with, b.args)
	call, op, isBatch := strings.Cut(b.call, " ")
	if isBatch {
		with["op"] = op
		with = args{"operations": []args{with}}
		maps.Copy(with, b.options)
	}
	result, end := d.do(t, dst, call, with)
	kind, _, _ := strings.Cut(end, ":")
	if !regexp.MustCompile("^(" + b.result + ")$").MatchString(strings.Trim(result, "[]") + kind) {
		t.Errorf("got %s %s, want %s", result, end, b.result)
	}
	if !strings.Contains(end, b.advice) {
		t.Errorf("got %q, want the advice %q", end, b.advice)
	}

	resp, err := http.Get("http://" + dst.Nodes[0] + "/db/" + key)
	must(t, err)
	defer resp.Body.Close()
	stored, err := io.ReadAll(resp.Body)
	must(t, err)
	if resp.Header.Get("DHT-TTL") != "" {
		stored = append(stored, " expires"...)
	}
	if string(stored) != b.stored {
		t.Errorf("the key has %q, want %q", stored, b.stored)
	}
}

func expectRoundTrips(t *testing.T, d *driver, dst target) {
	const value, mediaType = "a,\uFEFFb", `text/csv; name="é€"`
	for _, call := range []string{"put", "batch"} {
		key := d.language + "/" + call
		with := args{"key": key, "value": value, "mediaType": mediaType}
		if call == "batch" {
			with["op"] = "put"
			with = args{"operations": []args{with}}
		}
		if _, end := d.do(t, dst, call, with); end != "" {
			t.Fatalf("%s: %s", call, end)
		}
		var got struct{ Value, Type string }
		record, _ := d.do(t, dst, "get", args{"key": key})
		must(t, json.Unmarshal([]byte(record), &got))
		text, _ := d.do(t, dst, "media-type", args{"key": key})
		must(t, json.Unmarshal([]byte(text), &got.Type))
		if got.Value != value || got.Type != mediaType {
			t.Errorf("after %s: got %q, want %q and %q", call, got, value, mediaType)
		}
	}
}

func expectCodes(t *testing.T, d *driver, dst target) {
	key := d.language + "/codes"
	d.do(t, dst, "put", args{"key": key, "value": "text"})
	for _, c := range []struct {
		call string
		args args
		want string
	}{
		{"put", args{"key": key, "value": "v", "absent": true}, errcode.ConditionFailed},
		{"delete", args{"key": key, "version": 7}, errcode.ConditionFailed},
		{"delete", args{"key": strings.Repeat("k", 100_000)}, errcode.TooLarge}, // as the line of a batch
		{"add", args{"key": key, "by": 1}, errcode.NotANumber},
		{"add", args{"key": key + "/new", "by": 1, "max": 0}, errcode.OutOfBounds},
		{"atomic", args{"operations": []args{{"op": "add", "key": key, "by": 1}}}, errcode.NotANumber},
		{"atomic", args{"operations": []args{{"op": "add", "key": key + "/new", "by": 1, "max": 0}}}, errcode.OutOfBounds},
	} {
		if _, end := d.do(t, dst, c.call, c.args); !strings.HasSuffix(end, ": code "+c.want) {
			t.Errorf("%s: got %.300q, want the code %s", c.call, end, c.want)
		}
	}
}

func expectNoToken(t *testing.T, d *driver) {
	const token = "s3cret"
	dead := harness.DeadAddress(t)
	for _, dst := range []target{
		{Nodes: []string{dead}, Token: token},
		{Nodes: []string{dead}, Token: token + "\nsecond line"},
		{Nodes: []string{"http://:" + token + "@" + dead}},
		{Nodes: []string{"http://:" + token + "@" + dead + "x"}},
	} {
		for call, with := range map[string]args{"print": {}, "put": {"key": "k", "value": "v"}} {
			result, end := d.do(t, dst, call, with)
			if strings.Contains(result+end, token) || strings.HasPrefix(end, "Unknown") || result+end == "" {
				t.Errorf("%s with %+v: got %s %s", call, dst, result, end)
			}
		}
	}
}
