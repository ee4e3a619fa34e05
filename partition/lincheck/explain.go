package lincheck

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

// contextLines is how many responses Explain shows before the wrong one.
const contextLines = 5

// cleanupTTL is the threshold from which Explain omits a TTL. Such long TTLs only clean up keys after the run.
const cleanupTTL = time.Minute

// Explain describes, for people, why the history of a key is not linearizable. It shows the first response that
// no order explains, and the responses before it.
//
// Every prefix of a linearizable history is linearizable, if its pending requests count as unknown outcomes. So
// Explain finds the first wrong response by binary search.
func (h *History) Explain(key string) string {
	all := h.operations(key)
	slices.SortStableFunc(all, func(a, b porcupine.Operation) int { return cmp.Compare(a.Return, b.Return) })
	wrong := sort.Search(len(all)-1, func(last int) bool { return h.isIllegal(historyUpTo(all, last)) })
	var text strings.Builder
	text.WriteString("  sent at     took    through: request -> answer\n")
	for _, op := range relevantOperations(all[:wrong], &all[wrong]) {
		text.WriteString("  " + describe(&op) + "\n")
	}
	text.WriteString("> " + describe(&all[wrong]) + "\n\n")
	text.WriteString(reason(all[:wrong], &all[wrong]))
	return text.String()
}

// historyUpTo returns the history as it was when all[last] returned. all is sorted by return time.
func historyUpTo(all []porcupine.Operation, last int) []porcupine.Operation {
	history := slices.Clone(all[:last+1])
	for _, op := range all[last+1:] {
		if op.Call < all[last].Return && op.Input.(Input).Kind != Read {
			op.Output = Output{Unknown: true}
			op.Return = math.MaxInt64
			history = append(history, op)
		}
	}
	return history
}

func (h *History) isIllegal(history []porcupine.Operation) bool {
	const timeout = 5 * time.Second
	events, err := prepare(history, h.expiryOf)
	return err == nil && porcupine.CheckOperationsTimeout(model, events, timeout) == porcupine.Illegal
}

// relevantOperations returns the last operations before the wrong one, and the write of the value that it saw.
func relevantOperations(before []porcupine.Operation, wrong *porcupine.Operation) []porcupine.Operation {
	from := max(0, len(before)-contextLines)
	shown := wrong.Output.(Output).Tag
	for _, op := range before[:from] {
		if in, out := op.Input.(Input), op.Output.(Output); in.Kind.Unconditional() == Write && !out.Refused && out.Tag == shown && shown != "" {
			return append([]porcupine.Operation{op}, before[from:]...)
		}
	}
	return before[from:]
}

func describe(op *porcupine.Operation) string {
	in, out := op.Input.(Input), op.Output.(Output)
	request := in.Kind.Unconditional().String()
	if in.Value != "" {
		request += " " + strconv.Quote(in.Value)
	}
	if in.Kind == Add {
		request += fmt.Sprintf(" %d", in.By)
	}
	if in.TTL > 0 && in.TTL < cleanupTTL {
		request += fmt.Sprintf(" for %v", in.TTL)
	}
	if in.Tag != "" {
		request += " if it has version " + strings.Trim(in.Tag, `"`)
	}
	if in.Kind == Create {
		request += " if there is no value"
	}

	version := "no value"
	if out.Tag != "" {
		version = "version " + strings.Trim(out.Tag, `"`)
	}
	response := "done"
	switch {
	case out.Unknown:
		response = "no answer"
	case out.Refused:
		response = "refused, there is " + version
	case out.Value != "":
		response = strconv.Quote(out.Value) + ", " + version
	case in.Kind == Read:
		response = version
	case in.Kind.Unconditional() == Remove && !out.Found:
		response = "there was no value"
	case out.Tag != "":
		response = "done, " + version
	}

	took := "-"
	if op.Return != math.MaxInt64 {
		took = time.Duration(op.Return - op.Call).Round(100 * time.Microsecond).String()
	}
	return fmt.Sprintf("%8.3f s %8s  %s: %s -> %s", time.Duration(op.Call).Seconds(), took, in.Node, request, response)
}

// reason says in one sentence what is wrong with a response. It recognizes stale reads.
func reason(before []porcupine.Operation, wrong *porcupine.Operation) string {
	shown := wrong.Output.(Output).Tag
	latest := ""
	for _, op := range before {
		if tag := op.Output.(Output).Tag; op.Return < wrong.Call && isLater(tag, latest) {
			latest = tag
		}
	}

	if shown != "" && isLater(latest, shown) {
		return fmt.Sprintf("The last answer is out of date: it has version %s, and version %s was there before the request was sent.",
			strings.Trim(shown, `"`), strings.Trim(latest, `"`))
	}
	return "No order of the requests explains the last answer."
}

// isLater reports whether the first ETag is a higher version than the second.
func isLater(tag, than string) bool {
	a, b := strings.Trim(tag, `"`), strings.Trim(than, `"`)
	return len(a) > len(b) || (len(a) == len(b) && a > b)
}
