package httpapi

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strings"

	"pipelinedht/transport/reload"
)

// token is what a client shows, and the rights that it gives.
type token struct {
	name string
	hash [sha256.Size]byte
	// rights has the prefixes of the keys that the client may read and write. For other rights the prefix is
	// empty.
	rights map[right][]string
}

// grants is the content of a file of tokens.
type grants struct {
	tokens map[[8]byte]*token // by the first bytes of their hashes
	names  map[string]*token  // of certificates, by their common names
	// certified has the rights of all clients with a certificate, and all has the rights of all clients. nil
	// means no rights.
	certified, all *token
}

// has reports whether the token gives a right to a key, or to all keys with a prefix.
func (t *token) has(need right, about string) bool {
	if need == anyToken {
		return true
	}
	return slices.ContainsFunc(t.rights[need], func(prefix string) bool { return strings.HasPrefix(about, prefix) })
}

// instead returns the rest of a sentence that says which keys the client may read or write. It returns "" if
// need is another right.
func (t *token) instead(need right, about string) (text string) {
	if need != readKeys && need != writeKeys {
		return ""
	}
	if about == "" {
		text = ", which is for all keys"
	}
	if t.rights[need] == nil {
		return text
	}
	const most = 10
	var all []string
	for _, prefix := range t.rights[need][:min(len(t.rights[need]), most)] {
		all = append(all, need.of(prefix))
	}
	return text + ", and has only " + strings.Join(all, " ")
}

// rightNames has the names of rights in the file of tokens.
var rightNames = map[right]string{readKeys: "read:", writeKeys: "write:", manageMembers: "membership", seeMetrics: "metrics"}

// of returns a right in the form that the file of tokens uses. The prefix is percent-encoded, as in a URL.
func (r right) of(prefix string) string {
	switch r {
	case readKeys, writeKeys:
		return rightNames[r] + escapePrefix(shorten(prefix))
	case anyToken:
		return "a token"
	case noRight:
		return "a permission that no client has"
	}
	return rightNames[r]
}

// escapePrefix percent-encodes a prefix for a URL, but keeps its slashes.
func escapePrefix(prefix string) string {
	return strings.ReplaceAll(url.PathEscape(prefix), "%2F", "/")
}

// parseRight reads a right in the form that the file of tokens uses.
func parseRight(text string) (r right, prefix string, err error) {
	for r, name := range rightNames {
		rest, found := strings.CutPrefix(text, name)
		if !found || rest != "" && r != readKeys && r != writeKeys {
			continue
		}
		if prefix, err = url.PathUnescape(rest); err != nil {
			err = fmt.Errorf("%s: the prefix is not percent-encoded", text)
		}
		return r, prefix, err
	}
	return noRight, "", fmt.Errorf("unknown permission %q: write read:PREFIX, write:PREFIX, membership or metrics; "+
		"read: is for all keys", text)
}

// parseGrants reads a file of tokens. Its valid lines are used even if others have mistakes. before has
// the grants in use, and is nil at the start.
func parseGrants(files []reload.File, before **grants) (*grants, error) {
	g := &grants{tokens: make(map[[8]byte]*token), names: make(map[string]*token)}
	file, number := &files[0], 0
	var faults []error
	for line := range bytes.Lines(file.Text) {
		number++
		mayBeCut := before != nil && !bytes.HasSuffix(line, []byte("\n"))
		// Files that were joined by cat may have a byte-order mark on any line.
		line, _, _ = bytes.Cut(bytes.TrimPrefix(line, []byte("\uFEFF")), []byte("#"))
		fields := strings.Fields(string(line))
		if len(fields) == 0 {
			continue
		}
		t, err := parseToken(fields)
		switch {
		case err != nil:
		case mayBeCut:
			err = g.addUnterminated(t, fields[1], *before)
		default:
			err = g.add(t, fields[1])
		}
		if err != nil && len(faults) < maxFaults {
			faults = append(faults, file.Fault(number, err))
		}
	}
	switch {
	case file.Err != nil:
		return g, file.Fault(0, file.Err)
	case g.isEmpty() && faults == nil:
		return g, file.Fault(0, errors.New(`it has no tokens: "dht token NAME" makes one and prints the line for it`))
	}
	return g, errors.Join(faults...)
}

// maxFaults is how many mistakes of one file are reported at once.
const maxFaults = 10

// isEmpty reports whether no client has any rights.
func (g *grants) isEmpty() bool {
	return len(g.tokens)+len(g.names) == 0 && g.all == nil && g.certified == nil
}

// What stands in place of a token's hash.
const (
	forAll         = "-"
	forCertificate = "certificate"
)

