//go:build e2e

package deploy_test

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"pipelinedht/tests/harness"
)

var chartDir = filepath.Join(moduleRoot, "deploy/helm")

// runHelm runs Helm without the user's settings and clusters. The error has what Helm said.
func runHelm(t *testing.T, args ...string) (string, error) {
	t.Helper()
	harness.Need(t, "helm")
	cmd := exec.Command("helm", args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir()}
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("helm %s: %w\n%s%s", args[0], err, out, &stderr)
	}
	return string(out), nil
}

// chartFlags returns Helm's flags for the namespace "prod" and these values, given as YAML.
func chartFlags(t *testing.T, values string) []string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "values.yaml")
	must(t, os.WriteFile(file, []byte(values), 0o600))
	return []string{"--namespace", "prod", "--values", file}
}

func templateChart(t *testing.T, release, values string, flags ...string) (string, error) {
	t.Helper()
	return runHelm(t, slices.Concat([]string{"template", release, chartDir}, chartFlags(t, values), flags)...)
}

func renderChart(t *testing.T, release, values string, flags ...string) manifest {
	t.Helper()
	text, err := templateChart(t, release, values, flags...)
	must(t, err)
	return parseManifest(t, text)
}

func TestKubernetesManifestComesFromChart(t *testing.T) {
	t.Parallel()
	rendered, err := templateChart(t, "dht", "")
	must(t, err)
	// Versions of Helm differ in blank lines.
	rendered = regexp.MustCompile(`(?m)^(# Source: .*)?\n`).ReplaceAllString(rendered, "")
	got := plainManifest(t)
	header, _, _ := strings.Cut(got, "---\n")
	if got != header+rendered {
		t.Errorf("%s differs from the chart. Make your change in deploy/helm, then run: make manifest", manifestFile)
	}
}

// allChartFeatures turns on everything that the default values leave off.
const allChartFeatures = `
replicas: 5
image: {repository: "localhost:5000/dht", tag: v1.2.3, pullPolicy: Always, pullSecrets: [pull]}
storage: {size: 1Ti, className: fast}
resources: {limits: {memory: 8Gi}}
zones: {label: example.com/rack, required: true}
auth: {generate: true, secretName: credentials, nodeCertsSecretName: node-certs}
tls: {secretName: server-cert, clientCASecretName: client-ca}
service: {type: LoadBalancer, annotations: {a: b}}
log: {format: json, level: debug, access: writes}
monitoring: {podMonitor: true, alerts: true, dashboard: true, labels: {release: prometheus}}
rollout: {image: kubectl, timeoutSeconds: 3600000}
backup: {repository: "s3://bucket/shop", every: 5m, envSecretName: aws, serviceAccountName: role, s3CASecretName: s3,
  extraEnv: [{name: AWS_REGION, value: r}]}
extraArgs: [--partitions=4]
extraEnv: [{name: DHT_MISSING, value: "404"}]
terminationGracePeriodSeconds: 90
podSecurityContext: {runAsUser: null}
podLabels: {team: "7"}
podAnnotations: {c: d}
priorityClassName: high
nodeSelector: {disk: ssd}
tolerations: [{operator: Exists}]
affinity: {nodeAffinity: {}, podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [
  {weight: 7, podAffinityTerm: {topologyKey: row}}]}}
`

func TestHelmChartPassesLint(t *testing.T) {
	t.Parallel()
	for _, values := range []string{"", allChartFeatures} {
		_, err := runHelm(t, append([]string{"lint", "--strict", chartDir}, chartFlags(t, values)...)...)
		must(t, err)
	}
}

