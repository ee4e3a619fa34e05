package httpapi

import (
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"pipelinedht/partition"
)

// POST /db/K?add=N adds N to the number that is the value of K, and answers with the sum. So a counter needs
// one request, and no client has to try again because another one was faster. With min or max it is a limit:
// a step that would lead beyond it gets 412, and changes nothing.
//
// Proxies may repeat a PUT, but not a POST. So only POST adds.

// The parameters of an add, besides ttl.
const (
	addQuery = "add"
	minQuery = "min"
	maxQuery = "max"
)

// add carries out POST with ?add=N. A Content-Type is ignored, because some clients send one with each POST.
func (k *keys) add(w http.ResponseWriter, r *http.Request, key string, query url.Values) error {
	if r.Method == http.MethodPut {
		return faultf(http.StatusBadRequest, "%s needs POST, because proxies may retry a PUT", addQuery)
	}
	if r.ContentLength != 0 {
		return faultf(http.StatusBadRequest, "an add takes no body: leave the body out, or the parameter %s", addQuery)
	}
	op := partition.Op{Kind: partition.OpAdd, Key: []byte(key)}
	by, err := numberIn(query, addQuery)
	if err == nil {
		op.Add.Min, err = numberIn(query, minQuery)
	}
	if err == nil {
		op.Add.Max, err = numberIn(query, maxQuery)
	}
	if err == nil {
		op.Add.By, err = *by, checkBounds(op.Add.Min, op.Add.Max)
	}
	if err == nil {
		op.TTL, _, err = ttlOf(r, "")
	}
	if err == nil {
		op.Condition, err = writeCondition(r.Header)
	}
	if err != nil {
		return err
	}
	outcome, info, err := k.carryOut(w, r, op, waitEnd(r))
	k.describe(w, key, info)
	if err != nil {
		return err
	}
	if outcome.Stamp != 0 {
		setHeader(w, "ETag", tagOf(uint64(outcome.Stamp)))
	}
	if err := addFault(&outcome); err != nil {
		return err
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	writeValue(w, r, strconv.AppendInt(nil, outcome.Sum, 10))
	return nil
}

// numberIn returns the number in a parameter, nil if the request does not have it.
func numberIn(query url.Values, name string) (*int64, error) {
	if !query.Has(name) {
		return nil, nil
	}
	text := query.Get(name)
	n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64) // a '+' in a query is a blank
	if err != nil {
		return nil, faultf(http.StatusBadRequest, "%s=%s: give a 64-bit integer, such as %[1]s=1 or %[1]s=-1", name, shorten(text))
	}
	return &n, nil
}

// checkBounds refuses bounds between which there is no number.
func checkBounds(least, most *int64) error {
	if least != nil && most != nil && *least > *most {
		return faultf(http.StatusBadRequest, "%s is %d, and %s is only %d: no number is between them", minQuery, *least, maxQuery, *most)
	}
	return nil
}

// addFault returns why an add was not carried out, nil if it was.
func addFault(out *partition.Outcome) error {
	switch {
	case !out.Failed:
		return nil
	case out.NoNumber:
		return faultf(http.StatusConflict, "%w: nothing was changed; a PUT writes a number", partition.ErrNoNumber)
	}
	return &fault{status: http.StatusPreconditionFailed, number: &out.Sum, err: errAdd}
}

var errAdd = errors.New("the sum would be out of bounds, or a precondition failed: nothing was changed")