// add adds a line of the file. shown is the line's second field, which says what a client has to show. If two
// lines are about the same clients, neither is used, unless both give the same rights. The reason is that one
// of them may be there to take a right away.
func (g *grants) add(t *token, shown string) error {
	if other := g.sameClients(t, shown); other != nil {
		if !maps.EqualFunc(other.rights, t.rights, slices.Equal) {
			other.rights = nil
		}
		return errors.New("another line is for the same clients")
	}
	switch shown {
	case forAll:
		g.all = t
	case forCertificate:
		g.names[t.name] = t
	default:
		g.tokens[[8]byte(t.hash[:])] = t
	}
	return nil
}

// sameClients returns the line that is about the same clients as t, or nil.
func (g *grants) sameClients(t *token, shown string) *token {
	switch shown {
	case forAll:
		return g.all
	case forCertificate:
		return g.names[t.name]
	}
	return g.tokens[[8]byte(t.hash[:])]
}

var errUnterminated = errors.New("the line may be cut off, so it adds no permissions: end it with a newline")

// addUnterminated adds a last line that has no newline. Its writer may have stopped in the middle, and the
// beginning of "write:users/" is a permission for all keys. So the line grants only what its clients had
// before.
func (g *grants) addUnterminated(t *token, shown string, before *grants) error {
	old := before.sameClients(t, shown)
	if old == nil {
		return errUnterminated
	}
	var fault error
	if t.limitTo(old) {
		fault = errUnterminated
	}
	return cmp.Or(g.add(t, shown), fault)
}

// limitTo removes from t what limit does not grant, and reports whether there was any such thing.
func (t *token) limitTo(limit *token) (narrowed bool) {
	both := make(map[right][]string)
	for r, prefixes := range t.rights {
		for _, prefix := range prefixes {
			if limit.has(r, prefix) {
				both[r] = append(both[r], prefix)
				continue
			}
			narrowed = true
			for _, longer := range limit.rights[r] {
				if strings.HasPrefix(longer, prefix) {
					both[r] = append(both[r], longer)
				}
			}
		}
	}
	t.rights = both
	return narrowed
}

// warnOfEmptyToken logs a line with the hash of the empty string, which a script writes if its variable is
// not set. Access.find never accepts that token. The line is no error, because earlier releases start with it.
func (g *grants) warnOfEmptyToken(logger *slog.Logger, path string) {
	empty := sha256.Sum256(nil)
	if t := g.tokens[[8]byte(empty[:])]; t != nil {
		logger.Warn(`a line of the tokens file has the hash of an empty token, and lets no client in: replace it with "dht token NAME"`,
			"file", path, "name", t.name)
	}
}

func parseToken(fields []string) (*token, error) {
	t := &token{name: fields[0], rights: make(map[right][]string)}
	if err := CheckName(t.name); err != nil {
		return nil, err
	}
	if len(fields) < 3 {
		return nil, errors.New(`write the name, the token's hash and its permissions, as "dht token" prints them`)
	}
	if fields[1] != forAll && fields[1] != forCertificate {
		hash, err := hex.DecodeString(fields[1])
		if err != nil || len(hash) != len(t.hash) {
			return nil, errors.New("the second field is not a SHA-256 hash in hexadecimal")
		}
		copy(t.hash[:], hash)
	}
	for _, field := range fields[2:] {
		r, prefix, err := parseRight(field)
		if err != nil {
			return nil, err
		}
		t.rights[r] = append(t.rights[r], prefix)
	}
	return t, nil
}

// NewToken makes a token, and the line for it in the file of tokens. Without rights, the token gets all of
// them. NewToken parses the line before it returns it, to make sure that the line gives exactly the rights
// that were asked for.
func NewToken(name string, rights []string) (text, line string, err error) {
	if len(rights) == 0 {
		rights = []string{"read:", "write:", "membership", "metrics"}
	}
	text = rand.Text() // 130 bits
	hash := sha256.Sum256([]byte(text))
	wanted, err := parseToken(append([]string{name, hex.EncodeToString(hash[:])}, rights...))
	if err != nil {
		return "", "", err
	}
	line = name + " " + hex.EncodeToString(hash[:])
	for _, asked := range rights {
		r, prefix, _ := parseRight(asked)
		// Escaped, because "#" would begin a comment, and a blank another right.
		line += " " + rightNames[r] + escapePrefix(prefix)
	}
	read, err := parseGrants([]reload.File{{Path: "this line", Text: []byte(line)}}, nil)
	if got := read.tokens[[8]byte(hash[:])]; err != nil || !reflect.DeepEqual(got, wanted) {
		return "", "", fmt.Errorf("the name %q would not be read as it is written: a name has no '#'", name)
	}
	return text, line, nil
}
