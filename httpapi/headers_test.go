package httpapi_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi"
	"pipelinedht/partition"
)

// Of the key "k", in the cases below.
const stampNow, stampBefore = `"1000"`, `"999"`

func TestConditions(t *testing.T) {
	for _, c := range []struct {
		name    string
		present bool
		method  string
		headers []string
		status  int
	}{
		{"creates where nothing is", false, "PUT", []string{"If-None-Match: *"}, 200},
		{"does not create where something is", true, "PUT", []string{"If-None-Match: *"}, 412},
		{"replaces anything", true, "PUT", []string{"If-Match: *"}, 200},
		{"does not replace nothing", false, "POST", []string{"If-Match: *"}, 412},
		{"replaces the version named", true, "PUT", []string{"If-Match: " + stampNow}, 200},
		{"does not replace another version", true, "PUT", []string{"If-Match: " + stampBefore}, 412},
		{"does not replace a version of nothing", false, "PUT", []string{"If-Match: " + stampNow}, 412},
		{"replaces one of several versions", true, "PUT", []string{"If-Match: " + stampBefore + " ,, " + stampNow}, 200},
		{"replaces a version in the second of two lines", true, "PUT", []string{"If-Match: " + stampBefore, "If-Match: " + stampNow}, 200},
		{"replaces by a tag that nginx has changed", true, "PUT", []string{"If-Match: W/" + stampNow}, 200},
		{"replaces by a tag that Apache has changed", true, "PUT", []string{`If-Match: "1000-gzip"`}, 200},
		{"replaces by a tag that two proxies have changed", true, "POST", []string{`If-Match: W/"1000;br"`}, 200},
		{"deletes by a changed tag", true, "DELETE", []string{`If-Match: "1000:gzip"`}, 200},
		{"does not replace by the changed tag of another version", true, "PUT", []string{`If-Match: W/"999", "999-gzip"`}, 412},
		{"does not replace by a hash", true, "PUT", []string{`If-Match: "1000abc"`}, 412},
		{"does not replace by a tag that is none of ours", true, "PUT", []string{`If-Match: "x,y"`}, 412},
		{"does not replace by another spelling of the number", true, "PUT", []string{`If-Match: "01000"`}, 412},
		{"refuses a tag without quotes", true, "PUT", []string{"If-Match: 1000"}, 400},
		{"refuses a tag that does not end", true, "PUT", []string{`If-Match: "1000`}, 400},
		{"refuses tags without a comma", true, "PUT", []string{`If-Match: "1" "2"`}, 400},
		{"refuses an empty list", true, "PUT", []string{"If-Match: ,"}, 400},
		{"refuses a star among tags", true, "PUT", []string{`If-Match: *, "1"`}, 400},
		{"refuses to write unless a version is there", true, "PUT", []string{"If-None-Match: " + stampBefore}, 400},
		{"deletes the version named", true, "DELETE", []string{"If-Match: " + stampNow}, 200},
		{"does not delete another version", true, "DELETE", []string{"If-Match: " + stampBefore}, 412},
		{"does not delete nothing", false, "DELETE", []string{"If-Match: *"}, 412},
		{"reads unless the version is known", true, "GET", []string{"If-None-Match: " + stampNow}, 304},
		{"reads unless the version is known, weakly", true, "GET", []string{"If-None-Match: W/" + stampNow}, 304},
		{"reads unless the version is known by a changed tag", true, "GET", []string{`If-None-Match: "1000-gzip"`}, 304},
		{"reads unless anything is there", true, "GET", []string{"If-None-Match: *"}, 304},
		{"reads another version", true, "GET", []string{"If-None-Match: " + stampBefore}, 200},
		{"reads nothing", false, "GET", []string{"If-None-Match: *"}, 200},
		{"reads the version named", true, "GET", []string{"If-Match: " + stampNow}, 200},
		{"does not read another version", true, "GET", []string{"If-Match: " + stampBefore}, 412},
		{"asks for a head unless the version is known", true, "HEAD", []string{"If-None-Match: " + stampNow}, 304},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := start(t, httpapi.Limits{})
			if c.present {
				f.table.set("k", "old", 1000)
			}
			body := ""
			if c.method == "PUT" || c.method == "POST" {
				body = "new"
			}
			a := f.ask(t, c.method, "/db/k", body, c.headers...)
			if a.status != c.status {
				t.Fatalf("got %d %q, want %d", a.status, a.body, c.status)
			}
			value, found := f.table.get("k")
			changed := found != c.present || value == "new"
			if want := c.status == 200 && c.method != "GET" && c.method != "HEAD"; changed != want {
				t.Errorf("the key afterwards: %q, %v; want it changed: %v", value, found, want)
			}
			switch c.status {
			case 304:
				a.expect(t, 304, "")
				a.expectHeader(t, "ETag", stampNow)
			case 412:
				a.expectLine(t, 412, "nothing was changed")
				if c.present {
					a.expectHeader(t, "ETag", stampNow)
				}
			}
		})
	}
}

