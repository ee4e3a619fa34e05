package client_test

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
)

func TestDeleteReportsWhetherKeyExisted(t *testing.T) {
	for body, want := range map[string]bool{`{"status":200}`: true, `{"status":200,"found":false}`: false} {
		c := fakeNodeClient(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, body) })
		if existed, err := c.Delete(t.Context(), "k", client.Condition{}); err != nil || existed != want {
			t.Errorf("%s: got %v, %v, want %v", body, existed, err, want)
		}
	}
}

func TestDeleteWaitsWithLongPoll(t *testing.T) {
	for read, want := range map[int]string{200: "POST GET POST", 403: "POST GET DELETE"} {
		var methods []string
		c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			switch methods = append(methods, r.Method); {
			case len(methods) == 1:
				io.WriteString(w, `{"status":412}`)
			case r.Method != "POST" && !strings.Contains(r.Header.Get("Prefer"), "wait="):
				t.Errorf("the %s does not wait", r.Method)
			case r.Method == "GET":
				w.WriteHeader(read)
			default:
				io.WriteString(w, `{"status":200}`)
			}
		})
		existed, err := c.Delete(t.Context(), "k", client.Condition{IfPresent: true, Wait: time.Minute})
		if got := strings.Join(methods, " "); !existed || err != nil || got != want {
			t.Errorf("got %t, %v by %s, want %s", existed, err, got, want)
		}
	}
}

func TestDeleteWaitTimesOut(t *testing.T) {
	simulated(t, func(t *testing.T) {
		c := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == "GET" {
				<-r.Context().Done()
			}
			io.WriteString(w, `{"status":412}`)
		})
		if _, err := c.Delete(t.Context(), "k", client.Condition{IfPresent: true, Wait: time.Second}); !errors.Is(err, client.ErrCondition) {
			t.Errorf("got %v, want ErrCondition", err)
		}
	})
}
