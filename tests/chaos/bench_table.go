package chaos

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// cellClients lists the kinds of client in the order in which a table cell shows their figures.
var cellClients = []string{viaHTTP, viaGo, viaPython, viaJavaScript}

// notMeasured is printed in place of a missing figure.
const notMeasured = "-"

// benchHeader returns the legend and header of the Markdown results table.
func benchHeader() string {
	columns := []string{
		"system", "nodes", "fault", "victim", "failed %", "slow %", "failed % from 15 s", "slow % from 15 s", "slow % before",
		"PUT ms before", "PUT ms from 20 s", "MB/s", "no PUT for", "calls fail until", "watch blind for", "named after",
		"bypasses", "map changes", "replica short %", "others blamed", "note",
	}
	legend := fmt.Sprintf("Cells have figures for %s. Times are in seconds. Slow is over %v.\n\n", strings.Join(cellClients, " / "), slowCall)
	return legend + tableLine(columns...) + tableLine(slices.Repeat([]string{"---"}, len(columns))...)
}

// line formats rec as one line of the results table.
func (r benchRow) line(rec *recording) string {
	bypasses, mapChanges, replicaShort := notMeasured, notMeasured, notMeasured
	if rec.hasStatusDuringFault() {
		bypasses = fmt.Sprint(rec.bypasses())
		mapChanges = fmt.Sprint(rec.mapChanges())
		replicaShort = percent(rec.underReplicatedFor(), rec.during.length())
	}

	named, note := rec.detectionCell(), rec.note
	if r.incident != nil {
		named = notMeasured // the victim was already slow before the event
		note = fmt.Sprintf("%s; no node ready for %s s; %s", rec.patientNote(), seconds(rec.noneReadyFor()), note)
	}

	return tableLine(r.system.name, fmt.Sprint(r.nodes), r.fault(), r.role,
		rec.shareCell(rec.during, callResult.hasFailed),
		rec.shareCell(rec.during, callResult.isSlow),
		rec.shareCell(rec.late(), callResult.hasFailed),
		rec.shareCell(rec.late(), callResult.isSlow),
		rec.shareCell(rec.before, callResult.isSlow),
		rec.medianCell(rec.before),
		rec.medianCell(rec.steady()),
		fmt.Sprintf("%.1f", rec.trafficRate()),
		seconds(rec.longestPutGap()),
		rec.cell(func(via string) string { return seconds(rec.failingUntil(via)) }),
		rec.cell(rec.watchLagFigure),
		named,
		bypasses,
		mapChanges,
		replicaShort,
		strings.Join(rec.otherSlowNodes(), ", "),
		note)
}

func tableLine(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

// cell formats one figure for each kind of client that made calls, separated by slashes.
func (r *recording) cell(figure func(via string) string) string {
	var figures []string
	for _, via := range cellClients {
		if len(r.calls[via]) > 0 {
			figures = append(figures, figure(via))
		}
	}
	return strings.Join(figures, "/")
}

func (r *recording) shareCell(in interval, matches func(callResult) bool) string {
	return r.cell(func(via string) string { return percent(r.count(via, in, matches)) })
}

func (r *recording) medianCell(in interval) string {
	median, ok := r.medianPut(in)
	if !ok {
		return notMeasured
	}
	return fmt.Sprintf("%.1f", float64(median)/float64(time.Millisecond))
}

func (r *recording) patientNote() string {
	first, slowest, ok := r.patientSuccesses()
	if !ok {
		return "patient PUTs: none succeeds"
	}
	return fmt.Sprintf("patient PUTs: first success after %s s, slowest %s s, fail until %s s",
		seconds(first), seconds(slowest), seconds(r.failingUntil(viaPatient)))
}

func (r *recording) watchLagFigure(via string) string {
	if len(r.watches[via]) == 0 {
		return notMeasured
	}
	return seconds(r.longestWatchLag(via))
}

func (r *recording) detectionCell() string {
	if r.victim == "" || len(r.statuses) == 0 {
		return notMeasured
	}
	if after, byAll := r.detectionTime(); byAll {
		return seconds(after)
	}
	return "never"
}

// percent formats part/all as a percentage with at least two significant digits, so a nonzero part is never shown as 0.
func percent[N int | time.Duration](part, all N) string {
	if all == 0 {
		return notMeasured
	}
	share := 100 * float64(part) / float64(all)
	if share >= 10 {
		return fmt.Sprintf("%.0f", share)
	}
	return fmt.Sprintf("%.2g", share)
}

func seconds(d time.Duration) string {
	if d == 0 {
		return "0"
	}
	return fmt.Sprintf("%.1f", d.Seconds())
}

// callLog lists the failed and slow calls, to be read beside the nodes' logs.
func (r *recording) callLog() string {
	lines := []string{fmt.Sprintf("%s the fault begins; victim: %q\n", r.during.from.Format(logTimeLayout), r.victim)}
	measured := interval{r.before.from, r.during.to}
	for via, calls := range r.calls {
		for _, c := range calls {
			if measured.contains(c.due) && (c.hasFailed() || c.isSlow()) {
				lines = append(lines, fmt.Sprintf("%s (%+.1f s) %s %+v took %v, error: %v\n", c.due.Format(logTimeLayout),
					c.due.Sub(r.during.from).Seconds(), via, c.call, c.took.Round(time.Millisecond), c.err))
			}
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}