func TestPartsOfAValueAreRefused(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.ask(t, "PUT", "/db/k", "second half", "Content-Range: bytes 11-21/22").expectLine(t, 400, "a value is written whole")
	if _, ok := f.table.get("k"); ok {
		t.Error("the part was written")
	}
}

func TestWritesAnswerWithTheNewVersion(t *testing.T) {
	f := start(t, httpapi.Limits{})
	for _, method := range []string{"PUT", "POST"} {
		a := f.ask(t, method, "/db/k", "v")
		a.expect(t, 200, "")
		etag := a.header.Get("ETag")
		a = f.ask(t, "GET", "/db/k", "")
		a.expect(t, 200, "v")
		a.expectHeader(t, "ETag", etag)
		a.expectHeader(t, "Content-Type", "application/octet-stream")
	}
}

func TestValuesKeepTheirType(t *testing.T) {
	f := start(t, httpapi.Limits{})
	long := "text/" + strings.Repeat("x", 250)
	for sent, want := range map[string]string{
		"":                                  "application/octet-stream",
		"text/plain; charset=utf-8":         "text/plain; charset=utf-8",
		"application/x-www-form-urlencoded": "application/octet-stream", // curl sends it unasked
		long:                                long,
	} {
		var headers []string
		if sent != "" {
			headers = []string{"Content-Type: " + sent}
		}
		for _, value := range []string{"", "v", strings.Repeat("v", 100_000)} {
			f.ask(t, "PUT", "/db/k", value, headers...).expect(t, 200, "")
			a := f.ask(t, "GET", "/db/k", "")
			a.expect(t, 200, value)
			a.expectHeader(t, "Content-Type", want)
			f.ask(t, "HEAD", "/db/k", "").expectHeader(t, "Content-Length", strconv.Itoa(len(value)))
		}
	}
	f.ask(t, "PUT", "/db/k", "new", "Content-Type: "+long+"x").expectLine(t, 400, "Content-Type of 256 bytes: at most 255")
	f.ask(t, "PUT", "/db/k", "new", "Content-Type: text/\xff").expectLine(t, 400, "not UTF-8")
	f.ask(t, "PUT", "/db/k", "new", "Content-Type: text/\xff").expectLine(t, 400, "control characters")
	f.ask(t, "PUT", "/db/k", "new", "Content-Encoding: gzip").expectLine(t, 415, "Content-Encoding")
	f.ask(t, "POST", "/db/k", "new", "Content-Type: multipart/form-data; boundary=x").expectLine(t, 415, "multipart forms")
	if value, _ := f.table.get("k"); strings.HasPrefix(value, "new") {
		t.Error("a refused value was stored")
	}
}

