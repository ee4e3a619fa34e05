package client

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"
)

// A call skips a node whose certificate it cannot verify. If the other nodes are down, the call ends with a timeout or
// a refused connection, which would hide that a node is running. So the call's error also names the certificate.

// untrustedNode is an earlier attempt's failure to verify a certificate.
type untrustedNode struct {
	address string
	err     *tls.CertificateVerificationError
}

func (e *untrustedNode) Error() string {
	return fmt.Sprintf("the node at %s was skipped: %v", withoutPassword(e.address), e.err)
}

func (e *untrustedNode) Unwrap() error { return e.err }

// certificateFailure holds a call's latest untrustedNode, until one of the call's attempts reaches a node.
type certificateFailure struct{ latest atomic.Pointer[untrustedNode] }

func (f *certificateFailure) observe(a *attempt, err error) {
	if a.sent.Load() {
		f.latest.Store(nil)
	} else if untrusted := certificateErrorOf(err); untrusted != nil {
		f.latest.Store(&untrustedNode{a.node.address, untrusted})
	}
}

// addTo adds the failure to err, if err is a connection error or timeout that does not mention a certificate yet.
func (f *certificateFailure) addTo(err error) error {
	skipped := f.latest.Load()
	reqErr, ok := err.(*Error)
	if skipped == nil || !ok || reqErr.Err == nil || errors.As(err, new(*tls.CertificateVerificationError)) {
		return err
	}

	extended := *reqErr
	extended.Err = fmt.Errorf("%w; %w", reqErr.Err, skipped)
	return &extended
}

// certificateErrorOf returns the verification error that caused err, or nil. It ignores an error added by addTo, because
// another node may still serve that call.
func certificateErrorOf(err error) *tls.CertificateVerificationError {
	if _, wasAdded := errors.AsType[*untrustedNode](err); wasAdded {
		return nil
	}
	untrusted, _ := errors.AsType[*tls.CertificateVerificationError](err)
	return untrusted
}

var errExpired = errors.New("the client certificate has expired: renew the files in DHT_CERT and DHT_KEY")

// awaitsRenewal reports whether a watch or a wait for a lock, which began at start, should retry after err. They outlast
// a renewal that is up to retryTimeout late, but fail at once if the certificate had expired before they began.
func (s session) awaitsRenewal(err error, start time.Time) bool {
	config := s.cluster.pool.transports().config
	return errors.Is(err, errExpired) && !expiresBefore(config, start) && !s.isRenewalOverdue()
}

// isRenewalOverdue reports whether the client's certificate has been expired for longer than retryTimeout.
func (s session) isRenewalOverdue() bool {
	return expiresBefore(s.cluster.pool.transports().config, time.Now().Add(-retryTimeout))
}

// isExpiryAlert reports whether a server has rejected the handshake because the client's certificate has expired. With
// TLS 1.3, the client learns this only after it has sent its request. crypto/tls does not export the type of an alert.
func isExpiryAlert(err error) bool {
	const certificateExpired = tls.AlertError(45)
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Err.Error() == certificateExpired.Error()
}
