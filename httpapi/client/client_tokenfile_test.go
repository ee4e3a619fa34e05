package client_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
	"pipelinedht/tests/harness"
)

// useTokenFile sets DHT_TOKEN_FILE to a file with the token "old", and returns a function that replaces its contents.
func useTokenFile(t *testing.T) (write func(text string)) {
	path := filepath.Join(t.TempDir(), "token")
	t.Setenv("DHT_TOKEN", "overridden")
	t.Setenv("DHT_TOKEN_FILE", path)
	write = func(text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Error(err)
		}
	}
	write("old\n")
	return write
}

func tokenOf(r *http.Request) string {
	return strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
}

// tokenClient returns a Client of a fake node, and the tokens of the requests that the node has passed to h.
func tokenClient(t *testing.T, h http.HandlerFunc) (*client.Client, *[]string) {
	tokens := new([]string)
	c := fakeRingClient(t, 14, func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/db") {
			*tokens = append(*tokens, tokenOf(r))
			w.Header().Set("DHT-Served-By", "peer1")
			h(w, r)
		}
	})
	c.Token = "old" // as New has set it
	return c, tokens
}

func rejectOldToken(w http.ResponseWriter, r *http.Request) {
	if tokenOf(r) == "old" {
		w.Header().Set(errcode.Header, errcode.Unauthenticated)
		w.WriteHeader(http.StatusUnauthorized)
	}
}

func expectTokens(t *testing.T, got *[]string, want ...string) {
	t.Helper()
	if !slices.Equal(*got, want) {
		t.Errorf("the node got the tokens %q, want %q", *got, want)
	}
}

func TestTokenFileIsReadAgainUnlessUnusableOrOverridden(t *testing.T) {
	write := useTokenFile(t)
	if got := client.New("node:1").Token; got != "old" {
		t.Errorf("New took the token %q, want that of the file", got)
	}

	simulated(t, func(t *testing.T) {
		c, tokens := tokenClient(t, func(http.ResponseWriter, *http.Request) {})
		get := func() {
			time.Sleep(10 * time.Second)
			_, err := c.Get(t.Context(), "k")
			mustSucceed(t, err)
		}
		for _, text := range []string{"", "\uFEFFnew\r\n", "two words", "\x00\x00"} {
			write(text)
			get()
		}
		c.Token = "own"
		get()
		expectTokens(t, tokens, "old", "new", "new", "new", "own")
	})
}

func TestCallFailsWithoutRequestIfTokenFileWasNeverUsable(t *testing.T) {
	useTokenFile(t)("")
	c := fakeNodeClient(t, func(http.ResponseWriter, *http.Request) { t.Error("got a request, want none") })
	_, err := c.Get(t.Context(), "k")
	if !errors.Is(err, client.ErrNotDone) || !strings.Contains(err.Error(), "DHT_TOKEN_FILE") {
		t.Errorf("got %v, want an error that names DHT_TOKEN_FILE", err)
	}
}

func TestRejectedWriteIsRepeatedOnlyWithNewToken(t *testing.T) {
	write := useTokenFile(t)
	simulated(t, func(t *testing.T) {
		c, tokens := tokenClient(t, rejectOldToken)
		_, err := c.Put(t.Context(), "k", nil, client.PutOptions{})
		expectKind(t, "a put with the old token", err, client.ErrNotDone)

		write("new")
		_, err = c.Put(t.Context(), "k", nil, client.PutOptions{})
		mustSucceed(t, err)
		expectTokens(t, tokens, "old", "old", "new")
	})
}

// The new token may have another name, under which the cluster would not recognize the duplicate.
func TestWriteInDoubtKeepsItsToken(t *testing.T) {
	write := useTokenFile(t)
	simulated(t, func(t *testing.T) {
		isFirst := true
		c, tokens := tokenClient(t, func(w http.ResponseWriter, r *http.Request) {
			if isFirst {
				isFirst = false
				write("new")
				panic(http.ErrAbortHandler)
			}
			rejectOldToken(w, r)
		})
		_, _, err := c.Add(t.Context(), "k", 1, client.AddOptions{})
		expectKind(t, "the add", err, client.ErrUnknown)
		expectTokens(t, tokens, "old", "old")
	})
}

func TestBatchResendsOnlyOperationsRejectedForOldToken(t *testing.T) {
	write := useTokenFile(t)
	simulated(t, func(t *testing.T) {
		var sizes []int
		c, _ := tokenClient(t, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			size := strings.Count(string(body), "\n")
			sizes = append(sizes, size)
			write("new")

			rest := `{"status":200}`
			if tokenOf(r) == "old" {
				rest = `{"status":401,"code":"unauthenticated"}`
			}
			fmt.Fprint(w, `{"status":200}`+"\n"+strings.Repeat(rest+"\n", size-1))
		})

		add := func(key string) client.Op { return client.OpAdd(key, 1, client.AddOptions{}) }
		_, err := c.BatchAll(t.Context(), []client.Op{add("a"), add("b"), add("c")})
		if err != nil || !slices.Equal(sizes, []int{3, 2}) {
			t.Errorf("got %v and requests of %v operations, want no error, and 3 and then 2", err, sizes)
		}
	})
}

func TestTokenFileLargerThan128KiBIsRefused(t *testing.T) {
	useTokenFile(t)("old" + strings.Repeat("\n", 128<<10))
	c := client.New(harness.DeadAddress(t))
	defer c.Close()
	if _, err := c.Get(t.Context(), "k"); err == nil || !strings.Contains(err.Error(), "larger than 128 KiB") {
		t.Errorf("got %v, want an error about the file's size", err)
	}
}

func TestRejectionSaysThatTokenFileOverridesVariable(t *testing.T) {
	useTokenFile(t)
	for variable, want := range map[string]int{"overridden": 1, "": 0} {
		t.Setenv("DHT_TOKEN", variable)
		simulated(t, func(t *testing.T) {
			c, _ := tokenClient(t, rejectOldToken)
			if _, err := c.Get(t.Context(), "k"); err == nil || strings.Count(err.Error(), "overrides DHT_TOKEN") != want {
				t.Errorf("with DHT_TOKEN=%s: got %v, want a 401 that names the override %d times", variable, err, want)
			}
		})
	}
}