func TestLastModifiedIsNeverAheadOfDate(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.table.set("old", "v", 1_000_000)
	f.ask(t, "GET", "/db/old", "").expectHeader(t, "Last-Modified", "Thu, 01 Jan 1970 00:00:01 GMT")
	f.table.set("ahead", "v", partition.Stamp(time.Now().Add(time.Hour).UnixMicro()))
	a := f.ask(t, "GET", "/db/ahead", "")
	modified, err := http.ParseTime(a.header.Get("Last-Modified"))
	date, dateErr := http.ParseTime(a.header.Get("Date"))
	if err != nil || dateErr != nil || modified.After(date) {
		t.Errorf("Last-Modified: %v, %v; Date: %v, %v", modified, err, date, dateErr)
	}
	f.ask(t, "PUT", "/db/old", "w", "If-Unmodified-Since: Thu, 01 Jan 1970 00:00:01 GMT").expectLine(t, 400, "If-Match")
}

func TestMissingKeysAreToldApartFromEmptyValues(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.table.set("empty", "", 5)

	a := f.ask(t, "GET", "/db/missing", "")
	a.expect(t, 200, "")
	a.expectHeader(t, "DHT-Found", "false")
	a.expectHeader(t, "ETag", "")

	a = f.ask(t, "GET", "/db/empty", "", "Prefer: handling=strict")
	a.expect(t, 200, "")
	a.expectHeader(t, "DHT-Found", "")
	a.expectHeader(t, "ETag", `"5"`)

	a = f.ask(t, "DELETE", "/db/missing", "")
	a.expect(t, 200, "")
	a.expectHeader(t, "DHT-Found", "false")
}

func TestStrictHandlingMakesAMissingKeyAnError(t *testing.T) {
	f := start(t, httpapi.Limits{})
	for prefer, status := range map[string]int{
		"handling=strict":                          404,
		"Handling = \"strict\" ; x=y":              404,
		"wait=0, handling=strict":                  404,
		"respond-async\r\nPrefer: handling=strict": 404,
		"handling=lenient":                         200,
		"handling=lenient, handling=strict":        200,
		"strict":                                   200,
	} {
		a := f.ask(t, "GET", "/db/missing", "", "Prefer: "+prefer)
		if a.status != status {
			t.Errorf("Prefer: %s: got %d, want %d", prefer, a.status, status)
		}
		a.expectHeader(t, "DHT-Found", "false")
	}
}

func TestHeadMirrorsGet(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.table.set("short", "v", 5)
	f.table.set("long", strings.Repeat("v", 100_000), 6)
	for _, target := range []string{"/db/short", "/db/long", "/db/missing", "/db/", "/dht/ring", "/dht/peers"} {
		get, head := f.ask(t, "GET", target, ""), f.ask(t, "HEAD", target, "")
		if head.status != get.status || head.body != "" {
			t.Errorf("HEAD %s: got %d %q, want %d and no body", target, head.status, head.body, get.status)
		}
		for _, name := range []string{"ETag", "Content-Type", "DHT-Found", "DHT-Served-By"} {
			head.expectHeader(t, name, get.header.Get(name))
		}
		if strings.HasPrefix(target, "/db/") && get.status == 200 {
			head.expectHeader(t, "Content-Length", fmt.Sprint(len(get.body)))
		}
	}
}

