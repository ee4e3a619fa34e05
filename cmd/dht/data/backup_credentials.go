package data

import (
	"bytes"
	"fmt"
	"strings"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record/lines"
)

// reloadToken rereads the token file, so that a continuous backup survives a rotation. If the file cannot be read, the
// previous token stays in use.
func (b *backup) reloadToken(c *client.Client) {
	if err := b.loadToken(c); err != nil {
		b.Warnf("warning: cannot reload the token, so the previous token stays in use: %s", err)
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
