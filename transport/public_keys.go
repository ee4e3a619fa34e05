package transport

import (
	"strings"

	"pipelinedht/transport/private"
)

func init() {
	private.PublicKeysOf = func(c any) private.PublicKeys { return c.(*Credentials).keys.Current().publicKeys() }
}

func (k *nodeKeys) publicKeys() (keys private.PublicKeys) {
	if k.trust == nil {
		secrets := k.secretKeys()
		return private.PublicKeys{Own: secrets[:1], Accepted: secrets}
	}

	for _, ca := range k.trust.nodeCAs {
		keys.Accepted = append(keys.Accepted, string(ca.RawSubjectPublicKeyInfo))
	}
	chains, _ := k.trust.ownChains(k.validAt) // parseCertDir has verified the certificate for this time
	for _, chain := range chains {
		if len(chain) > 1 {
			keys.Own = append(keys.Own, string(chain[len(chain)-1].RawSubjectPublicKeyInfo))
		}
	}
	return keys
}

// publicKeysOfSecrets returns the public key of each secret. It ignores a byte-order mark, because nodes accept a secret
// with or without one.
func publicKeysOfSecrets(secrets []secretLine) (keys []string) {
	for _, secret := range secrets {
		certificate, err := certificateOf(strings.TrimSpace(strings.TrimPrefix(secret.text, byteOrderMark)))
		if err != nil { // the secret is too short without its mark
			certificate = secret.certificate
		}
		keys = append(keys, string(certificate.Leaf.RawSubjectPublicKeyInfo))
	}
	return keys
}