func TestErrorsOfTheTableHaveTheirStatus(t *testing.T) {
	plain := errors.New("the disk is on fire")
	for _, c := range []struct {
		name   string
		err    error
		method string
		status int
		words  string
	}{
		{"a read that cannot be served", fmt.Errorf("%w: no primary for partition 3", partition.ErrUnavailable), "GET", 503, "no primary for partition 3; try again"},
		{"a write that took no effect", partition.ErrUnavailable, "PUT", 503, "nothing took effect; try again"},
		{"a write at the wrong node", partition.ErrNotPrimary, "PUT", 503, "try again"},
		{"a write whose id is too old", partition.ErrOldID, "PUT", 503, "try again"},
		{"a write that may have taken effect", fmt.Errorf("%w: peer2 was lost", partition.ErrUnknown), "PUT", 504, "outcome unknown: peer2 was lost; read before you try again"},
		{"a delete that may have taken effect", partition.ErrUnknown, "DELETE", 504, "read before"},
		{"a write with an error that says nothing", plain, "PUT", 504, "outcome unknown: the disk is on fire"},
		{"a read with an error that says nothing", plain, "GET", 500, "the disk is on fire"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := start(t, httpapi.Limits{})
			f.table.fail = c.err
			a := f.ask(t, c.method, "/db/k", "")
			a.expectLine(t, c.status, c.words)
			a.expectHeader(t, "DHT-Served-By", servedBy("peer2", "k"))
			a.expectHeader(t, "ETag", "")
			unknown, retry := "", ""
			switch c.status {
			case 503:
				retry = "1"
			case 504:
				unknown = "unknown"
			}
			a.expectHeader(t, "Retry-After", retry)
			a.expectHeader(t, "DHT-Outcome", unknown)
		})
	}
}

func TestErrorsAreProblemsWhereJSONIsAskedFor(t *testing.T) {
	f := start(t, httpapi.Limits{})
	for accept, wantJSON := range map[string]bool{
		"application/json":                             true,
		"application/problem+json":                     true,
		"Application/JSON; charset=utf-8":              true,
		"text/html, application/json;q=0.9, */*;q=0":   true,
		"application/*":                                true,
		"text/plain;q=0.5\r\nAccept: application/json": true,
		"application/json;q=0":                         false,
		"application/json;q=x":                         false,
		"application/json;q=0.5, text/plain":           false,
		"text/html,application/xhtml+xml,*/*;q=0.8":    false,
		"*/*": false,
	} {
		a := f.ask(t, "GET", "/db/", "", "Accept: "+accept)
		if !wantJSON {
			a.expectLine(t, 400, "empty key")
			continue
		}
		a.expectHeader(t, "Content-Type", "application/problem+json")
		var problem map[string]any
		if err := json.Unmarshal([]byte(a.body), &problem); err != nil {
			t.Fatalf("Accept: %s: got %q: %v", accept, a.body, err)
		}
		if problem["status"] != 400.0 || problem["title"] != "Bad Request" || problem["type"] != "about:blank" ||
			!strings.HasPrefix(fmt.Sprint(problem["detail"]), "empty key") {
			t.Errorf("Accept: %s: got %v", accept, problem)
		}
	}
}

// A write may have been carried out long before its answer comes, as when the primary dies in between. The
// owner of a lock must not take it for younger than it is.
func TestATimeToLiveCountsFromTheRequest(t *testing.T) {
	simulated(t, httpapi.Limits{}, func(t *testing.T, f *fixture) {
		f.table.block = make(chan struct{})
		time.AfterFunc(5*time.Second, func() { close(f.table.block) })
		f.ask(t, "PUT", "/db/lock", "mine", "DHT-TTL: 30").expectHeader(t, "DHT-TTL", "25")
		f.table.block = make(chan struct{})
		time.AfterFunc(5*time.Second, func() { close(f.table.block) })
		f.ask(t, "PUT", "/db/lock", "mine", "DHT-TTL: 3").expectHeader(t, "DHT-TTL", "1")
	})
}

