package tests

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// requestSelector matches the route and the methods that a dashboard query selects.
var requestSelector = regexp.MustCompile(`route="([^"~]+)", method(=~|!~)"([A-Z|]+)"`)

func TestDashboardClassifiesRequests(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(filepath.Join(moduleRoot, "deploy/grafana.json"))
	must(t, err)
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr, LegendFormat string }
		}
	}
	must(t, json.Unmarshal(text, &dashboard))
	requests := []struct{ route, method, kind string }{
		{"/db/{key}", "GET", "read"}, {"/db/{key}", "HEAD", "read"},
		{"/db/{key}", "PUT", "write"}, {"/db/{key}", "POST", "write"}, {"/db/{key}", "PATCH", "write"}, {"/db/{key}", "DELETE", "write"},
		{"/db", "GET", "list"}, {"/db", "HEAD", "list"}, {"/db", "POST", "batch"},
	}
	seen := 0
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			query := requestSelector.FindStringSubmatch(target.Expr)
			if query == nil {
				continue
			}
			seen++
			methods := regexp.MustCompile("^(" + query[3] + ")$")
			for _, r := range requests {
				counted := r.route == query[1] && methods.MatchString(r.method) == (query[2] == "=~")
				if counted != (r.kind == target.LegendFormat) {
					t.Errorf("%q: is %s %s a %s? The dashboard says %v", panel.Title, r.method, r.route, target.LegendFormat, counted)
				}
			}
		}
	}
	if want := 6; seen != want { // rates of four kinds of requests, and latencies of two
		t.Errorf("%d queries are about single kinds of requests, want %d", seen, want)
	}
}
