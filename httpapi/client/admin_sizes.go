package client

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"pipelinedht/httpapi/record/lines"
	"pipelinedht/httpapi/record/sizes"
)

// sizesTimeout is the idle timeout of a size report. A node sends nothing while it waits for a partition, which may
// take 30 s.
const sizesTimeout = 30*time.Second + idleTimeout

// Sizes implements private.Client.
func (c privateClient) Sizes(ctx context.Context, query url.Values, progress func(sizes.Size)) (report sizes.Report, err error) {
	get := call{method: http.MethodGet, path: "/db", query: "sizes&" + query.Encode()}
	err = c.session().newRetrier(&get).run(ctx, func(ctx context.Context, node *attempt) (err error) {
		report, err = node.readSizes(ctx, get, progress)
		return err
	})
	return report, err
}

// readSizes makes one attempt to read a size report. A response that ends before the final report is an error.
func (s session) readSizes(ctx context.Context, get call, progress func(sizes.Size)) (sizes.Report, error) {
	ctx, idle := withIdleTimeout(ctx, sizesTimeout)
	defer idle.stop()
	resp, err := s.open(ctx, get)
	if err != nil {
		return sizes.Report{}, err
	}
	defer resp.Body.Close()

	in := bufio.NewReader(idleReader{resp.Body, idle, sizesTimeout})
	for {
		var report sizes.Report
		line, err := lines.Read(in)
		if err == nil {
			err = json.Unmarshal(line, &report)
		}
		if err != nil {
			return sizes.Report{}, get.fail(fmt.Errorf("cannot read the sizes: %w", err), true)
		}

		if report.Done {
			return report, nil
		}
		progress(report.Size)
	}
}
