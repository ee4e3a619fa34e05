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
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/cmd/internal/limits"
	"pipelinedht/cmd/internal/node/security"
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

// The clocks of the machine. Only a build with the tag failpoints replaces them.
var rawWallClock, monotonicClock = time.Now, host.BootTime

// compareEvery is the default of Config.CompareEvery. Only a build with the tag failpoints sets it.
var compareEvery time.Duration

// requestTimeout is how long a request for a key may wait for the cluster. It must exceed a failover, which takes a
// few seconds, and stay below the HTTP server's timeout of a minute.
const requestTimeout = 30 * time.Second

// Config configures a Node. A zero field means the default, where there is one.
type Config struct {
	Name string // see admin.CheckName and MachineName; "": that of the data directory, or else nameOfAddress
	Host string // to listen on; DefaultHost
	Port int    // 0: any free one
	// Advertise is the host:port at which others reach this node, if it differs from the listen address. It is needed
	// behind a forwarded port, and if Host is a wildcard address.
	Advertise string
	// NewAddress says that no cluster can have a peer at this address, as on a port that was picked at random. An empty
	// node then serves at once, instead of listening for its former cluster first: see rejoin.go.
	NewAddress bool
	// Zone is the node's failure domain, such as a data centre or a rack. "": the one that the cluster has for this
	// node, if any.
	Zone string
	// Weight is this node's share of the replicas, relative to the other nodes: 1 to partition.MaxWeight. 0: 1.
	Weight int
	// BrowserHosts are the host names that browsers may use for this node, besides the names of peers.
	BrowserHosts []string
	AllowOrigins []string // CORS origins that may use keys

	DataDir string // "": everything is in memory, and lost on Close

	// Settings of the cluster. A cluster that this node bootstraps gets these. In any other, each must be a current or
	// former value of that cluster, or the node does not start or cannot join.
	Cluster    string // name of the cluster; "": it has none
	Replicas   int    // 1 to 7; 0: what the cluster has, and DefaultReplicas in a new one
	Partitions int    // 1 to 65,536; 0: what the cluster has, and DefaultPartitions in a new one
	Missing    int    // HTTP status for a missing key, 200 or 404; 0: what the cluster has, and 200 in a new one

	Join []admin.Contact // contacts for discovery
	// Founders must all be among the contacts, and have no cluster, before this node bootstraps one.
	Founders Founders
	// ClusterLabel names the deployment, and is never stored. See transport.Config.Label.
	ClusterLabel string

	// Authentication between nodes; set at most one. See transport.CredentialsConfig.
	Secret     string // shared by all nodes
	SecretFile string // file with one or more secrets
	NodeCerts  string // directory with the node's certificate

	// Files for TLS and authentication of clients; "": none. See httpapi.OpenCertificate and httpapi.Access.
	TLSCert, TLSKey string // the node's certificate
	TLSCA           string // the CA of client certificates
	Tokens          string // tokens and their permissions

	Plain      bool // clients may connect without TLS, too; without TLSCert it also has the effect of PlainNodes
	PlainNodes bool // nodes may connect without the secret or a certificate, too
	Insecure   bool // listen beyond loopback even without authentication

	ReplaceAfter time.Duration // downtime after which a peer's replicas are rebuilt elsewhere; DefaultReplaceAfter
	// RetireOnLeave makes the node refuse requests for keys after Leave, instead of serving alone. See leave_retire.go.
	RetireOnLeave bool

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

	// MaxDiskStall is how long the node waits for a disk that hangs, if no other node can take over. 0: for ever.
	MaxDiskStall time.Duration
	// OwnsProcess says that the process runs nothing but this node, which may then set Go's memory limit.
	OwnsProcess bool
	// Profiles serves /debug/pprof/. nil: there are none.
	Profiles http.Handler

	Limits kv.Limits    // on clients
	Logger *slog.Logger // slog.Default()

	AccessLog kv.AccessLog
	// QueueLog is for a Logger that may block. The node then calls it in the background, and drops what does not fit.
	QueueLog bool
	// DroppedLogLines counts the lost lines of a Logger that has a queue of its own. It may be nil.
	DroppedLogLines func() int64

	// For tests.
	Listener       net.Listener                                                 // instead of one on Host and Port
	FS             vfs.FS                                                       // of the store, with DataDir; vfs.Default
	AwaitSync      func() error                                                 // see storage.Options
	StoreMemory    int64                                                        // storage.Options.Memory; it follows the memory limit
	ManifestBytes  int64                                                        // see storage.Options
	WrapRaftCommit func(commit func() error) error                              // see fsm.Config.WrapCommit
	Dial           func(ctx context.Context, address string) (net.Conn, error)  // nil: TCP
	MonotonicClock func() time.Duration                                         // see host.Config
	CPUTime        func() time.Duration                                         // likewise; that of the process, unless MonotonicClock is set
	RawWallClock   func() time.Time                                             // time.Now
	Lookup         func(ctx context.Context, host string) ([]netip.Addr, error) // nil: DNS
	Level          partition.Level                                              // to simulate another release; partition.NewestLevel
	IndexStepDelay time.Duration                                                // as in host.Config; none
	CompareEvery   time.Duration                                                // as in host.Config; daily
	ChunkBytes     int                                                          // as in host.Config
	FeedBytes      int                                                          // likewise
	AfterRead      func()                                                       // likewise
	ShortLogs      bool                                                         // as in host.Config and fsm.Config
}

