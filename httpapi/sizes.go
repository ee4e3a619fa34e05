package httpapi

import (
	"cmp"
	"encoding/json"
	"net/http"
	"time"

	"pipelinedht/httpapi/record/sizes"
	"pipelinedht/partition"
)

// sizesProgressInterval is how often GET /db?sizes sends the total so far. That also keeps proxies from timing out.
const sizesProgressInterval = time.Second

// contentOverhead is the number of bytes that partition.Content adds to a value without a media type. Reported sizes
// exclude it.
const contentOverhead = 1

// serveSizes handles GET /db?sizes. Each line of the response is a sizes.Report.
func (s *listHandler) serveSizes(w http.ResponseWriter, r *http.Request, l partition.Listing, out *listingWriter) error {
	if l.Limit > sizes.MaxLimit {
		return httpErrorf(http.StatusBadRequest, "limit=%d: give at most %d; to see more detail, request a longer prefix",
			l.Limit, sizes.MaxLimit)
	}
	out.format = formatLines
	w.Header().Set("Content-Type", out.contentType())
	if r.Method == http.MethodHead {
		return nil
	}

	tally := sizes.Tally{Prefix: l.Prefix, Delimiter: l.Delimiter, Limit: cmp.Or(l.Limit, sizes.DefaultLimit)}
	out.client.holdBytes = listingBuffer // so that a quick report gets a Content-Length
	lastSent := time.Now()
	err := s.service.Sizes(r.Context(), callerOf(s.service, r), l.Prefix, func(items []partition.Listed) error {
		for i := range items {
			tally.Add(items[i].Key, items[i].Record.LeftOut-contentOverhead)
		}
		if time.Since(lastSent) < sizesProgressInterval {
			return nil
		}

		lastSent = time.Now()
		line, _ := json.Marshal(tally.Progress()) // encoding two numbers cannot fail
		return out.client.sendProgress(append(line, '\n'))
	})

	if err == nil {
		err = json.NewEncoder(out.buf).Encode(tally.Finish())
	}
	return out.finish(err)
}
