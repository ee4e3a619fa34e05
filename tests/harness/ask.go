package harness

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"pipelinedht/cmd/dht/lincheck"
)

// Outcome says how a request ended.
type Outcome uint8

const (
	Done    Outcome = iota // carried out, or refused by its condition
	Failed                 // surely without effect: 503, or no connection
	Unknown                // 504, or a connection that broke after the request was sent
	Odd                    // an answer that the contract does not have
)

func (v Outcome) String() string { return [...]string{"done", "failed", "unknown", "odd"}[v] }

// Reply is what a client is told of a register.
type Reply struct {
	lincheck.Output
	RingVersion uint64 // of the map by which the node answered
}

// Send sends the request that in describes and judges the answer. The error says what was wrong; it is nil
// with Done only.
func (c *Client) Send(in lincheck.Input) (Reply, Outcome, error) {
	return c.SendContext(context.Background(), in)
}

// SendContext is Ask for a client that hangs up when ctx ends.
func (c *Client) SendContext(ctx context.Context, in lincheck.Input) (Reply, Outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, in.Wait+requestTimeout)
	defer cancel()
	var a Response
	var err error
	path := KeyPath(in.Key)
	var headers []string
	if in.Kind == lincheck.Create {
		headers = append(headers, "If-None-Match", "*")
	}
	switch {
	case in.Tag != "" && in.Kind == lincheck.Read:
		headers = append(headers, "If-None-Match", in.Tag)
	case in.Tag != "":
		headers = append(headers, "If-Match", in.Tag)
	}
	if in.TTL != 0 {
		headers = append(headers, "DHT-TTL", in.TTL.String())
	}
	if in.Wait != 0 {
		headers = append(headers, "Prefer", fmt.Sprintf("wait=%d", in.Wait/time.Second))
	}
	switch in.Kind.Unconditional() {
	case lincheck.Read:
		a, err = c.DoContext(ctx, "GET", path, nil, headers...)
	case lincheck.Write:
		a, err = c.DoContext(ctx, "PUT", path, []byte(in.Value), headers...)
	case lincheck.Renew:
		a, err = c.DoContext(ctx, "PATCH", path, nil, headers...)
	case lincheck.Add:
		a, err = c.DoContext(ctx, "POST", fmt.Sprintf("%s?add=%d", path, in.By), nil, headers...)
	default:
		a, err = c.DoContext(ctx, "DELETE", path, nil, headers...)
	}
	return judge(in, a, err)
}

func judge(in lincheck.Input, a Response, err error) (Reply, Outcome, error) {
	var status *StatusError
	var network *net.OpError
	refusal := http.StatusPreconditionFailed
	if in.Kind == lincheck.Renew && in.Tag == "" {
		refusal = http.StatusNotFound
	}
	refused := a.Status == refusal
	switch {
	case err == nil, refused && errors.As(err, &status):
	case errors.As(err, &network) && network.Op == "dial":
		return Reply{}, Failed, err
	case !errors.As(err, &status), a.Status == http.StatusGatewayTimeout:
		return Reply{Output: lincheck.Output{Unknown: true}}, Unknown, err
	case a.Status == http.StatusServiceUnavailable:
		return Reply{}, Failed, err
	default:
		return Reply{Output: lincheck.Output{Unknown: true}}, Odd, err
	}
	out := lincheck.Output{
		Refused: refused,
		Found:   a.Header.Get("DHT-Found") != "false",
		Tag:     a.Header.Get("ETag"),
	}
	if in.Kind == lincheck.Read || in.Kind == lincheck.Add {
		out.Value = a.Body
	}
	_, _, version, err := a.ServedBy()
	if err != nil || contradicts(in, out) {
		return Reply{Output: lincheck.Output{Unknown: true}}, Odd, fmt.Errorf("%v of %s: contradictory answer: DHT-Found %q, ETag %q, %d bytes, %v",
			in.Kind, in.Key, a.Header.Get("DHT-Found"), a.Header.Get("ETag"), len(a.Body), err)
	}
	return Reply{out, version}, Done, nil
}