func TestHelmValuesAppearInRenderedManifests(t *testing.T) {
	t.Parallel()
	objects := renderChart(t, "shop", allChartFeatures)

	const nodes, job, monitor, endpoint = "StatefulSet/shop-dht", "Job/shop-dht-rollout", "PodMonitor/shop-dht", "spec.podMetricsEndpoints.0."
	const backup = "Deployment/shop-dht-backup"
	const antiAffinity = "affinity.podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution."
	for _, c := range [][3]string{ // object, path, and a part of what is there
		{nodes, "spec.replicas", "5"},
		{nodes, "spec.serviceName", "shop-dht-nodes"},
		{nodes, "spec.selector", "app:shop-dht"},
		{nodes, "spec.updateStrategy.type", "OnDelete"},
		{nodes, "spec.template.metadata.labels", "app:shop-dht "},
		{nodes, "spec.template.metadata.labels.team", "7"},
		{nodes, "spec.template.metadata.annotations.c", "d"},
		{nodes, "spec.volumeClaimTemplates.0.spec", "storage:1Ti]] storageClassName:fast"},
		{nodes, podSpec + "topologySpreadConstraints.0", "minDomains:3 topologyKey:example.com/rack whenUnsatisfiable:DoNotSchedule"},
		{nodes, podSpec + "terminationGracePeriodSeconds", "90"},
		{nodes, podSpec + "securityContext.runAsUser", "<nil>"},
		{nodes, podSpec + "imagePullSecrets.0.name", "pull"},
		{nodes, podSpec + "priorityClassName", "high"},
		{nodes, podSpec + "nodeSelector.disk", "ssd"},
		{nodes, podSpec + "tolerations.0.operator", "Exists"},
		{nodes, podSpec + "affinity", "nodeAffinity"},
		{nodes, podSpec + antiAffinity + "0", "topologyKey:row] weight:7"},
		{nodes, podSpec + antiAffinity + "1", "app:shop-dht]] topologyKey:kubernetes.io/hostname"},
		{nodes, podContainer + "image", "localhost:5000/dht:v1.2.3"},
		{nodes, podContainer + "imagePullPolicy", "Always"},
		{nodes, podContainer + "resources.limits.memory", "8Gi"},
		{nodes, podContainer + "args", "--join=shop-dht-nodes:9876 --node-certs="},
		{nodes, podContainer + "args", "--tls-ca="},
		{nodes, podContainer + "env", "labels['example.com/rack']"},
		{nodes, podContainer + "env", "name:DHT_ACCESS_LOG value:writes] map[name:DHT_LOG_FORMAT value:json] map[name:DHT_LOG_LEVEL value:debug] map[name:DHT_MISSING"},
		{"Service/shop-dht", "spec", "selector:map[app:shop-dht] type:LoadBalancer"},
		{"Service/shop-dht", "metadata.annotations.a", "b"},
		{"Service/shop-dht-nodes", "spec.selector", "app:shop-dht"},
		{"Service/shop-dht-nodes", "spec.ports.0", "appProtocol:tcp name:http"},
		{"PodDisruptionBudget/shop-dht", "spec.selector", "app:shop-dht"},
		// An object that is not a hook would be rolled back and uninstalled.
		{"Secret/credentials", "metadata.annotations", "helm.sh/hook:pre-install]"},
		{"Secret/shop-dht-tokens", "metadata.annotations", "helm.sh/hook:pre-install]"},
		{monitor, "metadata.labels.release", "prometheus"},
		{monitor, "spec.selector", "app:shop-dht"},
		{monitor, endpoint + "authorization.credentials", "key:metrics name:shop-dht-tokens"},
		{monitor, endpoint + "scheme", "https"},
		{monitor, endpoint + "tlsConfig", "name:server-cert]] serverName:shop-dht.prod.svc"},
		{"PrometheusRule/shop-dht", "metadata.labels.release", "prometheus"},
		{"ConfigMap/shop-dht-dashboard", "metadata.labels.grafana_dashboard", "1"},
		{job, "spec.template.metadata.labels.app", "<nil>"},
		{job, podContainer + "command", "-n prod"},
		{job, podContainer + "env", "ROLLOUT_STATEFULSET value:shop-dht] map[name:ROLLOUT_TIMEOUT value:3600000]"},
		{"Role/shop-dht-rollout", "rules.3", "shop-dht-4] resources:[pods/eviction]"},
		{backup, "spec.template.metadata.labels.app", "<nil>"},
		{backup, podSpec + "serviceAccountName", "role"},
		{backup, podSpec + "volumes.1.secret", "path:ca.crt]] secretName:server-cert"},
		{backup, podContainer + "volumeMounts", "mountPath:/etc/s3-ca"},
		{backup, podContainer + "volumeMounts", "mountPath:/etc/dht-token"},
		{backup, podSpec + "volumes.3.secret", "key:backup path:token]] secretName:shop-dht-tokens"},
		{backup, podContainer + "args", "backup s3://bucket/shop/ --every=5m --keep=7d"},
		{backup, podContainer + "envFrom", "name:aws"},
		{backup, podContainer + "env", "/etc/s3-ca/ca.crt] map[name:AWS_REGION value:r] map[name:DHT_ADDR value:https://shop-dht.prod.svc:9876]"},
	} {
		if got := objects.text(c[0], c[1]); objects[c[0]] == nil || !strings.Contains(got, c[2]) {
			t.Errorf("%s of %s: got %s, want %s in it", c[1], c[0], got, c[2])
		}
	}
}

