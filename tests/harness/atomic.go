package harness

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	"pipelinedht/partition/lincheck"
)

// AtomicPath is where transactions are sent.
const AtomicPath = "/db?atomic"

// Transact sends t once and sets its Status and Results. The node rejects the request unless its cluster has the given
// ID. The error is nil only if the outcome is Done.
func (c *Client) Transact(cluster string, t *lincheck.Txn) (Outcome, error) {
	send := c.sendAtomic
	if t.Plain {
		send = c.sendPlain
	}

	resp, results, err := send(t.Ops, "DHT-Cluster", cluster)
	outcome := OutcomeOf(resp, err)
	switch {
	case outcome == Failed:
		t.Status = lincheck.Failed
	case outcome != Done:
		t.Status = lincheck.Unknown
	case resp.Status == http.StatusPreconditionFailed:
		t.Status, err = lincheck.Refused, nil
	default:
		t.Status, t.Results = lincheck.Committed, results
	}
	return outcome, err
}

// OutcomeOf classifies the result of a request. A failed condition (412) counts as Done, and a DHT-Cluster mismatch
// (421) as Failed.
func OutcomeOf(resp Response, err error) Outcome {
	var network *net.OpError
	switch {
	case err == nil:
		return Done
	case errors.As(err, new(CorruptError)):
		return Invalid
	case errors.As(err, &network) && network.Op == "dial":
		return Failed
	case !errors.As(err, new(*StatusError)), resp.Status == http.StatusGatewayTimeout:
		return Unknown
	case resp.Status == http.StatusServiceUnavailable, resp.Status == http.StatusMisdirectedRequest:
		return Failed
	case resp.Status == http.StatusPreconditionFailed:
		return Done
	}
	return Invalid
}

func (c *Client) sendPlain(ops []lincheck.Op, headers ...string) (Response, []lincheck.Value, error) {
	op := ops[0]
	if op.If != nil {
		name, value := conditionOf(op.If)
		headers = append(headers, name, value)
	}
	method := map[lincheck.Kind]string{lincheck.Read: "GET", lincheck.Write: "PUT", lincheck.Remove: "DELETE"}[op.Kind]
	resp, err := c.Do(method, KeyPath(op.Key), []byte(op.Value), headers...)
	result := lincheck.Value{Tag: resp.VersionTag()}
	if op.Kind == lincheck.Read {
		result.Text = resp.Body
	}
	return resp, []lincheck.Value{result}, err
}

func (c *Client) sendAtomic(ops []lincheck.Op, headers ...string) (Response, []lincheck.Value, error) {
	resp, err := c.Do("POST", AtomicPath, AtomicBody(ops), append(headers, "Content-Type", "application/x-ndjson")...)
	if err != nil {
		return resp, nil, err
	}
	results, err := AtomicResults(resp.Body, len(ops))
	return resp, results, err
}

// conditionOf returns the condition that a key still equals v, for use as an HTTP header or a JSON field.
func conditionOf(v *lincheck.Value) (name, value string) {
	if v.Tag == "" {
		return "if-none-match", "*"
	}
	return "if-match", v.Tag
}

// AtomicBody encodes a transaction as an NDJSON request body.
func AtomicBody(ops []lincheck.Op) []byte {
	var body bytes.Buffer
	for _, op := range ops {
		line := map[string]any{"op": "get", "key": op.Key}
		if op.If != nil {
			name, value := conditionOf(op.If)
			line["op"] = "check"
			line[name] = value
		}
		switch op.Kind {
		case lincheck.Write:
			line["op"], line["value"] = "put", op.Value
		case lincheck.Remove:
			line["op"] = "delete"
		case lincheck.Add:
			line["op"], line["by"], line["min"] = "add", op.By, 0
		}
		_ = json.NewEncoder(&body).Encode(line) // cannot fail for strings and numbers
	}
	return body.Bytes()
}

// AtomicResults parses the response to a committed transaction with count operations. Any error is a CorruptError.
func AtomicResults(body string, count int) ([]lincheck.Value, error) {
	var results []lincheck.Value
	for text := range strings.Lines(body) {
		var line struct {
			Status      int
			Value, ETag string
		}
		if json.Unmarshal([]byte(text), &line) != nil || line.Status != http.StatusOK {
			return nil, CorruptError{fmt.Errorf("a committed transaction has the result %q", text)}
		}
		if line.ETag != "" {
			line.ETag = `"` + line.ETag + `"`
		}
		results = append(results, lincheck.Value{Text: line.Value, Tag: line.ETag})
	}

	if len(results) != count {
		return nil, CorruptError{fmt.Errorf("a transaction of %d lines has the response %q", count, body)}
	}
	return results, nil
}
