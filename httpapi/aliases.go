package httpapi

import (
	"context"
	"crypto/x509"
	"log/slog"

	"pipelinedht/httpapi/auth"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/kv"
	"pipelinedht/partition/logsample"
)

// These names were released in this package. What they stand for is in the layers below, and documented there.

// From package kv.
type (
	// Table is the key space of the whole cluster, behind /db.
	Table = kv.Table
	// Limits bounds what the clients of a node can use up. Zero means the default.
	Limits = kv.Limits
	// Load has the number of requests of one kind since the node started, and their latencies.
	Load = kv.Load
	// Usage has the top clients and the hot keys of one or more nodes.
	Usage = kv.Usage
	// Client counts the connections and operations from one address.
	Client = kv.Client
	// HotKey is a key that gets many requests.
	HotKey = kv.HotKey
)

// LatencyBuckets are the upper bounds of Load.Buckets, in seconds.
var LatencyBuckets = kv.LatencyBuckets

// From package auth.
type (
	// Access authenticates clients and holds their permissions. A nil Access allows everything to all.
	Access = auth.Access
	// AccessConfig says how clients authenticate. The zero value allows everything to all.
	AccessConfig = auth.AccessConfig
	// Certificate is the server's TLS certificate, and the CA for the certificates of clients.
	Certificate = auth.Certificate
)

// OpenAccess reads the tokens file, if there is one.
func OpenAccess(cfg AccessConfig) (*Access, error) { return auth.OpenAccess(cfg) }

// NewToken generates a token, and its line for the tokens file. Without permissions, the token gets all of them.
func NewToken(name string, permissions []string) (text, line string, err error) {
	return auth.NewToken(name, permissions)
}

// OpenCertificate reads a certificate chain, its key and, unless ca is "", the CA for clients. isNodeCA, which may
// be nil, reports whether a CA also signs for nodes. Its certificates are then not accepted from clients.
func OpenCertificate(certificate, key, ca string, isNodeCA func(*x509.Certificate) bool, logger *slog.Logger) (*Certificate, error) {
	return auth.OpenCertificate(certificate, key, ca, isNodeCA, logger)
}

// CheckCluster returns an error if ctx belongs to a request that expects another cluster than the current one.
func CheckCluster(ctx context.Context, current partition.ClusterID) error {
	return kv.CheckCluster(ctx, current)
}

// From package admin.
type (
	// Contact is one entry of a join list, which names a peer of the cluster to join.
	Contact = admin.Contact
	// JoinReport is the result of a join.
	JoinReport = admin.JoinReport
	// ForgetReport is the result of Forget.
	ForgetReport = admin.ForgetReport
	// SettingsChange has new values for a cluster's settings. A field that is 0 stays as it is.
	SettingsChange = admin.SettingsChange
	// SettingsReport is the result of Configure.
	SettingsReport = admin.SettingsReport
)

// Errors of a Cluster. Nothing has changed. The text around them tells the user what to do.
var (
	// ErrJoin means that the join list is not usable (400).
	ErrJoin = admin.ErrJoin
	// ErrConflict means that the state of the cluster forbids the request, for example because a name is taken (409).
	ErrConflict = admin.ErrConflict
	// ErrNoPeer means that no peer has that name (404).
	ErrNoPeer = admin.ErrNoPeer
)

// MaxName is the longest name of a node, in bytes.
const MaxName = admin.MaxName

// CheckName returns nil if name is valid for a node.
func CheckName(name string) error { return admin.CheckName(name) }

// CheckAddress returns nil if address is host:port. It does not resolve the host.
func CheckAddress(address string) error { return admin.CheckAddress(address) }

// MissingStatus returns the HTTP status for a missing key in a cluster with these settings.
func MissingStatus(s partition.Settings) int { return admin.MissingStatus(s) }

// Sparse returns a rate-limited Logger. It logs one line, suppresses all others for ten seconds, and then logs how
// many they were.
func Sparse(logger *slog.Logger) *slog.Logger { return logsample.Logger(logger) }