// podEnv returns the variables of a StatefulSet's pods: their values, or where these come from.
func (m manifest) podEnv(t *testing.T, statefulSet string) map[string]string {
	t.Helper()
	env := make(map[string]string)
	for _, variable := range m.list(statefulSet, podContainer+"env") {
		name := fmt.Sprint(fieldAt(variable, "name"))
		if _, isDuplicate := env[name]; isDuplicate {
			t.Errorf("%s is set twice, which a server-side apply refuses", name)
		}
		value := fieldAt(variable, "value")
		if value == nil {
			value = fieldAt(variable, "valueFrom")
		}
		env[name] = fmt.Sprint(value)
	}
	return env
}

// This also covers deploy/kubernetes.yaml, which is the chart rendered with its default values.
func TestHelmValuesSetPodEnvironment(t *testing.T) {
	t.Parallel()
	const ownValues = `extraEnv: [{name: DHT_BOOTSTRAP_EXPECT, value: a}, {name: DHT_CLUSTER_LABEL, value: b},
  {name: DHT_TOKEN, value: c}, {name: TMPDIR, value: d}, {name: DHT_RETIRE_ON_LEAVE, value: e}]`
	for values, want := range map[string]map[string]string{
		"": {
			"DHT_BOOTSTRAP_EXPECT": "shop-dht-0,shop-dht-1,shop-dht-2",
			"DHT_CLUSTER_LABEL":    "$(LABEL_NAMESPACE).shop-dht",
			"DHT_RETIRE_ON_LEAVE":  "true",
			"LABEL_NAMESPACE":      "map[fieldRef:map[fieldPath:metadata.namespace]]",
			"DHT_TOKEN":            "map[secretKeyRef:map[key:admin name:shop-dht-tokens optional:true]]",
			"TMPDIR":               "/data",
		},
		"replicas: 1":  {"DHT_BOOTSTRAP_EXPECT": "shop-dht-0"},
		"backup: null": {"TMPDIR": "/data"}, // the values of an older chart
		"replicas: 7":  {"DHT_BOOTSTRAP_EXPECT": "shop-dht-0,shop-dht-1,shop-dht-2"},
		"extraArgs: [--join=dht-nodes.other:9876]":    {"DHT_CLUSTER_LABEL": ""},
		"extraEnv: [{name: POD_NAMESPACE, value: a}]": {"DHT_CLUSTER_LABEL": "$(LABEL_NAMESPACE).shop-dht"},
		ownValues: {"DHT_BOOTSTRAP_EXPECT": "a", "DHT_CLUSTER_LABEL": "b", "DHT_TOKEN": "c", "TMPDIR": "d", "DHT_RETIRE_ON_LEAVE": "e"},

		"retireOnLeave: false": {"DHT_RETIRE_ON_LEAVE": "false"},
		"retireOnLeave: null":  {"DHT_RETIRE_ON_LEAVE": "true"}, // the values of an older chart

		"resources: {requests: {cpu: 1}}":           {"GOMEMLIMIT": "1024MiB"},
		"resources: {limits: {memory: 512Mi}}":      {"GOMEMLIMIT": "256MiB"},
		"resources: {limits: {memory: 1.5Gi}}":      {"GOMEMLIMIT": "1024MiB"},
		"resources: {limits: {memory: 6G}}":         {"GOMEMLIMIT": "3814MiB"},
		"resources: {limits: {memory: 3221225472}}": {"GOMEMLIMIT": "2048MiB"},
		"resources: null":                           {"GOMEMLIMIT": ""},
		"{resources: {limits: {memory: 400Mi}}, extraEnv: [{name: GOMEMLIMIT, value: 256MiB}]}": {"GOMEMLIMIT": "256MiB"},
	} {
		env := renderChart(t, "shop", values).podEnv(t, "StatefulSet/shop-dht")
		for name := range want {
			if env[name] != want[name] {
				t.Errorf("with %q, %s is %q, want %q", values, name, env[name], want[name])
			}
		}
	}
}

