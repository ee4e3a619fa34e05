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

// isShort reports whether timers must be scaled down, because the run is too short for the alerts' "for" durations.
func isShort() bool { return *length < time.Hour }

// scaled multiplies d by the run's length in hours, if that is less than one. Failovers do not get faster, so runs
// under five minutes would raise false alerts.
func scaled(d time.Duration) time.Duration {
	share := min(length.Hours(), 1)
	return max(time.Duration(float64(d)*share).Round(time.Second), time.Second)
}

var prometheusDuration = regexp.MustCompile(`(for: |_interval: |\[)(\d+[smh])\b`)

// scaleDurations applies scaled to the durations in a Prometheus configuration or rule file.
func scaleDurations(text string) string {
	if !isShort() {
		return text
	}
	return prometheusDuration.ReplaceAllStringFunc(text, func(match string) string {
		parts := prometheusDuration.FindStringSubmatch(match)
		d, _ := time.ParseDuration(parts[2]) // the pattern matches only valid durations
		return fmt.Sprintf("%s%.0fs", parts[1], scaled(d).Seconds())
	})
}

// query evaluates a PromQL expression, and returns the sorted series as "alertname instance".
func (s *site) query(expression string) (series []string, err error) {
	body, err := s.operator.try(`curl -fsS localhost:9090/api/v1/query --data-urlencode "query=$QUERY"`, "QUERY="+expression)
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

// checkAlerts waits until no alert is firing. It then fails the test unless exactly the alerts in want have fired since
// the given time.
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
	// A rule that fails to evaluate never fires, so check for that too.
	if rules := s.operator.run("curl -fsS localhost:9090/api/v1/rules"); strings.Contains(rules, `"health":"err"`) {
		s.t.Errorf("a rule fails: %s", rules)
	}
}
