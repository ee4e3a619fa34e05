package client

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"time"

	"pipelinedht/httpapi/record/lines"
)

// fileCheckInterval is how long the TLS files and the token file are assumed to be unchanged. On some volumes, each read
// is a remote call.
const fileCheckInterval = 5 * time.Second

// tlsFiles follows the files in DHT_CA, DHT_CERT and DHT_KEY, so that a Client outlives its first certificate.
//
// Unlike with package reload, all callers wait for a check. A Client that was idle may hold an expired certificate.
type tlsFiles struct {
	paths map[string]string // by environment variable

	mu        sync.Mutex
	checkedAt time.Time
	texts     map[string][]byte // the contents that were last parsed, valid or not
	config    *tls.Config       // from the last valid contents; nil if there were none
	next      *tls.Config       // replaces config once its certificate is valid; may be nil
	err       error             // why the last load failed
}

func openTLSFiles() *tlsFiles {
	f := &tlsFiles{paths: make(map[string]string)}
	if getenv("DHT_CA") != "" {
		f.paths["DHT_CA"] = getenv("DHT_CA")
	}
	if getenv("DHT_CERT") != "" {
		f.paths["DHT_CERT"], f.paths["DHT_KEY"] = getenv("DHT_CERT"), getenv("DHT_KEY")
	}
	f.load()
	f.checkedAt = time.Now()

	for variable, path := range f.paths {
		f.paths[variable] = absolutePath(path) // the program may change its directory
	}
	return f
}

// absolutePath is like filepath.Abs, but keeps "..", which leads elsewhere after a symbolic link, except on Windows.
func absolutePath(path string) string {
	if runtime.GOOS == "windows" {
		absolute, _ := filepath.Abs(path) // if it fails, the files are not read again
		return absolute
	}
	if dir, err := os.Getwd(); err == nil && !filepath.IsAbs(path) {
		return dir + "/" + path
	}
	return path
}

// current returns the latest valid configuration, or nil and the reason. The pointer changes only with the files.
func (f *tlsFiles) current() (*tls.Config, error) {
	if len(f.paths) > 0 {
		f.mu.Lock()
		defer f.mu.Unlock()
		if time.Since(f.checkedAt) >= fileCheckInterval {
			if f.areRegular() {
				f.load()
			}
			if f.next != nil && !isEarly(f.next) {
				f.config, f.next = f.next, nil
			}
			f.checkedAt = time.Now() // only now, or else every call would wait for a slow file system
		}
	}
	return f.config, f.err
}

// areRegular reports whether the files exist and can be read again. A pipe cannot.
func (f *tlsFiles) areRegular() bool {
	for _, path := range f.paths {
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			return false
		}
	}
	return true
}

// load reads the files, and parses them if they have changed. Files that are unusable, as they often are in the middle
// of a renewal, do not replace a working configuration.
func (f *tlsFiles) load() {
	texts := make(map[string][]byte)
	isWhole := true
	for _, variable := range slices.Sorted(maps.Keys(f.paths)) {
		text, err := lines.ReadTextFile(f.paths[variable])
		if err != nil {
			f.err = fmt.Errorf("%s: %w", variable, err)
			return
		}
		texts[variable] = text
		isWhole = isWhole && !isTruncated(text)
	}
	if f.texts != nil && maps.EqualFunc(texts, f.texts, bytes.Equal) {
		return
	}

	f.texts = texts
	config, err := f.parse()
	f.err, f.next = err, nil
	switch {
	case err != nil:
	case f.config == nil:
		f.config = config
	// A token still works on a connection whose certificate has expired, but that connection cannot be replaced.
	case isWhole && !hasExpired(config):
		f.next = config
	}
}

func (f *tlsFiles) parse() (*tls.Config, error) {
	cfg := new(tls.Config)
	if ca, isSet := f.texts["DHT_CA"]; isSet {
		cfg.RootCAs = x509.NewCertPool()
		if !cfg.RootCAs.AppendCertsFromPEM(ca) {
			return nil, fmt.Errorf("DHT_CA: %s has no certificate in PEM form", f.paths["DHT_CA"])
		}
	}

	if certificate, isSet := f.texts["DHT_CERT"]; isSet {
		pair, err := tls.X509KeyPair(certificate, f.texts["DHT_KEY"])
		if err != nil && bytes.Contains(f.texts["DHT_KEY"], []byte("ENCRYPTED")) {
			return nil, fmt.Errorf("DHT_KEY: %s: the private key is encrypted, which is not supported: "+
				"openssl pkey -in FILE -out NEW_FILE decrypts it", f.paths["DHT_KEY"])
		}
		if err != nil {
			return nil, fmt.Errorf("DHT_CERT and DHT_KEY: %w", err)
		}
		cfg.Certificates = []tls.Certificate{pair}
	}
	return cfg, nil
}

// isTruncated reports whether text ends inside a PEM block. crypto/tls would silently drop that part of a chain.
func isTruncated(text []byte) bool {
	lastBlock := text[max(bytes.LastIndex(text, []byte("-----BEGIN")), 0):]
	return bytes.Count(lastBlock, []byte("-----")) < 4
}

// isEarly reports whether the certificate is not valid yet, as when its issuer's clock is ahead.
func isEarly(cfg *tls.Config) bool {
	return len(cfg.Certificates) > 0 && cfg.Certificates[0].Leaf != nil && time.Now().Before(cfg.Certificates[0].Leaf.NotBefore)
}

func hasExpired(cfg *tls.Config) bool { return expiresBefore(cfg, time.Now()) }

func expiresBefore(cfg *tls.Config, t time.Time) bool {
	return cfg != nil && len(cfg.Certificates) > 0 && cfg.Certificates[0].Leaf != nil && t.After(cfg.Certificates[0].Leaf.NotAfter)
}