// A packaged chart cannot link to outside files, so it must contain copies of them.
func TestHelmPackageHasVersionAndLinkedFiles(t *testing.T) {
	t.Parallel()
	harness.Need(t, "helm")
	script, err := filepath.Abs(filepath.Join(moduleRoot, "deploy", "package-chart.sh"))
	must(t, err)
	p := newProject(t)
	p.run("sh", script, "v1.2.3", ".")
	archive := filepath.Join(p.dir, "pipelinedht-1.2.3.tgz")

	for repository, want := range map[string]string{
		"registry:5000/dht": "registry:5000/dht:v1.2.3",
		"dht:v1":            "dht:v1",
		"dht@sha256:abcd":   "dht@sha256:abcd",
	} {
		text, err := runHelm(t, "template", "dht", archive, "--set", "image.repository="+repository)
		must(t, err)
		if got := parseManifest(t, text).text("StatefulSet/dht", podContainer+"image"); got != want {
			t.Errorf("image: got %s, want %s", got, want)
		}
	}

	text, err := runHelm(t, "template", "dht", archive, "--set", "monitoring.dashboard=true,rollout.image=kubectl")
	must(t, err)
	objects := parseManifest(t, text)
	for configMap, file := range map[string]string{"ConfigMap/dht-dashboard": "grafana.json", "ConfigMap/dht-rollout": "kubernetes-rollout.sh"} {
		want, err := os.ReadFile(filepath.Join(moduleRoot, "deploy", file))
		must(t, err)
		if !strings.Contains(objects.text(configMap, "data"), strings.TrimSpace(string(want))) {
			t.Errorf("%s lacks deploy/%s", configMap, file)
		}
	}
}

func TestHelmRejectsBadValues(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		"replicas: 0":                                  "replicas",
		"resources: {limits: {memory: 256Mi}}":         "at least 512Mi",
		"replicaCount: 5":                              "replicaCount",
		"storage: {size: 10GB}":                        "size",
		"image: {tag: 1.10}":                           "tag",
		"log: {format: logfmt}":                        "json",
		"backup: {repository: /tmp/backup}":            "repository",
		"backup: {repository: /backup}":                "needs backup.claimName",
		"image: {repository: 'dht:v1', tag: v2}":       "move it to image.tag",
		"tls: {clientCASecretName: a}":                 "needs tls.secretName",
		"service: {type: LoadBalancer}":                "unencrypted",
		"service: {type: NodePort}":                    "unencrypted",
		"monitoring: {alerts: true}":                   "needs monitoring.podMonitor",
		"podLabels: {app: shop}":                       `cannot set "app"`,
		"extraArgs: [--secret=hidden]":                 "cannot have --secret:",
		"extraEnv: [{name: DHT_PORT}]":                 "cannot have DHT_PORT",
		"fullnameOverride: " + strings.Repeat("a", 53): "at most 52",
		"{tls: {secretName: a, clientCASecretName: b}, auth: {nodeCertsSecretName: b}}": "could act as a node",
	} {
		if _, err := templateChart(t, "dht", values); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%s: got %v, want an error with %q", values, err, want)
		}
	}
}

