package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

func TestErrorNamesUnverifiedCertificateIfOtherNodesAreDown(t *testing.T) {
	for name, request := range map[string]func(context.Context, *Client) error{
		"Get": func(ctx context.Context, c *Client) error {
			_, err := c.Get(ctx, "k")
			return err
		},
		"Add": func(ctx context.Context, c *Client) error {
			_, _, err := c.Add(ctx, "k", 1, AddOptions{})
			return err
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := NewPipeNetwork(t).Client("down:1", "untrusted:1", "down:2")
			c.cluster.pool.transport.DialContext = func(_ context.Context, _, address string) (net.Conn, error) {
				if address == "untrusted:1" {
					return nil, &tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}}
				}
				time.Sleep(connectTimeout)
				return nil, errors.New("timeout")
			}

			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			err := request(ctx, c)
			if !errors.As(err, new(x509.UnknownAuthorityError)) || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: got %q, want both the timeout and the certificate", name, err)
			}
			if isPermanent(err) {
				t.Errorf("%s: %q counts as permanent, although the other nodes may return", name, err)
			}
		})
	}
}

func TestTimeoutAtReachedNodeDoesNotBlameAnotherNodesCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := NewPipeNetwork(t)
		slow := network.Serve(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost {
				time.Sleep(time.Minute)
			}
		}))
		c := network.Client("untrusted:1", slow)
		c.cluster.pool.transport.DialContext = func(ctx context.Context, kind, address string) (net.Conn, error) {
			if address == slow {
				return network.dial(ctx, kind, address)
			}
			return nil, &tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}}
		}

		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if _, err := c.Put(ctx, "k", nil, PutOptions{}); !errors.Is(err, ErrUnknown) || errors.As(err, new(x509.UnknownAuthorityError)) {
			t.Errorf("got %v, want a plain timeout", err)
		}
	})
}
