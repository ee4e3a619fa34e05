package client

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"pipelinedht/httpapi/frame"
	"pipelinedht/httpapi/record/lines"
)

// tokenFile follows the file in DHT_TOKEN_FILE, so that a Client outlives its first token. An unusable file, as in the
// middle of a rotation, does not replace a working token.
type tokenFile struct {
	path  string
	first string // the token that New put into Client.Token; any other value there is the program's own

	mu        sync.Mutex
	checkedAt time.Time
	token     string // from the last valid contents; empty if there were none
	err       error  // why token is empty
}

// openTokenFile returns nil if DHT_TOKEN_FILE is not set.
func openTokenFile() *tokenFile {
	path := getenv("DHT_TOKEN_FILE")
	if path == "" {
		return nil
	}

	f := &tokenFile{path: path, checkedAt: time.Now()}
	f.token, f.err = readToken(path)
	f.first = f.token
	f.path = absolutePath(path) // the program may change its directory
	return f
}

// maxTokenFileBytes keeps a wrong path from being read into memory every few seconds. Nodes accept no longer header.
const maxTokenFileBytes = 128 << 10

func readToken(path string) (string, error) {
	if info, err := os.Stat(path); err == nil && info.Size() > maxTokenFileBytes {
		return "", fmt.Errorf("DHT_TOKEN_FILE: %s is larger than %d KiB, but must hold only a token", path, maxTokenFileBytes>>10)
	}
	text, err := lines.ReadTextFile(path)
	if err != nil {
		return "", fmt.Errorf("DHT_TOKEN_FILE: %w", err)
	}
	words := bytes.Fields(text)
	if len(words) != 1 || !frame.IsValidValue(string(words[0])) {
		return "", fmt.Errorf("DHT_TOKEN_FILE: %s must hold one token, and nothing else", path)
	}
	return string(words[0]), nil
}

// current returns the token, after reading the file again if the last check is at least maxAge old.
func (f *tokenFile) current(maxAge time.Duration) (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.checkedAt) < maxAge {
		return f.token, f.err
	}

	if info, err := os.Stat(f.path); err == nil && info.Mode().IsRegular() { // a pipe can be read only once
		if token, err := readToken(f.path); err == nil || f.token == "" {
			f.token, f.err = token, err
		}
	}
	f.checkedAt = time.Now()
	return f.token, f.err
}

// mayChangeToken reports whether the call's next attempt may use another token than the last one did. The cluster
// stores a write's result under the token's name, so under another name it would apply a duplicate again.
func (r *retrier) mayChangeToken() bool {
	return r.session.tokenFile != nil && (r.call.idempotencyKey == "" || !(r.hadUnknownOutcome || r.isAwaiting()))
}

// chooseToken sets the token for the call's next attempt.
func (r *retrier) chooseToken() (err error) {
	if r.mayChangeToken() {
		r.token, err = r.session.tokenFile.current(fileCheckInterval)
	}
	return err
}

// hasNewToken reports whether a node has rejected the last attempt's token, and the call may be repeated with a new one.
func (r *retrier) hasNewToken(status int) bool {
	if status != http.StatusUnauthorized || !r.mayChangeToken() {
		return false
	}
	token, _ := r.session.tokenFile.current(0)
	return token != r.token
}

// nameTokenSource adds to a 401 that the token came from the file, if the reader may be checking DHT_TOKEN instead.
func (r *retrier) nameTokenSource(err error) {
	const hint = "; the token is from DHT_TOKEN_FILE, which overrides DHT_TOKEN"
	if statusOf(err) != http.StatusUnauthorized || r.session.tokenFile == nil || getenv("DHT_TOKEN") == "" {
		return
	}
	// The error of a lookup has the hint already, and may be shared with other calls.
	if rejection, _ := errors.AsType[*Error](err); !strings.HasSuffix(rejection.Detail, hint) {
		rejection.Detail += hint
	}
}