// ErrConfig is returned by Open for a Config that cannot work. Its text says what to do.
var ErrConfig = errors.New("bad configuration")

func (c Config) withDefaults() Config {
	c.Host = cmp.Or(c.Host, DefaultHost)
	c.Weight = cmp.Or(c.Weight, 1)
	c.ReplaceAfter = cmp.Or(c.ReplaceAfter, DefaultReplaceAfter)
	c.DiskReserve = cmp.Or(c.DiskReserve, DefaultDiskReserve)
	c.Level = cmp.Or(c.Level, partition.NewestLevel)
	c.CompareEvery = cmp.Or(c.CompareEvery, compareEvery)
	c.Logger = cmp.Or(c.Logger, slog.Default())

	if c.MonotonicClock == nil {
		c.MonotonicClock = monotonicClock
		c.CPUTime = limits.CPUTime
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

// validate checks combinations of fields. dht serve has checked each field on its own.
func (c Config) validate() error {
	if err := c.security().Validate(); err != nil {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if c.Founders.Count > 0 && len(c.Join) == 0 {
		return fmt.Errorf("%w: --bootstrap-expect needs --join, with the addresses of all founders", ErrConfig)
	}
	return nil
}

// resolvePaths makes all paths absolute, because a program that embeds the node may change its working directory.
func (c *Config) resolvePaths() error {
	if c.OwnsProcess {
		return nil
	}

	for _, path := range []*string{&c.DataDir, &c.SecretFile, &c.NodeCerts, &c.TLSCert, &c.TLSKey, &c.TLSCA, &c.Tokens} {
		if *path == "" || filepath.IsAbs(*path) {
			continue
		}

		// filepath.Abs trusts $PWD, in which a symbolic link would give ".." another meaning.
		dir, err := syscall.Getwd()
		if err != nil {
			return fmt.Errorf("%w: resolve %s: %w", ErrConfig, *path, err)
		}
		*path = filepath.Join(dir, *path)
	}
	return nil
}

func (c Config) security() *security.Config {
	return &security.Config{
		Host: c.Host, Advertise: c.Advertise,
		Secret: c.Secret, SecretFile: c.SecretFile, NodeCerts: c.NodeCerts,
		TLSCert: c.TLSCert, TLSKey: c.TLSKey, TLSCA: c.TLSCA, Tokens: c.Tokens,
		Plain: c.Plain, PlainNodes: c.PlainNodes, Insecure: c.Insecure,
	}
}

// settings returns the settings for a cluster that this node bootstraps.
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

// MachineName as Config.Name stands for the host name up to the first dot, like %l in a systemd unit. Before
// version 246 (Red Hat 8, Ubuntu 20.04) systemd passes %l on unexpanded, so all nodes would have the same name.
const MachineName = "%l"

// resolveName returns the node's name, with MachineName expanded. stored is the name in the data directory, or "" if
// that is new. It wins over the host name, which may have changed.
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

// nameOfAddress returns a name such as localhost-9876, which is as unique in a cluster as the address is.
func nameOfAddress(address string) string {
	host, port, _ := net.SplitHostPort(address)
	host = strings.ToValidUTF8(host[:min(len(host), admin.MaxName-len("-")-len(port))], "")
	return strings.ReplaceAll(host, ":", "-") + "-" + port
}
