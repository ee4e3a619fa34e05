package data

import (
	"net/http"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi"
	"pipelinedht/httpapi/record"
)

// maxPreviewed is how many keys a dry run names for each outcome.
const maxPreviewed = 20

// previewVerbs has the outcomes that a dry run names, by the status of a key's result.
var previewVerbs = map[int]string{
	http.StatusOK:                 "would write",
	http.StatusNoContent:          "would delete",
	http.StatusPreconditionFailed: "would keep the later value of",
	http.StatusGone:               "would leave out the expired",
}

// preview names the key of a result, if this is a dry run. It uses standard error, because scripts read the counts.
func (r *restore) preview(count *cli.KeyCounter, result *record.Answer) {
	verb := previewVerbs[result.Status]
	if !r.options.DryRun || verb == "" || r.previewed[verb] > maxPreviewed {
		return
	}

	r.previewed[verb]++
	count.Progress.Clear()
	if r.previewed[verb] > maxPreviewed {
		r.Warnf("%s ...: narrow this down with --prefix to see the others", verb)
		return
	}
	r.Warnf("%s %s", verb, cli.Truncate(string(httpapi.AppendLine(nil, []byte(result.Key)))))
}
