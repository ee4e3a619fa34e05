package client

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// Every error of a Client is an *Error. errors.Is tells which of these it is.
var (
	// ErrNotDone means that nothing took effect, and nothing will. It is safe to try again. All reads that
	// fail have this error.
	ErrNotDone = errors.New("nothing took effect")
	// ErrUnknown means that the request may have taken effect, or may still do so. Read before you try again.
	ErrUnknown = errors.New("outcome unknown")
	// ErrCondition means that the condition of a write did not hold. Nothing took effect.
	ErrCondition = errors.New("condition failed")
)

// Error describes a request that failed.
type Error struct {
	Request string  // method and path
	Status  int     // HTTP status; 0 if no answer came
	Detail  string  // the text of the node
	Unknown bool    // the request may have taken effect
	Version Version // with ErrCondition, the present version of the key; 0 if it has no value
	Err     error   // the problem, if no answer came

	fromProxy bool   // something in front of the node has answered
	cluster   string // where the node is, if it says so
}

func (e *Error) Error() string {
	request := e.Request
	if limit := 200; len(request) > limit { // a key may be long
		request = request[:limit] + "..."
	}
	if e.Status != 0 {
		return fmt.Sprintf("%s: %s (status %d)", request, e.Detail, e.Status)
	}
	if e.Unknown {
		return fmt.Sprintf("%s: %v, %v", request, ErrUnknown, e.Err)
	}
	return fmt.Sprintf("%s: %v", request, e.Err)
}

// Unwrap returns Err.
func (e *Error) Unwrap() error { return e.Err }

// Is makes errors.Is work with ErrNotDone, ErrUnknown and ErrCondition.
func (e *Error) Is(target error) bool {
	switch target {
	case ErrUnknown:
		return e.Unknown
	case ErrCondition:
		return e.Status == http.StatusPreconditionFailed && !e.Unknown
	case ErrNotDone:
		return !e.Unknown
	}
	return false
}

// errNoNode means that something in front of a node has answered with a page of its own.
var errNoNode = errors.New("the response is not from a node, but from a proxy or another server: check the address")

// fail returns the Error for a problem before the whole answer was there.
func (c *call) fail(err error, unknown bool) error {
	return &Error{Request: c.name(), Unknown: unknown && c.isWrite(), Err: err}
}

// responseError returns the Error for an answer without success. After a status of 500 or more, it is unknown whether
// a change took effect, unless a node refuses it for now.
func (c *call) responseError(resp *http.Response) error {
	const maxDetail = 4 << 10
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxDetail))
	var problem struct {
		Detail string `json:"detail"`
	}
	if json.Unmarshal(text, &problem) != nil { // not one in JSON
		problem.Detail = string(text)
	}
	detail := strings.TrimSpace(problem.Detail)
	if err != nil || detail == "" {
		detail = http.StatusText(resp.StatusCode)
	}
	fromProxy := resp.StatusCode >= 500 && !c.isFromNode(resp.Header)
	if fromProxy && strings.HasPrefix(detail, "<") {
		detail = "a proxy responds: " + http.StatusText(resp.StatusCode)
	}
	unknown := resp.StatusCode >= 500 && !isRetryLater(resp)
	return &Error{
		Request: c.name(), Status: resp.StatusCode, Detail: detail, Unknown: unknown && c.isWrite(),
		Version: versionOf(resp.Header), fromProxy: fromProxy, cluster: resp.Header.Get("DHT-Cluster"),
	}
}

// isRetryLater reports whether a node has refused a request for now, so that nothing took effect. Some proxies answer
// 503, too, when a node breaks the connection, which may be after a change. They send a page, or no Retry-After.
func isRetryLater(resp *http.Response) bool {
	h := resp.Header
	isFromNode := h.Get("DHT-Served-By") != "" || h.Get("Retry-After") != "" && !strings.HasPrefix(h.Get("Content-Type"), "text/html")
	return resp.StatusCode == http.StatusServiceUnavailable && isFromNode
}

// isPermanent reports whether a node has refused a request for good, so that it makes no sense to repeat it.
func isPermanent(err error) bool {
	var reqErr *Error
	return errors.Is(err, errWrongCluster) || errors.As(err, &reqErr) && reqErr.Status/100 == 4 && reqErr.Status != http.StatusMisdirectedRequest && !errors.Is(err, ErrCondition)
}

// explainOlderRelease replaces the text of a node that does not know a route or method yet. Its own advice
// would mislead: for DELETE /dht/leave it recommends the methods that leave.
func explainOlderRelease(err error) error {
	reqErr, ok := errors.AsType[*Error](err)
	// A proxy may send the same statuses, so the text decides.
	if ok && (strings.HasPrefix(reqErr.Detail, "there is no /dht/") || strings.HasPrefix(reqErr.Detail, "DELETE is not ")) {
		reqErr.Detail = "this node has an older release, which cannot do this: upgrade it first"
	}
	return err
}
