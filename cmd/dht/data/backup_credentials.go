package data

import (
	"bytes"
	"fmt"
	"strings"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/client/private"
	"pipelinedht/httpapi/record/lines"
)

// reloadCredentials lets a service outlive a rotation of its CA, certificate or token. What it cannot read stays as it was.
func (b *backup) reloadCredentials(c *client.Client) {
	private.Of(c).ReloadTLS()
	if err := b.loadToken(c); err != nil {
		b.Warnf("warning: the last token stays in use: %s", err)
	}
}

// loadToken takes the token from the file in DHT_TOKEN_FILE, if that is set.
func (b *backup) loadToken(c *client.Client) error {
	name, _ := b.LookupEnv("DHT_TOKEN_FILE")
	name = strings.TrimSpace(name)
	if name == "" {
		return nil
	}

	token, err := lines.ReadTextFile(name)
	if err != nil {
		return fmt.Errorf("DHT_TOKEN_FILE: %w", err)
	}
	if len(bytes.Fields(token)) != 1 {
		return fmt.Errorf("DHT_TOKEN_FILE: %s must hold one token, and nothing else", name)
	}
	c.Token = string(token)
	return nil
}
