//go:build e2e

package deploy_test

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// kubernetesDiscovery is what Helm must learn of an API server before it renders the chart.
var kubernetesDiscovery = map[string]string{
	"/version": `{"major": "1", "minor": "35", "gitVersion": "v1.35.0"}`,
	"/api":     `{"kind": "APIVersions", "versions": ["v1"]}`,
	"/apis": `{"kind": "APIGroupList", "groups": [
		{"name": "apps", "versions": [{"groupVersion": "apps/v1", "version": "v1"}]},
		{"name": "policy", "versions": [{"groupVersion": "policy/v1", "version": "v1"}]}]}`,
	"/api/v1":         apiResources("v1", "PersistentVolumeClaim", "Pod", "Secret", "Service"),
	"/apis/apps/v1":   apiResources("apps/v1", "StatefulSet"),
	"/apis/policy/v1": apiResources("policy/v1", "PodDisruptionBudget"),
}

func apiResources(groupVersion string, kinds ...string) string {
	var resources []string
	for _, kind := range kinds {
		resources = append(resources, fmt.Sprintf(`{"name": "%ss", "kind": %q, "namespaced": true, "verbs": ["get"]}`, strings.ToLower(kind), kind))
	}
	return fmt.Sprintf(`{"kind": "APIResourceList", "groupVersion": %q, "resources": [%s]}`, groupVersion, strings.Join(resources, ","))
}

// fakeAPIServer serves objects by their path. It returns the flags with which "helm template" looks them up.
func fakeAPIServer(t *testing.T, objects map[string]string) []string {
	t.Helper()
	maps.Copy(objects, kubernetesDiscovery)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if object, found := objects[r.URL.Path]; found {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprint(w, object)
		} else {
			http.NotFound(w, r)
		}
	}))
	t.Cleanup(server.Close)
	config := filepath.Join(t.TempDir(), "kubeconfig")
	text := `{current-context: test, contexts: [{name: test, context: {cluster: test}}], clusters: [{name: test, cluster: {server: %q}}]}`
	must(t, os.WriteFile(config, fmt.Appendf([]byte("---\n"), text, server.URL), 0o600))
	return []string{"--kubeconfig", config, "--dry-run=server", "--disable-openapi-validation", "--take-ownership"}
}

func TestHelmRemovesOnlyPodsThatHaveLeft(t *testing.T) {
	t.Parallel()
	pod := func(ready string, restarts int, annotations string) string {
		return fmt.Sprintf(`{"apiVersion": "v1", "kind": "Pod", "metadata": {"annotations": {%s}}, "status": {
			"conditions": [{"type": "Ready", "status": %q}, {"type": "Initialized", "status": "True"}],
			"containerStatuses": [{"name": "dht", "restartCount": %d}, {"name": "sidecar", "restartCount": 9}]}}`, annotations, ready, restarts)
	}

	const mark = `"pipelinedht/left-at-restart": "2"`
	const unscheduled = `{"apiVersion": "v1", "kind": "Pod", "metadata": {"annotations": {"pipelinedht/left-at-restart": "0"}},
		"status": {"conditions": [{"type": "PodScheduled", "status": "False"}]}}`
	for name, c := range map[string]struct{ pod, claimPhase, refusal string }{
		"a member":                        {pod("True", 2, ""), "Bound", "kubectl -n prod exec dht-3 -- dht leave &&"},
		"an interrupted leave":            {pod("False", 2, ""), "Bound", "pod dht-3 pipelinedht/left-at-restart=2"},
		"a finished leave":                {pod("False", 2, mark), "Bound", ""},
		"a restart after the leave":       {pod("False", 3, mark), "Bound", "left-at-restart=3"},
		"a join after the leave":          {pod("True", 2, mark), "Bound", "would remove dht-3"},
		"a pod that is being replaced":    {"", "Bound", "would remove dht-3"},
		"a pod that never had its volume": {`{"apiVersion": "v1", "kind": "Pod"}`, "Pending", ""},
		"a pod that cannot be scheduled":  {unscheduled, "Bound", ""},
		"a pod that was never created":    {"", "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			objects := map[string]string{
				"/apis/apps/v1/namespaces/prod/statefulsets/dht": `{"apiVersion": "apps/v1", "kind": "StatefulSet", "spec": {"replicas": 4}}`,
				"/api/v1/namespaces/prod/pods/dht-2":             pod("True", 0, ""),
			}
			if c.pod != "" {
				objects["/api/v1/namespaces/prod/pods/dht-3"] = c.pod
			}
			if c.claimPhase != "" {
				objects["/api/v1/namespaces/prod/persistentvolumeclaims/data-dht-3"] = fmt.Sprintf(
					`{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "status": {"phase": %q}}`, c.claimPhase)
			}
			flags := fakeAPIServer(t, objects)

			_, err := templateChart(t, "dht", "replicas: 3", flags...)
			if (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
				t.Errorf("got %v, want the refusal %q", err, c.refusal)
			}
			if name == "a member" {
				renderChart(t, "dht", "replicas: 7", flags...)
			}
		})
	}
}

func TestHelmGeneratesSecretsOnlyOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		flags []string
		want  bool
	}{
		"an install": {fakeAPIServer(t, map[string]string{}), true},
		"an upgrade": {[]string{"--is-upgrade"}, false},
		"an install over kept data": {
			fakeAPIServer(t, map[string]string{"/api/v1/namespaces/prod/secrets/dht": `{"apiVersion": "v1", "kind": "Secret"}`}), false,
		},
	} {
		objects := renderChart(t, "dht", "auth: {generate: true}", c.flags...)
		for _, secret := range []string{"Secret/dht", "Secret/dht-tokens"} {
			if got := objects[secret] != nil; got != c.want {
				t.Errorf("%s generates %s: got %v, want %v", name, secret, got, c.want)
			}
		}
	}
}
