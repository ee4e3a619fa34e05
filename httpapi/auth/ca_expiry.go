package auth

import (
	"bytes"
	"crypto/x509"
	"slices"
	"time"
)

// IssuerExpiry returns when the chain of CAs in the certificate's file expires, or the zero time if the file contains
// no issuer.
//
// The node does not know which root its clients trust. They always need the direct issuer. A higher CA may be an
// optional cross-signature, so it is ignored once it has expired.
func (c *Certificate) IssuerExpiry() time.Time {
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
	return latestChainExpiry(issuers, valid)
}

// latestChainExpiry returns the latest expiry of any chain that begins with a certificate in starts and continues
// through cas. A chain expires when any of its certificates does.
func latestChainExpiry(starts, cas []*x509.Certificate) time.Time {
	var latest time.Time
	for _, ca := range starts {
		// Use each key only once per chain, so that self-signed and cross-signed CAs do not cause a loop.
		rest := slices.DeleteFunc(slices.Clone(cas), func(other *x509.Certificate) bool { return hasSameKey(ca, other) })
		end := latestChainExpiry(issuersOf(ca, rest), rest)
		if end.IsZero() || ca.NotAfter.Before(end) {
			end = ca.NotAfter
		}

		if end.After(latest) {
			latest = end
		}
	}
	return latest
}

// issuersOf returns the CAs in cas that signed certificate.
func issuersOf(certificate *x509.Certificate, cas []*x509.Certificate) []*x509.Certificate {
	return slices.DeleteFunc(slices.Clone(cas), func(ca *x509.Certificate) bool {
		return !bytes.Equal(certificate.RawIssuer, ca.RawSubject) || certificate.CheckSignatureFrom(ca) != nil
	})
}

// ClientCAExpiry returns the latest expiry among the client CAs, or the zero time if there are none. Earlier expiries
// are ignored, because the node cannot tell whether clients still use those CAs.
func (c *Certificate) ClientCAExpiry() time.Time {
	return latestChainExpiry(c.files.Current().cas, nil)
}
