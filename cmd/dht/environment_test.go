package main

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/tests/harness"
)

func TestEnvironmentToleratesCRLFAndBOM(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("\uFEFF\r\nthe secret of this cluster\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	n := dht.StartNode(t, []string{"DHT_PARTITIONS=8\r", "DHT_LOG_LEVEL=info\r", "DHT_ZONE=a\r", "DHT_SECRET_FILE=" + secret + "\r", "DHT_NAME= peer1\r"})
	dht.Run(t, "", []string{"DHT_ADDR=" + n.Address + "\r", "DHT_TIMEOUT= 9s\r"}, "put", "k", "v").Expect(t, "put", cli.ExitOK, "")
}

// "docker run --env-file" passes quotes on.
func TestServeRefusesQuotedVariable(t *testing.T) {
	for _, variable := range []string{`DHT_NAME="hidden"`, "DHT_SECRET='a secret that stays hidden'\r", `DHT_TOKENS="hidden"`} {
		got := dht.Run(t, "", []string{variable}, "serve", "--weight", "0") // the weight ends a node that accepts the variable
		name, _, _ := strings.Cut(variable, "=")
		if got.Status != cli.ExitUsage || !strings.Contains(got.Stderr, name+" has quotes") || strings.Contains(got.Stderr, "hidden") {
			t.Errorf("%s: got %+v, want a usage error that names the variable, but not its value", variable, got)
		}
	}
}

func TestErrorsDoNotPrintSecretGivenInsteadOfPath(t *testing.T) {
	for _, secret := range []string{"ZJ4XKQ7HIDDENM2PLW5RTY6NCA", "/k7Qm2HIDDEN9pL4/R8wT5nA==", "-----BEGIN PRIVATE KEY-----\nMC4/HIDDEN\n"} {
		for _, c := range []struct{ variable, line string }{
			{"DHT_TOKENS", "serve --port 0"},
			{"DHT_SECRET_FILE", "serve --port 0"},
			{"DHT_NODE_CERTS", "serve --port 0"},
			{"DHT_TLS_KEY", "serve --port 0 --tls-cert " + os.DevNull},
			{"DHT_TOKEN_FILE", "get k --addr " + harness.DeadAddress(t)},
			{"DHT_KEY", "get k --addr https://" + harness.DeadAddress(t)},
		} {
			t.Run(c.variable, func(t *testing.T) {
				t.Setenv(c.variable, secret)
				if c.variable == "DHT_KEY" {
					t.Setenv("DHT_CERT", os.DevNull)
				}
				got := dht.Run(t, "", []string{c.variable + "=" + secret}, strings.Fields(c.line)...)
				if !strings.Contains(got.Stderr, "instead of a path") || strings.Contains(got.Stderr, "HIDDEN") {
					t.Errorf("got %+v, want an error with the cause, but without %q", got, secret)
				}
			})
		}
	}
}

func TestServeRefusesMistypedVariableForDataOrTokens(t *testing.T) {
	for typo, meant := range map[string]string{
		"DHT_DATADIR": "DHT_DATA_DIR", "DHT_DATA": "DHT_DATA_DIR", "DHT_data_dir": "DHT_DATA_DIR", "DHT_TOKENS_FILE": "DHT_TOKENS",
	} {
		t.Run(typo, func(t *testing.T) {
			t.Setenv(typo, "hidden")
			got := dht.Run(t, "", []string{typo + "=hidden"}, "serve", "--weight", "0") // the weight ends a node that accepts the variable
			if got.Status != cli.ExitUsage || !strings.Contains(got.Stderr, "rename it to "+meant+",") || strings.Contains(got.Stderr, "hidden") {
				t.Errorf("got %+v, want a usage error that names %s, but not the value", got, meant)
			}
		})
	}
}

func TestUnknownVariablesGetWarning(t *testing.T) {
	for _, c := range []struct{ command, environment, want string }{
		{"serve", "DHT_DATADIR=hidden DHT_DATA_DIR=d", "DHT_DATADIR is unknown, and has no effect: do you mean DHT_DATA_DIR?"},
		{"serve", "DHT_SECERT=hidden", "DHT_SECRET?"},
		{"serve", "DHT_TOKEN_RO=hidden", "DHT_TOKEN_RO is unknown, and has no effect\n"},
		{"serve", "DHT_TOKEN2=hidden", "DHT_TOKEN2 is unknown, and has no effect\n"},
		{"serve", "DHT_WALLPAPER=hidden", "DHT_WALLPAPER is unknown, and has no effect\n"},
		{"serve", "DHT_DATADIR= DHTX=1 DHT_ADDR=a:1 DHT_TOKEN=t DHT_CA=f DHT_LOG_FORMAT=text DHT_LOCK_TOKEN=7", ""},
		{"serve", "DHT_SERVICE_HOST=10.96.0.1 DHT_SERVICE_PORT=9876 DHT_SERVICE_PORT_HTTP=9876 DHT_PORT=tcp://10.96.0.1:9876 " +
			"DHT_PORT_9876_TCP=tcp://10.96.0.1:9876 DHT_PORT_9876_TCP_ADDR=10.96.0.1 " +
			"DHT_PEERS_SERVICE_HOST=10.96.0.2 DHT_PEERS_PORT=tcp://10.96.0.2:9876 DHT_PEERS_PORT_9876_TCP_PROTO=tcp", ""},
		{"put", "DHT_ADDRESS=hidden", "DHT_ADDR?"},
		{"put", "DHT_ADDRESS=a:1 DHT_ADDR=a:1", ""},
		{"put", "DHT_WALLPAPER=blue DHT_DATADIR=d DHT_TOKENS=f", ""},
	} {
		t.Run(c.command, func(t *testing.T) {
			environment := strings.Fields(c.environment)
			for _, entry := range environment {
				name, value, _ := strings.Cut(entry, "=")
				t.Setenv(name, value)
			}

			// These fail just after they have read the environment.
			line := map[string]string{"serve": "serve --weight 0", "put": "put '' v"}[c.command]
			got := dht.Run(t, "", environment, clitest.SplitArgs(line)...).Stderr
			hasWarned := strings.Contains(got, "is unknown")
			if !strings.Contains(got, c.want) || hasWarned != (c.want != "") || strings.Contains(got, "hidden") {
				t.Errorf("%s dht %s: got %q, want %q", c.environment, c.command, got, c.want)
			}
		})
	}
}

func TestCommandsReadTokenFile(t *testing.T) {
	t.Chdir(t.TempDir())
	created := dht.Run(t, "", nil, "token", "admin")
	for name, text := range map[string]string{"tokens": created.Stdout, "token": created.Stderr} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	n := dht.StartNode(t, nil, "--name", "peer1", "--tokens", "tokens")
	t.Setenv("DHT_TOKEN", "an old token")
	t.Setenv("DHT_TOKEN_FILE", "token")

	for _, line := range []string{
		"put k v", "get k", "keys", "import -", "status", "peers --addr " + n.Address + "," + n.Address, "verify -t 100ms", "bench -t 100ms --keys 1",
	} {
		if got := n.Run(t, `{"key":"k","value":"v"}`, strings.Fields(line)...); got.Status != cli.ExitOK {
			t.Errorf("dht %s: got %+v, want success", line, got)
		}
	}
}

// A template may leave DHT_ADDR empty in a node's container, whose health check runs dht ready. The clients read it so too.
func TestEmptyAddressVariableCountsAsUnset(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "k", "v").Expect(t, "put", cli.ExitOK, "")
	_, port, _ := net.SplitHostPort(n.Address)

	dht.Run(t, "", []string{"DHT_ADDR=", "DHT_PORT=" + port}, "get", "k").Expect(t, "get", cli.ExitOK, "v")
}
