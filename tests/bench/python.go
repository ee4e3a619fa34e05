package main

import (
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"pipelinedht/tests/harness"
)

//go:embed python_cpu.py
var pythonScript string

// measurePython compares the CPU time of the Python client, as a node serves it, with that of redis-py.
func measurePython(b *bench) {
	python := pythonWithRedis()
	if python == "" {
		b.printf("\nredis-py is not installed: on Debian it is the package python3-redis\n")
		return
	}
	if !b.reportPeerVersion("redis-server") {
		return
	}

	node := harness.StartSpec(b, harness.Spec{Name: "peer1", Args: b.nodeFlags()})
	source, err := node.Do("GET", "/client/dht.py", nil)
	b.must(err)

	cmd := exec.CommandContext(b.ctx, python, "-c", pythonScript, node.Address(), b.startRedis().address,
		fmt.Sprint(b.valueBytes), fmt.Sprint(float64(b.rounds)*b.roundTime.Seconds()))
	cmd.Dir = b.dataDir("python")
	cmd.Env = envWithoutSettings()
	cmd.Stdout, cmd.Stderr = b.out, os.Stderr
	b.must(os.WriteFile(filepath.Join(cmd.Dir, "dht.py"), []byte(source.Body), 0o600))
	b.must(cmd.Run())
}

// pythonWithRedis returns an interpreter that has redis-py, or "". Only the system's own sees the system's packages.
func pythonWithRedis() string {
	for _, python := range []string{"python3", "/usr/bin/python3"} {
		if exec.Command(python, "-c", "import redis").Run() == nil {
			return python
		}
	}
	return ""
}
