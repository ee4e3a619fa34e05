package harness

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"pipelinedht/partition/lincheck"
)

// SendBatch sends the operations as one batch and classifies each result. Every input must pass CanBatch. The
// replies have no RingVersion. The error is nil only if all outcomes are Done.
func (c *Client) SendBatch(inputs []lincheck.Input) ([]Reply, []Outcome, error) {
	var lines bytes.Buffer
	for _, in := range inputs {
		line := map[string]any{"op": "get", "key": in.Key}
		switch in.Kind.Unconditional() {
		case lincheck.Write:
			line["op"], line["value"] = "put", in.Value
		case lincheck.Add:
			line["op"], line["by"] = "add", in.By
		case lincheck.Remove:
			line["op"] = "delete"
		}

		if in.Kind == lincheck.Create {
			line["if-none-match"] = "*"
		} else if in.Tag != "" {
			line["if-match"] = in.Tag
		}
		if in.TTL != 0 {
			line["ttl"] = in.TTL / time.Second
		}

		if err := json.NewEncoder(&lines).Encode(line); err != nil {
			return nil, nil, err
		}
	}

	resp, err := c.Do("POST", "/db", lines.Bytes(), "Content-Type", "application/x-ndjson")
	replies := make([]Reply, len(inputs))
	outcomes := make([]Outcome, len(inputs))
	if err != nil {
		for i, in := range inputs {
			replies[i], outcomes[i], _ = classify(in, resp, err)
		}
		return replies, outcomes, err
	}

	dec := json.NewDecoder(strings.NewReader(resp.Body))
	var failures []error
	for i, in := range inputs {
		if outcomes[i], err = replies[i].readLine(in, dec); err != nil {
			failures = append(failures, fmt.Errorf("result %d of %d in a batch: %w", i+1, len(inputs), err))
		}
	}
	return replies, outcomes, errors.Join(failures...)
}

// CanBatch reports whether in can be expressed as a batch line. Batches have no renewal, long poll or conditional
// read.
func CanBatch(in lincheck.Input) bool {
	return in.Kind != lincheck.Renew && in.Wait == 0 && (in.Kind != lincheck.Read || in.Tag == "")
}

// readLine decodes the result of one batch line. The error is nil only with Done.
func (r *Reply) readLine(in lincheck.Input, dec *json.Decoder) (Outcome, error) {
	var line struct {
		Status  int
		Detail  string
		Outcome string
		Found   *bool
		Value   string
		ETag    string
	}
	if err := dec.Decode(&line); err != nil {
		return Invalid, err
	}

	switch line.Status {
	case http.StatusOK, http.StatusPreconditionFailed:
	case http.StatusServiceUnavailable, http.StatusFailedDependency:
		return Failed, fmt.Errorf("%d %s", line.Status, line.Detail)
	default:
		r.Unknown = true
		if line.Status == http.StatusGatewayTimeout && line.Outcome == "unknown" {
			return Unknown, fmt.Errorf("%d %s", line.Status, line.Detail)
		}
		return Invalid, fmt.Errorf("%+v", line)
	}

	r.Output = lincheck.Output{Refused: line.Status != http.StatusOK, Found: line.Found == nil, Value: line.Value}
	if line.ETag != "" {
		r.Tag = strconv.Quote(line.ETag)
	}
	if contradicts(in, r.Output) {
		return Invalid, fmt.Errorf("%v of %s: contradictory response: %+v", in.Kind, in.Key, line)
	}
	return Done, nil
}
