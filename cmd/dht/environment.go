package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"pipelinedht/cmd/internal/node"
)

// envAnnotation marks a flag that is also read from the environment.
const envAnnotation = "environment"

// envName returns the name that a flag has in the environment: --data-dir is DHT_DATA_DIR.
func envName(flag string) string {
	return "DHT_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// bindEnv lets users set all flags of the group in the environment, too.
func (g flagGroup) bindEnv() {
	g.VisitAll(func(f *pflag.Flag) { f.Annotations = map[string][]string{envAnnotation: nil} })
}

// readEnvironment sets the flags that the command line did not. An empty variable counts as none.
func (p *program) readEnvironment(flags *pflag.FlagSet) error {
	var firstErr error
	flags.VisitAll(func(f *pflag.Flag) {
		_, bound := f.Annotations[envAnnotation]
		if !bound || f.Changed || firstErr != nil {
			return
		}
		value, _ := p.lookupEnv(envName(f.Name))
		if f.Name == "addr" && value == "" {
			value = p.localNodeAddress()
		}
		if value == "" || f.Name == "port" && strings.HasPrefix(value, "tcp://") {
			return // Kubernetes sets DHT_PORT=tcp://10.96.0.1:9876 in each container where there is a service named dht
		}
		if value = p.trimEnvValue(f, value); value == "" {
			return
		}
		if err := flags.Set(f.Name, value); err != nil {
			var invalid *pflag.InvalidValueError
			errors.As(err, &invalid)
			firstErr = fmt.Errorf("%w%s %w", errFlag, envName(f.Name), invalidValue(invalid))
		}
	})
	return firstErr
}

// trimEnvValue returns the value of a variable without what a file may leave around it: the CR of Windows, spaces,
// and a byte-order mark.
//
// Earlier releases took paths as they are, and kept quotes, which "docker run --env-file" passes on. What
// worked then still counts, and the user is told.
func (p *program) trimEnvValue(f *pflag.Flag, value string) string {
	trimmed := strings.TrimSpace(value)
	if f.Value.Type() != "string" || f.Name == "addr" || trimmed == "" {
		return strings.TrimPrefix(trimmed, "\uFEFF")
	}
	// A mark stays, because it may be a part of a name or a secret.
	if f.Name == "secret" || f.Name != "data-dir" && !exists(value) {
		value = trimmed
	}
	if trimmed != value || len(value) > 1 && strings.ContainsRune(`"'`, rune(value[0])) && value[0] == value[len(value)-1] {
		fmt.Fprintf(p.stderr, "dht: the quotes or spaces around %s count as part of its value: remove them if that is a mistake\n", envName(f.Name))
	}
	return value
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// localNodeAddress returns the address of the node that shares the environment of this command, as in a container.
// The health check of the image gives no --addr. The address is "" if DHT_PORT does not name the port. Port 0
// stands for any free port.
func (p *program) localNodeAddress() string {
	port, _ := p.lookupEnv(envName("port"))
	port = strings.TrimSpace(port)
	if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 {
		return ""
	}
	return net.JoinHostPort(node.DefaultHost, port)
}