func TestHelmAlertsMatchAlertsFileExceptForJobLabel(t *testing.T) {
	t.Parallel()
	objects := renderChart(t, "dht", "monitoring: {podMonitor: true, alerts: true}")
	matcher := fmt.Sprintf("job=%q", objects.text("PodMonitor/dht", "spec.podMetricsEndpoints.0.relabelings.0.replacement"))
	spec := fieldAt(objects["PrometheusRule/dht"], "spec")
	rules, err := yaml.Marshal(spec)
	must(t, err)

	selector := regexp.MustCompile(`\b(dht_\w+|up)\b(\{[^,}]*)?`)
	unscope := strings.NewReplacer("up{"+matcher+"}", `up{job="dht"}`, "{"+matcher+"}", "", matcher+", ", "")
	for _, rule := range objects.list("PrometheusRule/dht", "spec.groups.0.rules") {
		expr := fmt.Sprint(fieldAt(rule, "expr"))
		for _, found := range selector.FindAllStringSubmatch(expr, -1) {
			if found[2] != "{"+matcher {
				t.Errorf("%s: %s lacks %s", fieldAt(rule, "alert"), found[0], matcher)
			}
		}
		rule.(map[string]any)["expr"] = unscope.Replace(expr)
	}
	text, err := os.ReadFile(filepath.Join(moduleRoot, "deploy/alerts.yml"))
	must(t, err)
	var want any
	must(t, yaml.Unmarshal(text, &want))
	if !reflect.DeepEqual(spec, want) {
		t.Errorf("apart from %s, the rules differ from deploy/alerts.yml:\n%s", matcher, rules)
	}

	harness.Need(t, "promtool")
	file := filepath.Join(t.TempDir(), "rules.yml")
	must(t, os.WriteFile(file, rules, 0o600))
	if out, err := exec.Command("promtool", "check", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}

// secretFiles returns the decoded keys of a rendered Secret.
func (m manifest) secretFiles(t *testing.T, name string) map[string][]byte {
	t.Helper()
	files := make(map[string][]byte)
	data, _ := fieldAt(m["Secret/"+name], "data").(map[string]any)
	for key, value := range data {
		text, err := base64.StdEncoding.DecodeString(fmt.Sprint(value))
		must(t, err)
		files[key] = text
	}
	return files
}

// startChartPod runs the first pod of the StatefulSet "dht" on localhost, with its arguments, variables and volumes.
// secrets has the Secrets that the chart does not generate.
func startChartPod(t *testing.T, objects manifest, secrets map[string]map[string][]byte) *harness.Node {
	t.Helper()
	const set = "StatefulSet/dht"
	port := harness.FreePort(t)
	root := t.TempDir()
	local := strings.NewReplacer(
		"$(POD_NAME)", "dht-0", "[$(POD_IP)]:9876", fmt.Sprint("[127.0.0.1]:", port), "dht-nodes:9876", fmt.Sprint("127.0.0.1:", port),
		"0.0.0.0", "localhost", "=/data", "="+t.TempDir(), "=/etc/", "="+root+"/etc/",
		"$(LABEL_NAMESPACE)", "default", "dht-0,dht-1,dht-2", "dht-0", // only one pod runs here, so it is the only founder
	)
	for _, mount := range objects.list(set, podContainer+"volumeMounts") {
		for _, volume := range objects.list(set, podSpec+"volumes") {
			if fieldAt(volume, "name") != fieldAt(mount, "name") {
				continue
			}
			dir, secret := filepath.Join(root, fmt.Sprint(fieldAt(mount, "mountPath"))), fmt.Sprint(fieldAt(volume, "secret.secretName"))
			must(t, os.MkdirAll(dir, 0o700))
			files := objects.secretFiles(t, secret)
			maps.Copy(files, secrets[secret])
			for name, text := range files {
				must(t, os.WriteFile(filepath.Join(dir, name), text, 0o600))
			}
		}
	}

	spec := harness.Spec{Name: "dht-0", Token: string(objects.secretFiles(t, "dht-tokens")["admin"])}
	for _, arg := range objects.list(set, podContainer+"args")[1:] {
		spec.Args = append(spec.Args, local.Replace(fmt.Sprint(arg)))
	}
	help := harness.Exec(t, "", "serve", "--help").Stdout
	for _, variable := range objects.list(set, podContainer+"env") {
		name, value := fmt.Sprint(fieldAt(variable, "name")), fieldAt(variable, "value")
		setting, isOurs := strings.CutPrefix(name, "DHT_")
		if !isOurs || name == "DHT_TOKEN" { // the token is for commands, not for the node
			continue
		}
		// The program ignores a variable that it does not know.
		if flag := "--" + strings.ToLower(strings.ReplaceAll(setting, "_", "-")); !strings.Contains(help, flag+" ") {
			t.Errorf("the chart sets %s, but dht serve has no %s", name, flag)
		}
		if value == nil {
			value = "from-a-label"
		}
		spec.Env = append(spec.Env, name+"="+local.Replace(fmt.Sprint(value)))
	}
	n := harness.NewNode(t, spec)
	n.Launch(port)
	n.AwaitReady()
	return n
}

// The manifest has the chart's default values, with which the operator creates the Secret.
func TestNodeRunsWithKubernetesManifest(t *testing.T) {
	t.Parallel()
	tokens := harness.NewTokenFile(t)
	file, err := os.ReadFile(tokens.Path)
	must(t, err)
	secret := fmt.Appendf(nil, "%x\n", harness.RandomBytes(harness.Rand(1, 0), 16)) // as openssl rand -hex 16 prints it

	n := startChartPod(t, parseManifest(t, plainManifest(t)), map[string]map[string][]byte{"dht": {"secret": secret, "tokens": file}})
	n.Token = tokens.ByName["admin"]
	harness.Load(t, harness.NumberedPairs("key", 1), n)
}

func TestNodeRunsWithSettingsFromHelmChart(t *testing.T) {
	t.Parallel()
	certificate := func(name string) map[string][]byte {
		ca := harness.NewCA(t)
		ca.Issue(name, time.Hour)
		return map[string][]byte{"tls.crt": ca.Read(name + ".crt"), "tls.key": ca.Read(name + ".key"), "ca.crt": ca.Read("ca.crt")}
	}
	secrets := map[string]map[string][]byte{"node-certs": certificate("node"), "server-cert": certificate("server"), "client-ca": certificate("client")}
	for name, values := range map[string]string{
		"all features":          allChartFeatures,
		"published without TLS": "{auth: {generate: true}, service: {type: NodePort}, tls: {allowPlain: true}, extraArgs: [--partitions=4]}",
		"a switch to TLS":       "{auth: {generate: true}, tls: {secretName: server-cert, allowPlain: true}, extraArgs: [--partitions=4]}",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			objects := renderChart(t, "dht", values)
			n := startChartPod(t, objects, secrets)
			harness.Load(t, harness.NumberedPairs("key", 1), n)

			n.Token = string(objects.secretFiles(t, "dht-tokens")["metrics"])
			_, err := n.Do("GET", "/metrics", nil)
			must(t, err)
			resp, err := n.Do("GET", "/db/key", nil)
			harness.ExpectRejection(t, "a read with the token for metrics", resp, err, 403)

			n.Token = ""
			for _, probe := range []string{"startupProbe", "livenessProbe", "readinessProbe"} {
				harness.Await(t, time.Minute, probe, func() error {
					_, err := n.Do("GET", objects.text("StatefulSet/dht", podContainer+probe+".httpGet.path"), nil)
					return err
				})
			}
		})
	}
}
