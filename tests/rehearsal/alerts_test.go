//go:build rehearsal && linux

package rehearsal

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"pipelinedht/tests/harness"
)

// isShort reports whether the run is too short for the real timers: no alert would wait out its "for".
func isShort() bool { return *length < time.Hour }

// scaled shortens a timer as much as the run is shorter than an hour. Failovers do not get faster, so runs of less
// than five minutes would see false alarms.
func scaled(d time.Duration) time.Duration {
	share := min(length.Hours(), 1)
	return max(time.Duration(float64(d)*share).Round(time.Second), time.Second)
}

var prometheusDuration = regexp.MustCompile(`(for: |_interval: |\[)(\d+[smh])\b`)

// scaleDurations scales the waits, ranges and intervals in a file of Prometheus. An hour's run changes nothing.
func scaleDurations(text string) string {
	if !isShort() {
		return text
	}
	return prometheusDuration.ReplaceAllStringFunc(text, func(match string) string {
		parts := prometheusDuration.FindStringSubmatch(match)
		d, _ := time.ParseDuration(parts[2]) // the pattern admits nothing else
		return fmt.Sprintf("%s%.0fs", parts[1], scaled(d).Seconds())
	})
}

// query returns the series of a PromQL expression, sorted, each as its alert's name and its instance.
func (s *site) query(expression string) (series []string, err error) {
	body, err := s.office.try(`curl -fsS localhost:9090/api/v1/query --data-urlencode "query=$QUERY"`, "QUERY="+expression)
	if err != nil {
		return nil, err
	}
	var response struct {
		Data struct {
			Result []struct {
				Metric struct{ Alertname, Instance string }
			}
		}
	}
	err = json.Unmarshal([]byte(body), &response)
	for _, r := range response.Data.Result {
		series = append(series, strings.TrimSpace(r.Metric.Alertname+" "+r.Metric.Instance))
	}
	slices.Sort(series)
	return series, err
}

// checkAlerts fails the test unless exactly these alerts have fired since a time. It waits until they have ended.
func (s *site) checkAlerts(since time.Time, want []string) {
	s.t.Helper()
	s.await("no alert fires", func() error {
		firing, err := s.query(`ALERTS{alertstate="firing"}`)
		if len(firing) > 0 {
			return fmt.Errorf("got %q", firing)
		}
		return err
	})
	fired, err := s.query(fmt.Sprintf(`max_over_time(ALERTS{alertstate="firing"}[%dms])`, time.Since(since).Milliseconds()))
	harness.Must(s.t, err)
	if !slices.Equal(fired, want) {
		s.t.Errorf("alerts: got %q, want %q", fired, want)
	}
	// A rule that cannot be evaluated is silent too.
	if rules := s.office.run("curl -fsS localhost:9090/api/v1/rules"); strings.Contains(rules, `"health":"err"`) {
		s.t.Errorf("a rule fails: %s", rules)
	}
}
