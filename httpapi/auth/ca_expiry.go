package auth

import (
	"bytes"
	"crypto/x509"
	"slices"
	"time"
)

// These are functions, because the methods of Certificate are a part of the released package httpapi.

// IssuerExpiry returns until when the CAs in the certificate's own file vouch for it, or zero if the file has none.
//
// Only the clients know which root they trust. They need the certificate's issuer. A CA above that may be a
// cross-signature that they can do without, so it stops counting once it has expired.
func IssuerExpiry(c *Certificate) time.Time {
	own := c.files.Current().Certificates[0]
	var appended []*x509.Certificate
	for _, der := range own.Certificate[1:] {
		if ca, err := x509.ParseCertificate(der); err == nil {
			appended = append(appended, ca)
		}
	}

	issuers := issuersOf(own.Leaf, appended)
	now := time.Now()
	valid := slices.DeleteFunc(appended, func(ca *x509.Certificate) bool { return now.After(ca.NotAfter) })
	return longestChainEnd(issuers, valid)
}

// longestChainEnd returns when the longest-lived chain ends that begins with one of starts, and goes up through cas.
func longestChainEnd(starts, cas []*x509.Certificate) time.Time {
	var latest time.Time
	for _, ca := range starts {
		// A key occurs once in a chain. So a root ends it, and CAs that have signed each other make no loop.
		rest := slices.DeleteFunc(slices.Clone(cas), func(other *x509.Certificate) bool { return hasSameKey(ca, other) })
		end := longestChainEnd(issuersOf(ca, rest), rest)
		if end.IsZero() || ca.NotAfter.Before(end) {
			end = ca.NotAfter
		}

		if end.After(latest) {
			latest = end
		}
	}
	return latest
}

// issuersOf returns those of cas that have signed the certificate.
func issuersOf(certificate *x509.Certificate, cas []*x509.Certificate) []*x509.Certificate {
	return slices.DeleteFunc(slices.Clone(cas), func(ca *x509.Certificate) bool {
		return !bytes.Equal(certificate.RawIssuer, ca.RawSubject) || certificate.CheckSignatureFrom(ca) != nil
	})
}

// ClientCAExpiry returns when the last CA for the certificates of clients expires, or zero if there is none. The node
// cannot tell whether clients still use the others.
func ClientCAExpiry(c *Certificate) time.Time {
	return longestChainEnd(c.files.Current().cas, nil)
}