func TestValuesGetATimeToLive(t *testing.T) {
	f := start(t, httpapi.Limits{})
	for given, left := range map[string]string{
		"30": "30", "30s": "30", "30.4": "30", "1.7": "2", "15m": "900", "24h": "86400", "1ms": "1", " 7 ": "7", "876000h": "3153600000",
		"7d": "604800", "0.5d": "43200", "36500d": "3153600000", "": "",
	} {
		headers, query := []string{"DHT-TTL: " + given}, "?ttl="+strings.TrimSpace(given)
		if given == "" {
			headers, query = nil, ""
		}
		f.ask(t, "PUT", "/db/k", "v", headers...).expectHeader(t, "DHT-TTL", left)
		f.ask(t, "GET", "/db/k", "").expectHeader(t, "DHT-TTL", left)
		f.ask(t, "PUT", "/db/k"+query, "v").expectHeader(t, "DHT-TTL", left)
		f.ask(t, "HEAD", "/db/k", "").expectHeader(t, "DHT-TTL", left)
	}
	version := f.ask(t, "PUT", "/db/k", "kept").header.Get("ETag")
	for _, given := range []string{"0", "-1", "0s", "-5m", "1us", "soon", "", "d", "-7d", "1d1h", "36501d", "Infd", "1e3000", "31536000000", "NaN", "Inf", "8760000h"} {
		f.ask(t, "PUT", "/db/k", "v", "DHT-TTL: "+given).expectLine(t, 400, "DHT-TTL")
		f.ask(t, "PATCH", "/db/k?ttl="+given, "").expectLine(t, 400, "DHT-TTL")
	}
	f.ask(t, "PUT", "/db/k?ttl=5", "v", "DHT-TTL: 6").expectLine(t, 400, "2 times")
	a := f.ask(t, "GET", "/db/k", "")
	a.expect(t, 200, "kept")
	a.expectHeader(t, "ETag", version)
	a.expectHeader(t, "DHT-TTL", "")
}

func TestPatchRenews(t *testing.T) {
	f := start(t, httpapi.Limits{})
	version := f.ask(t, "PUT", "/db/k", "v", "DHT-TTL: 5").header.Get("ETag")
	a := f.ask(t, "PATCH", "/db/k", "", "DHT-TTL: 60", "If-Match: "+version)
	a.expect(t, 200, "")
	a.expectHeader(t, "ETag", version)
	f.ask(t, "GET", "/db/k", "").expectHeader(t, "DHT-TTL", "60")
	f.ask(t, "PATCH", "/db/k", "", "DHT-TTL: 70", `If-Match: "1"`).expectLine(t, 412, "precondition failed")
	f.ask(t, "PATCH", "/db/missing", "", "DHT-TTL: 70", "If-Match: *").expectLine(t, 412, "no value")
	f.ask(t, "PATCH", "/db/missing", "", "DHT-TTL: 70").expectLine(t, 404, "nothing to renew")
	f.ask(t, "PATCH", "/db/k", "", "").expectLine(t, 400, "DHT-TTL")
	f.ask(t, "PATCH", "/db/k", "w", "DHT-TTL: 70").expectLine(t, 400, "no body")
	f.ask(t, "GET", "/db/k", "").expectHeader(t, "DHT-TTL", "60")
	a = f.ask(t, "PATCH", "/db/k", "", "DHT-TTL: none")
	a.expect(t, 200, "")
	a.expectHeader(t, "DHT-TTL", "")
	f.ask(t, "GET", "/db/k", "").expectHeader(t, "DHT-TTL", "")
	f.ask(t, "PUT", "/db/k", "w", "DHT-TTL: none").expectLine(t, 400, "DHT-TTL")

	f.ask(t, "PUT", "/db/k", "w", "DHT-TTL: 30").expect(t, 200, "")
	f.ask(t, "PUT", "/db/k", "x", "DHT-TTL: keep").expectHeader(t, "DHT-TTL", "")
	a = f.ask(t, "GET", "/db/k", "")
	a.expect(t, 200, "x")
	a.expectHeader(t, "DHT-TTL", "30")
	for _, method := range []string{"PATCH", "LOCK"} {
		f.ask(t, method, "/db/k", "", "DHT-TTL: keep").expectLine(t, 400, "DHT-TTL keep")
	}
}