// SendBatch sends requests in one batch, and judges each answer. Replies have no RingVersion. The error is nil
// only if all are Done. See CanBatch.
func (c *Client) SendBatch(all []lincheck.Input) ([]Reply, []Outcome, error) {
	var lines bytes.Buffer
	for _, in := range all {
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
	a, err := c.Do("POST", "/db", lines.Bytes(), "Content-Type", "application/x-ndjson")
	replies, verdicts := make([]Reply, len(all)), make([]Outcome, len(all))
	if err != nil {
		for i, in := range all {
			replies[i], verdicts[i], _ = judge(in, a, err)
		}
		return replies, verdicts, err
	}
	answers := json.NewDecoder(strings.NewReader(a.Body))
	var failures []error
	for i, in := range all {
		if verdicts[i], err = replies[i].readLine(in, answers); err != nil {
			failures = append(failures, fmt.Errorf("answer %d of %d to a batch: %w", i+1, len(all), err))
		}
	}
	return replies, verdicts, errors.Join(failures...)
}

// CanBatch reports whether a line of a batch can say what in does. Lines do not renew, wait, or tell which
// version is known.
func CanBatch(in lincheck.Input) bool {
	return in.Kind != lincheck.Renew && in.Wait == 0 && (in.Kind != lincheck.Read || in.Tag == "")
}

// readLine reads the answer to one line of a batch. The error is nil with Done only.
func (r *Reply) readLine(in lincheck.Input, from *json.Decoder) (Outcome, error) {
	var line struct {
		Status  int
		Detail  string
		Outcome string
		Found   *bool
		Value   string
		ETag    string
	}
	if err := from.Decode(&line); err != nil {
		return Odd, err
	}
	switch line.Status {
	case http.StatusOK, http.StatusPreconditionFailed:
	case http.StatusServiceUnavailable, http.StatusFailedDependency:
		return Failed, fmt.Errorf("%d %s", line.Status, line.Detail)
	default:
		if r.Unknown = true; line.Status == http.StatusGatewayTimeout && line.Outcome == "unknown" {
			return Unknown, fmt.Errorf("%d %s", line.Status, line.Detail)
		}
		return Odd, fmt.Errorf("%+v", line)
	}
	r.Output = lincheck.Output{Refused: line.Status != http.StatusOK, Found: line.Found == nil, Value: line.Value}
	if line.ETag != "" {
		r.Tag = strconv.Quote(line.ETag)
	}
	if contradicts(in, r.Output) {
		return Odd, fmt.Errorf("%v of %s: contradictory answer: %+v", in.Kind, in.Key, line)
	}
	return Done, nil
}

// contradicts reports whether one part of an answer with 200 or 412 denies another part.
func contradicts(in lincheck.Input, out lincheck.Output) bool {
	switch {
	case out.Refused && in.Kind == lincheck.Renew && in.Tag == "":
		return out.Tag != "" // 404
	case out.Refused:
		return in.Kind != lincheck.Renew && in.Kind.Unconditional() == in.Kind || out.Tag == in.Tag // Create demands no tag
	case in.Kind == lincheck.Read:
		return out.Found != (out.Tag != "") || out.Value != "" && (!out.Found || out.Tag == in.Tag)
	case in.Kind.Unconditional() == lincheck.Remove:
		return out.Tag != ""
	}
	return out.Tag == ""
}

// Send has a client ask a node, and records what it is told. Clients are numbered. Each third one sends
// batches, of one line.
func Send(h *lincheck.History, client int, to *Client, in lincheck.Input) (Reply, Outcome, error) {
	return SendContext(context.Background(), h, client, to, in)
}

// Recorder is a lincheck.History, or stands before one.
type Recorder interface {
	Now() time.Duration
	Record(client int, in lincheck.Input, out lincheck.Output, called time.Duration)
}

// SendContext is Ask for a client that hangs up when ctx ends.
func SendContext(
	ctx context.Context, h Recorder, client int, to *Client, in lincheck.Input,
) (reply Reply, verdict Outcome, err error) {
	called := h.Now()
	if client%3 == 2 && CanBatch(in) {
		replies, verdicts, failed := to.SendBatch([]lincheck.Input{in})
		reply, verdict, err = replies[0], verdicts[0], failed
	} else {
		reply, verdict, err = to.SendContext(ctx, in)
	}
	if verdict != Failed {
		h.Record(client, in, reply.Output, called)
	}
	return reply, verdict, err
}
