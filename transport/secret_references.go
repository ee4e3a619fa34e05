package transport

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// A reference is text that says where a secret is, and was meant to be replaced by it. Environment files and
// Kubernetes pass it on as it is. All nodes share such a slip, so the cluster works, with a secret that anybody can guess.
//
// Each pattern is narrow enough that a generated password or a passphrase practically never matches it.
const (
	variableName = `([A-Z_]{3}[A-Z\d_]*|[a-z_]{3}[a-z\d_]*)`
	shellCommand = `(< *)?[\w./~-]+( .*)?`
)

var referencePatterns = []*regexp.Regexp{
	// Variables, commands and templates.
	regexp.MustCompile(`^\$+(env:)?` + variableName + `(/[a-z\d._/-]+)?$`),
	regexp.MustCompile(`\$\{` + variableName + `\}|^\$\{[\w.]+(:?[-=?].*)?\}$`),
	regexp.MustCompile(`^%` + variableName + `%$`),
	regexp.MustCompile(`^\$+\(` + shellCommand + `\)$|^\x60` + shellCommand + `\x60$`),
	regexp.MustCompile(`^\$?\{\{.*\}\}$|^<%=.*%>$`),

	// Paths, which a container may not have mounted, and URLs. Base64 has slashes too, but also capitals.
	regexp.MustCompile(`^(file:|@)?(~|\.\.?|[A-Z]:|/(etc|home|mnt|opt|root|run|srv|tmp|usr|var|Users))/[\w.][\w./ -]*$`),
	regexp.MustCompile(`^(~|\.\.?|[A-Z]:)\\[\w.\\ -]+$`),
	regexp.MustCompile(`^/[a-z._-]{3,}/[a-z\d._/-]+$`),
	regexp.MustCompile(`^[\w./-]*(secrets/[\w./-]+|/[\w.-]*secret(\.\w+)?)$`),
	regexp.MustCompile(`^[a-z]{2,}://[\w./ -]+$`),
}

// otherFormat matches the header of a PEM file, or of a file that Ansible Vault or age has encrypted.
var otherFormat = regexp.MustCompile(`^(-----BEGIN |\$ANSIBLE_VAULT;|age-encryption\.org/)`)

// rotateFirst ends the errors for text that releases before 0.33.0 accepted as a secret.
const rotateFirst = "; if running nodes have this line as their secret, rotate it before you upgrade them"

var (
	errReference = errors.New("a path or an unexpanded variable is not a secret, because anybody can guess it: " +
		"give the secret itself, or name its file with --secret-file" + rotateFirst)
	errOtherFormat = errors.New("the header of a PEM file or an encrypted file is not a secret, because anybody can guess it: " +
		"give the decrypted secret, or make one with \"openssl rand -hex 16\"" + rotateFirst)
)

// isReference reports whether a line is an unexpanded variable or a path.
func isReference(line string) bool {
	text := strings.Trim(visibleText(line), `"'`)
	matches := func(pattern *regexp.Regexp) bool { return pattern.MatchString(text) }
	return slices.ContainsFunc(referencePatterns, matches) || isLocalFile(text)
}

func isLocalFile(path string) bool {
	if len(filepath.VolumeName(path)) > len("C:") { // Windows would look up a secret that begins with // as a host name
		return false
	}
	_, err := os.Stat(path)
	return err == nil
}
