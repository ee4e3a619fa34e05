package cli

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
	"pipelinedht/tests/harness"
)

func TestErrorAdviceDependsOnCodeNotMessage(t *testing.T) {
	for want, err := range map[string]*client.Error{
		"Set DHT_TOKEN":                 {Status: http.StatusUnauthorized, Code: errcode.NoToken},
		"with the permission read:k":    {Status: http.StatusUnauthorized, Code: errcode.NoToken, Permission: "read:k"},
		"--max-value SIZE, up to 32MiB": {Status: http.StatusRequestEntityTooLarge, Code: errcode.ValueTooLarge},
		"values of a transaction":       {Status: http.StatusRequestEntityTooLarge, Code: errcode.TooLarge, Detail: "values of a transaction"},
		"<b> is up":                     {Status: http.StatusConflict, Code: errcode.Conflict, Detail: "<b> is up"},
	} {
		got := describeRequestError(err)
		if !strings.HasSuffix(got, want) {
			t.Errorf("%s: got %q, want it to end with %q", err.Code, got, want)
		}
	}
}

func TestCertificateErrorTakesPrecedenceOverOtherNodesFailures(t *testing.T) {
	refused := &net.OpError{Op: "dial", Addr: new(net.TCPAddr), Err: errConnRefused}
	for want, cause := range map[string]error{
		`not valid for "node2"`: x509.HostnameError{Host: "node2"},
		"Renew the certificate": x509.CertificateInvalidError{Reason: x509.Expired},
		"Set DHT_CA":            x509.UnknownAuthorityError{},
	} {
		err := errors.Join(refused, context.DeadlineExceeded, &tls.CertificateVerificationError{Err: cause})
		if got := describeRequestError(&client.Error{Err: err}); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestClusterCommandPrefersUnverifiedNodeToDeadNode(t *testing.T) {
	node := httptest.NewTLSServer(http.NotFoundHandler())
	defer node.Close()

	p := &Program{Stderr: t.Output()}
	addresses := []string{"https://" + harness.DeadAddress(t), node.URL}
	// On a busy machine, a probe may time out before the handshake fails.
	harness.Await(t, DefaultTimeout, "the error names the certificate", func() error {
		c := p.firstResponding(t.Context(), addresses)
		defer c.Close()
		if _, err := c.Status(t.Context()); !IsBadTLS(err) {
			return errors.New(DescribeError(err, true))
		}
		return nil
	})
}
