package data

import (
	"net/http"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi"
	"pipelinedht/httpapi/record"
)

// maxPreviewed is the maximum number of keys that a dry run prints for each outcome.
const maxPreviewed = 20

// previewVerbs maps the HTTP status of a key's result to the phrase that a dry run prints.
var previewVerbs = map[int]string{
	http.StatusOK:                 "would write",
	http.StatusNoContent:          "would delete",
	http.StatusPreconditionFailed: "would keep the later value of",
	http.StatusGone:               "would leave out the expired",
}

// preview prints a key and its outcome during a dry run. It uses standard error, because scripts parse the counts on
// standard output.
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
