package client

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"pipelinedht/httpapi/record/lines"
)

// byteOrderMark is what some editors write at the start of a file.
const byteOrderMark = "\uFEFF"

// trimSetting strips the white space and byte-order mark that may surround a value read from a file.
func trimSetting(text string) string { return strings.Trim(text, byteOrderMark+" \t\r\n") }

func getenv(name string) string { return trimSetting(os.Getenv(name)) }

// tlsConfig builds the TLS configuration from the environment.
func tlsConfig() (*tls.Config, error) {
	cfg := new(tls.Config)
	if getenv("DHT_CA") != "" {
		text, err := readPEM("DHT_CA")
		if err != nil {
			return nil, err
		}
		cfg.RootCAs = x509.NewCertPool()
		if !cfg.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("DHT_CA: %s has no certificate in PEM form", getenv("DHT_CA"))
		}
	}

	if getenv("DHT_CERT") != "" {
		certificate, certificateErr := readPEM("DHT_CERT")
		key, keyErr := readPEM("DHT_KEY")
		if err := errors.Join(certificateErr, keyErr); err != nil {
			return nil, err
		}

		pair, err := tls.X509KeyPair(certificate, key)
		if err != nil {
			return nil, fmt.Errorf("DHT_CERT and DHT_KEY: %w", err)
		}
		cfg.Certificates = []tls.Certificate{pair}
	}
	return cfg, nil
}

func hasSameCertificates(a, b *tls.Config) bool {
	isSameChain := func(a, b tls.Certificate) bool { return slices.EqualFunc(a.Certificate, b.Certificate, bytes.Equal) }
	return a.RootCAs.Equal(b.RootCAs) && slices.EqualFunc(a.Certificates, b.Certificates, isSameChain)
}

// readPEM reads the file that an environment variable names.
func readPEM(variable string) ([]byte, error) {
	text, err := lines.ReadTextFile(getenv(variable))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", variable, err)
	}
	return text, nil
}
