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

// toldBefore is how many answers before the wrong one Explain shows.
const toldBefore = 5

// Explain describes, for people, why the history of a key does not fit a register. It shows the first answer
// that has no explanation, and the answers before it.
//
// If a history fits a register, each beginning of it fits, too. In such a beginning, requests without an
// answer may have taken effect or not. So Explain finds the first wrong answer by binary search.
func (h *History) Explain(key string) string {
	all := h.of(key)
	slices.SortStableFunc(all, func(a, b porcupine.Operation) int { return cmp.Compare(a.Return, b.Return) })
	wrong := sort.Search(len(all)-1, func(last int) bool { return h.isWrong(upTo(all, last)) })
	var text strings.Builder
	text.WriteString("  sent at     took    through: request -> answer\n")
	for _, op := range relevant(all[:wrong], &all[wrong]) {
		text.WriteString("  " + describe(&op) + "\n")
	}
	text.WriteString("> " + describe(&all[wrong]) + "\n\n")
	text.WriteString(reason(all[:wrong], &all[wrong]))
	return text.String()
}

// upTo returns the history as it was when the last of these answers came.
func upTo(all []porcupine.Operation, last int) []porcupine.Operation {
	history := slices.Clone(all[:last+1])
	for _, op := range all[last+1:] {
		if op.Call < all[last].Return && op.Input.(Input).Kind != Read {
			op.Output, op.Return = Output{Unknown: true}, math.MaxInt64
			history = append(history, op)
		}
	}
	return history
}

func (h *History) isWrong(history []porcupine.Operation) bool {
	const within = 5 * time.Second
	events, err := prepare(history, h.lifeOf)
	return err == nil && porcupine.CheckOperationsTimeout(model, events, within) == porcupine.Illegal
}

// relevant returns the last answers before the wrong one, and the write of the value that it shows.
func relevant(before []porcupine.Operation, wrong *porcupine.Operation) []porcupine.Operation {
	from := max(0, len(before)-toldBefore)
	shown := wrong.Output.(Output).Tag
	for _, op := range before[:from] {
		if in, out := op.Input.(Input), op.Output.(Output); in.Kind.Unconditional() == Write && !out.Refused && out.Tag == shown && shown != "" {
			return append([]porcupine.Operation{op}, before[from:]...)
		}
	}
	return before[from:]
}

// describe returns a line about one operation.
func describe(op *porcupine.Operation) string {
	in, out := op.Input.(Input), op.Output.(Output)
	asked := in.Kind.Unconditional().String()
	if in.Value != "" {
		asked += " " + strconv.Quote(in.Value)
	}
	if in.Kind == Add {
		asked += fmt.Sprintf(" %d", in.By)
	}
	if in.TTL > 0 && in.TTL <= LongestTTL {
		asked += fmt.Sprintf(" for %v", in.TTL)
	}
	if in.Tag != "" {
		asked += " if it has version " + strings.Trim(in.Tag, `"`)
	}
	if in.Kind == Create {
		asked += " if there is no value"
	}
	version := "no value"
	if out.Tag != "" {
		version = "version " + strings.Trim(out.Tag, `"`)
	}
	answer := "done"
	switch {
	case out.Unknown:
		answer = "no answer"
	case out.Refused:
		answer = "refused, there is " + version
	case out.Value != "":
		answer = strconv.Quote(out.Value) + ", " + version
	case in.Kind == Read:
		answer = version
	case in.Kind.Unconditional() == Remove && !out.Found:
		answer = "there was no value"
	case out.Tag != "":
		answer = "done, " + version
	}
	took := "-"
	if op.Return != math.MaxInt64 {
		took = time.Duration(op.Return - op.Call).Round(100 * time.Microsecond).String()
	}
	return fmt.Sprintf("%8.3f s %8s  %s: %s -> %s", time.Duration(op.Call).Seconds(), took, in.Node, asked, answer)
}

// reason explains in one sentence what is wrong with an answer, if this is possible.
func reason(before []porcupine.Operation, wrong *porcupine.Operation) string {
	shown, latest := wrong.Output.(Output).Tag, ""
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

// isLater reports whether a tag stands for a later version than another one.
func isLater(tag, than string) bool {
	a, b := strings.Trim(tag, `"`), strings.Trim(than, `"`)
	return len(a) > len(b) || len(a) == len(b) && a > b
}
