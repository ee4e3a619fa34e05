package objstore

import (
	"cmp"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/tests/pipenet"
)

const (
	testPartSize = 100
	testPageSize = 2
)

// serveFunc executes a request, and returns the response that it would get.
type serveFunc func() *httptest.ResponseRecorder

// fault stands between a client and the fake.
type fault func(w http.ResponseWriter, r *http.Request, serve serveFunc)

func pass(w http.ResponseWriter, _ *http.Request, serve serveFunc) {
	response := serve()
	maps.Copy(w.Header(), response.Header())
	w.WriteHeader(response.Code)
	w.Write(response.Body.Bytes())
}

func answer(status int, code string) fault {
	return func(w http.ResponseWriter, r *http.Request, _ serveFunc) {
		w.WriteHeader(status)
		fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%v</Message></Error>", code, r.Header)
	}
}

// fakeS3 is a bucket in simulated time. Its clients get pipes, whatever address they dial.
type fakeS3 struct {
	t        *testing.T
	mu       sync.Mutex
	objects  map[string]string
	metadata map[string]string            // uploadMetadata, by key and by upload ID
	uploads  map[string]map[string]string // parts, by upload ID and ETag
}

func withS3(t *testing.T, test func(t *testing.T, f *fakeS3)) {
	synctest.Test(t, func(t *testing.T) {
		test(t, &fakeS3{t: t, objects: map[string]string{}, metadata: map[string]string{}, uploads: map[string]map[string]string{}})
	})
}

// fakeClient is a store with a fault of its own.
type fakeClient struct {
	Store
	fault atomic.Value
}

func (c *fakeClient) set(f fault) { c.fault.Store(f) }

func environment(settings ...string) func(string) string {
	values := make(map[string]string)
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		values[name] = value
	}
	return func(name string) string { return values[name] }
}

const testEndpoint = "AWS_ENDPOINT_URL=http://127.0.0.1:9"

func (f *fakeS3) open() *fakeClient {
	return f.openWith(environment(testEndpoint, "AWS_ACCESS_KEY_ID=SECRET1", "AWS_SECRET_ACCESS_KEY=SECRET2", "AWS_SESSION_TOKEN=SECRET3"))
}

func (f *fakeS3) openWith(getenv func(string) string) *fakeClient {
	c := new(fakeClient)
	c.set(pass)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err == nil {
			c.fault.Load().(fault)(w, r, func() *httptest.ResponseRecorder { return f.serve(r, string(body)) })
		}
	})}
	cfg, err := readS3Config(getenv)
	must(f.t, err)
	cfg.partSize = testPartSize
	ln := pipenet.NewListener()
	go server.Serve(ln)
	cfg.dial = func(context.Context, string, string) (net.Conn, error) { return ln.Connect(), nil }
	c.Store, err = openBucket("s3://bucket/prod", cfg, Options{})
	must(f.t, err)
	f.t.Cleanup(func() {
		c.Close()
		server.Close()
	})
	return c
}

func etagOf(content string) string { return fmt.Sprintf(`"%x"`, md5.Sum([]byte(content))) }

func (f *fakeS3) serve(r *http.Request, body string) *httptest.ResponseRecorder {
	f.mu.Lock()
	defer f.mu.Unlock()

	w, key, query := httptest.NewRecorder(), strings.TrimPrefix(r.URL.Path, "/bucket/"), r.URL.Query()
	if key != "" && (!strings.HasPrefix(key, "prod/") || strings.Contains(key, "..")) {
		f.t.Errorf("%s %s is outside the store", r.Method, key)
	}

	content, exists := f.objects[key]
	switch {
	case query.Has("location"):
		fmt.Fprint(w, "<LocationConstraint/>")
	case key == "":
		f.serveList(w, query.Get("prefix"), cmp.Or(query.Get("continuation-token"), query.Get("start-after")))
	case query.Has("uploads"):
		id := rand.Text()
		f.uploads[id], f.metadata[id] = map[string]string{}, r.Header.Get("X-Amz-Meta-"+uploadMetadata)
		fmt.Fprintf(w, "<InitiateMultipartUploadResult><UploadId>%s</UploadId></InitiateMultipartUploadResult>", id)
	case query.Has("uploadId"):
		f.serveUpload(w, r, key, body)
	case r.Method == http.MethodPut:
		f.objects[key] = body
	case r.Method == http.MethodDelete:
		delete(f.objects, key)
		w.WriteHeader(http.StatusNoContent)
	case !exists:
		answer(http.StatusNotFound, "NoSuchKey")(w, r, nil)
	default:
		w.Header().Set("ETag", etagOf(content))
		w.Header().Set("X-Amz-Meta-"+uploadMetadata, f.metadata[key])
		http.ServeContent(w, r, "", time.Now(), strings.NewReader(content))
	}
	return w
}

func (f *fakeS3) serveList(w io.Writer, prefix, after string) {
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(f.objects)), func(key string) bool {
		return key <= after || !strings.HasPrefix(key, prefix)
	})
	fmt.Fprint(w, "<ListBucketResult>")
	if len(keys) > testPageSize {
		keys = keys[:testPageSize]
		fmt.Fprintf(w, "<IsTruncated>true</IsTruncated><NextContinuationToken>%s</NextContinuationToken>", keys[testPageSize-1])
	}
	for _, key := range keys {
		fmt.Fprintf(w, "<Contents><Key>%s</Key><Size>%d</Size><ETag>%s</ETag></Contents>", key, len(f.objects[key]), etagOf(f.objects[key]))
	}
	fmt.Fprint(w, "</ListBucketResult>")
}

func (f *fakeS3) serveUpload(w http.ResponseWriter, r *http.Request, key, body string) {
	id := r.URL.Query().Get("uploadId")
	switch {
	case f.uploads[id] == nil:
		answer(http.StatusNotFound, "NoSuchUpload")(w, r, nil)
	case r.Method == http.MethodPut:
		f.uploads[id][etagOf(body)] = body
		w.Header().Set("ETag", etagOf(body))
	case r.Method == http.MethodDelete:
		delete(f.uploads, id)
		w.WriteHeader(http.StatusNoContent)
	default:
		var request struct{ Part []struct{ ETag string } }
		xml.Unmarshal([]byte(body), &request)
		f.objects[key], f.metadata[key] = "", f.metadata[id]
		for _, part := range request.Part {
			f.objects[key] += f.uploads[id][`"`+part.ETag+`"`]
		}
		delete(f.uploads, id)
		fmt.Fprint(w, "<CompleteMultipartUploadResult><Bucket>bucket</Bucket></CompleteMultipartUploadResult>")
	}
}

// countParts counts the parts of unfinished uploads.
func (f *fakeS3) countParts() (count int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, parts := range f.uploads {
		count += len(parts)
	}
	return count
}
