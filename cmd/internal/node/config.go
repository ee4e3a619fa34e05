package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/host"
	"pipelinedht/partition/kv"
)

// Defaults of Config's fields.
const (
	DefaultHost         = "localhost"
	DefaultReplicas     = 3
	DefaultPartitions   = 1024
	DefaultReplaceAfter = 5 * time.Minute
	DefaultDiskReserve  = 256 << 20
)

// rawWallClock is what the machine's clock shows, and monotonicClock how long ago the machine was started. Only
// programs with the build tag failpoints have others.
var rawWallClock, monotonicClock = time.Now, host.BootTime

// requestTimeout is how long a request for a key may wait for the cluster. A take-over takes some seconds, and
// after a minute the HTTP server gives the request up.
const requestTimeout = 30 * time.Second

// Config of a Node. Zero means the default, where there is one.
type Config struct {
	Name string // required; see admin.CheckName
	Host string // to listen on; DefaultHost
	Port int    // 0: any free one
	// Advertise is the host:port at which others reach this node, if the node listens elsewhere. It is needed
	// behind a forwarded port, and where Host stands for every address of the machine.
	Advertise string
	// Zone names what can fail as a whole with this node, such as a data centre or a rack. "": none, or the
	// one that the cluster knows.
	Zone string
	// Weight is this node's share of the replicas, relative to the other nodes: 1 to partition.MaxWeight. 0: 1.
	Weight int
	// BrowserHosts are names by which browsers may use this node, besides the names of peers.
	BrowserHosts []string
	AllowOrigins []string // whose pages may use keys

	DataDir string // "": everything is in memory, and lost on Close

	// Settings of the cluster. A cluster that begins with this node gets these. Otherwise, what is given here
	// must be what the cluster has or once had, or the node does not start, or is not let in.
	Cluster    string // name of the cluster; "": it has none
	Replicas   int    // 1 to 7; 0: what the cluster has, and DefaultReplicas in a new one
	Partitions int    // 1 to 65,536; 0: what the cluster has, and DefaultPartitions in a new one
	Missing    int    // HTTP status for a missing key, 200 or 404; 0: what the cluster has, and 200 in a new one

	Join []admin.Contact // nodes of the cluster to be in; see search

	// Who is a node of the cluster; one of the three at most. See transport.CredentialsConfig.
	Secret     string // shared by all nodes
	SecretFile string // the same, one or more
	NodeCerts  string // directory with the node's certificate

	// Files for clients; "": none. See kv.OpenCertificate and kv.Access.
	TLSCert, TLSKey string // the node's certificate
	TLSCA           string // who signs the certificates of clients
	Tokens          string // what each client may do

	Plain      bool // clients may connect without TLS, too; without TLSCert it also has the effect of PlainNodes
	PlainNodes bool // nodes may connect without the secret or a certificate, too
	Insecure   bool // listen beyond this machine even if no client or node has to prove who it is

	ReplaceAfter time.Duration // downtime after which a peer's copies are made elsewhere; DefaultReplaceAfter

	// DiskReserve is how much disk space must stay free, in bytes. With less, the node takes no new values.
	// The reserve is an eighth of the disk at most. 0: DefaultDiskReserve; below 0: none.
	DiskReserve int
	// RepairReserve is the free space above DiskReserve, in bytes, below which the node takes no new replicas.
	// 0: the default.
	RepairReserve int
	// CacheSize is the size of the store's block cache, in bytes. 0: it grows with the memory.
	CacheSize int
	// BackgroundRate caps what the node sends for transfers and backups and takes in for restores, in bytes a
	// second. 0: no cap.
	BackgroundRate int

	Limits kv.Limits    // on clients
	Logger *slog.Logger // slog.Default()

	// For tests.
	Listener       net.Listener                                                 // instead of one on Host and Port
	FS             vfs.FS                                                       // of the store, with DataDir; vfs.Default
	Dial           func(ctx context.Context, address string) (net.Conn, error)  // nil: TCP
	MonotonicClock func() time.Duration                                         // see host.Config
	RawWallClock   func() time.Time                                             // time.Now
	Lookup         func(ctx context.Context, host string) ([]netip.Addr, error) // nil: DNS
	Level          partition.Level                                              // as if of another release; partition.NewestLevel
}

// ErrConfig is returned by Open for a Config that cannot work. Its text says what to do.
var ErrConfig = errors.New("bad configuration")

func (c Config) withDefaults() Config {
	c.Host = cmp.Or(c.Host, DefaultHost)
	c.Weight = cmp.Or(c.Weight, 1)
	c.ReplaceAfter = cmp.Or(c.ReplaceAfter, DefaultReplaceAfter)
	c.DiskReserve = cmp.Or(c.DiskReserve, DefaultDiskReserve)
	c.Level = cmp.Or(c.Level, partition.NewestLevel)
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.MonotonicClock == nil {
		c.MonotonicClock = monotonicClock
	}
	if c.RawWallClock == nil {
		c.RawWallClock = rawWallClock
	}
	if c.Lookup == nil {
		c.Lookup = func(ctx context.Context, host string) ([]netip.Addr, error) {
			return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
		}
	}
	c.Limits = c.Limits.WithDefaults()
	return c
}

// validate reports faults that only several fields together have. dht serve has checked each field.
func (c Config) validate() error {
	switch {
	case c.credentialSources() > 1:
		return fmt.Errorf("%w: give one of --secret-file, --node-certs and DHT_SECRET", ErrConfig)
	case (c.TLSCert == "") != (c.TLSKey == "") || c.TLSCA != "" && c.TLSCert == "":
		return fmt.Errorf("%w: give --tls-cert and --tls-key together, and --tls-ca only with them", ErrConfig)
	}
	return nil
}

// settings of a cluster that begins with this node.
func (c Config) settings() partition.Settings {
	return partition.Settings{
		Name:       c.Cluster,
		Partitions: cmp.Or(c.Partitions, DefaultPartitions),
		Replicas:   cmp.Or(c.Replicas, DefaultReplicas),
		Hash:       "xxhash64",
		Strict:     c.Missing == http.StatusNotFound,
	}
}

// advertised returns the address at which others reach a node that listens at own.
func (c Config) advertised(own string) string {
	if host, port, err := net.SplitHostPort(c.Advertise); err == nil {
		return net.JoinHostPort(host, port) // without the brackets that deploy/kubernetes.yaml puts around every address
	}
	return own
}

// MachineName is a Config.Name that stands for the name of the machine, up to the first dot. That is what %l
// means in a unit of systemd. Versions before 246 (Red Hat 8, Ubuntu 20.04) do not know %l and do not replace
// it, so all nodes would have the same name.
const MachineName = "%l"

// resolveName returns the node's name, also if it was given as MachineName. stored is the name that the data
// directory has, which stays; "" if the directory is new.
func (c Config) resolveName(stored string) (string, error) {
	if c.Name != MachineName {
		return c.Name, nil
	}
	if stored != "" {
		return stored, nil
	}
	host, err := os.Hostname()
	name, _, _ := strings.Cut(host, ".")
	if err = cmp.Or(err, admin.CheckName(name)); err != nil {
		return "", fmt.Errorf("%w: the host name is not a valid node name: give one with --name: %w", ErrConfig, err)
	}
	return name, nil
}