func TestPatchRenewsAndReads(t *testing.T) {
	file := newTokenFile(t, map[string]string{"all": "read: write:", "writer": "write:"})
	f := startWith(t, httpapi.Config{Access: file.open()})
	both, representation := file.of("all"), "Prefer: return=representation"
	for _, value := range []string{"v", strings.Repeat("v", 100_000), ""} {
		version := f.ask(t, "PUT", "/db/k", value, both, "DHT-TTL: 5", "Content-Type: text/x-session").header.Get("ETag")
		f.ask(t, "PATCH", "/db/k?ttl=60", "", file.of("writer"), representation).expectLine(t, 403, "read:k")
		f.ask(t, "GET", "/db/k", "", both).expectHeader(t, "DHT-TTL", "5")
		a := f.ask(t, "PATCH", "/db/k?ttl=60", "", both, representation)
		a.expect(t, 200, value)
		for name, want := range map[string]string{
			"ETag": version, "DHT-TTL": "60", "Content-Type": "text/x-session", "Preference-Applied": "return=representation", "Cache-Control": "no-store",
		} {
			a.expectHeader(t, name, want)
		}
	}
	f.ask(t, "PATCH", "/db/k?ttl=60", "", both, representation, `If-Match: "1"`).expectLine(t, 412, "precondition failed")
	f.ask(t, "PATCH", "/db/missing?ttl=60", "", both, representation).expectLine(t, 404, "nothing to renew")
}

// The value in the answer is the one that was renewed.
func TestPatchReadsWhatItHasRenewed(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.table.set("k", "old", 5)
	nothing, written := func() {}, func() { f.table.set("k", "new", 7) }
	a := f.whileAsking(t, "PATCH", "/db/k?ttl=60", "", nothing, written, nothing, nothing)
	a.expect(t, 200, "new")
	a.expectHeader(t, "ETag", `"7"`)
	a = f.whileAsking(t, "PATCH", "/db/k?ttl=60", "", nothing, f.table.reset, nothing)
	a.expectLine(t, 404, "nothing to renew")
	a.expectHeader(t, "ETag", "")
	a.expectHeader(t, "DHT-TTL", "")
	f.table.set("k", "v", 9)
	fails := func() { f.table.fail = partition.ErrUnavailable }
	a = f.whileAsking(t, "PATCH", "/db/k?ttl=60", "", nothing, fails)
	a.expectLine(t, 504, "has its new DHT-TTL")
	a.expectHeader(t, "DHT-Outcome", "unknown")
}

func TestUnknownQueryParametersAreNamed(t *testing.T) {
	f := start(t, httpapi.Limits{})
	for _, method := range []string{"GET", "PUT", "DELETE", "PATCH"} {
		f.ask(t, method, "/db/k?tll=5", "").expectLine(t, 400, "unknown parameter \"tll\"")
	}
	f.ask(t, "GET", "/db/k?ttl=5", "").expectLine(t, 400, "unknown parameter \"ttl\"")
	for range 20 { // of several it is always the same one
		f.ask(t, "GET", "/db/k?d&b&a&c", "").expectLine(t, 400, "unknown parameter \"a\"")
	}
	f.ask(t, "GET", "/db/k?ID=1f", "").expectLine(t, 400, "unknown parameter \"ID\"")
	for _, method := range []string{"POST", "PUT"} { // update_method of Terraform
		f.ask(t, method, "/db/k?ID=1f", "v").expect(t, 200, "")
	}
	f.ask(t, "GET", "/db/k?_=1700000000000", "").expect(t, 200, "v")
	f.ask(t, "HEAD", "/db/k?_=1700000000000", "").expect(t, 200, "")
	f.ask(t, "GET", "/db/k?%zz", "").expectLine(t, 400, "cannot be parsed")
	f.ask(t, "PUT", "/db/is%3Fttl=5", "v").expect(t, 200, "")
	if value, _ := f.table.get("is?ttl=5"); value != "v" {
		t.Errorf("the key with a question mark has %q", value)
	}
}
