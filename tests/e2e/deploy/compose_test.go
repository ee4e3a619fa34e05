//go:build e2e

package deploy_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"pipelinedht/tests/harness"
)

// The test maps the host names and ports of the Compose file to free ports of localhost.
func TestComposeServicesFormOneCluster(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(filepath.Join(moduleRoot, "deploy/compose.yml"))
	must(t, err)
	ports := make(map[string]int)
	for _, address := range regexp.MustCompile(`peer\d:9876\b`).FindAllString(string(text), -1) {
		if ports[address] == 0 {
			ports[address] = harness.FreePort(t)
		}
		text = []byte(strings.ReplaceAll(string(text), address, fmt.Sprint("localhost:", ports[address])))
	}

	var file struct {
		Services map[string]struct{ Environment map[string]string }
	}
	must(t, yaml.Unmarshal(text, &file))

	var nodes []*harness.Node
	for name, service := range file.Services {
		env := imageEnv(t)
		for variable, value := range service.Environment {
			env = append(env, variable+"="+value)
		}
		n := harness.NewNode(t, harness.Spec{Name: name, Env: env})
		n.Launch(ports[name+":9876"])
		nodes = append(nodes, n)
	}

	for _, n := range nodes {
		n.AwaitReady()
	}
	if len(nodes) != 3 {
		t.Errorf("got %d services", len(nodes))
	}
	harness.CheckPeers(t, nodes...)
}
