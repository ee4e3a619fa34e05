package transport

import (
	"crypto/tls"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// Releases before partition.CommentLevel take each line of the file for a secret, even "# Ansible managed". A cluster
// may run on such a line, with different secrets below it. So a file with comments has two readings:
//
//	strict   the comments are ignored
//	legacy   the first line is presented, and all are accepted
//
// Only the node's own state chooses between them (Credentials.AcceptComments). A peer can ask for the strict reading of
// one connection, and never for the legacy one. That lets the nodes of a cluster switch one by one:
//
//   - A strict node that dials offers strictProtocol. A legacy node then presents its secret instead of its comment.
//   - A legacy node that dials and is shown a secret presents that same one.
//
// A file that has nothing but comments has only the legacy reading.

// strictProtocol is offered by ALPN beside nodeProtocol. It is only a signal, and is never negotiated.
const strictProtocol = nodeProtocol + "-strict"

// CommentRemedy says how to take a cluster off a comment. It works with every release, and needs no restart.
const CommentRemedy = "finish each step on all nodes before the next: put the same secret below the comment, " +
	"move it to the first line, and delete the comment"

// ErrComment is the refusal of a peer that presents a comment of this node's file.
var ErrComment = refuse(http.StatusUnauthorized, "that node uses a comment in the secret file as its secret, "+
	"which anybody can guess; %s", CommentRemedy)

var (
	// plainWords matches a ruler, or words without spaces, such as #managed-by-puppet.
	plainWords = regexp.MustCompile(`^[\pL#*=_./:-]+$`)
	// encodingBytes removes byte-order marks, and the zeros of UTF-16.
	encodingBytes = strings.NewReplacer(byteOrderMark, "", "\xff\xfe", "", "\xfe\xff", "", "\x00", "")
	// commentStart matches what starts a comment in this or another kind of file.
	commentStart = regexp.MustCompile(`^(#|(;+|//|--)\s)`)
)

// isComment reports whether a line is a comment. A generated password may begin with # too. It must stay a secret
// beside other lines, or a rotation from or to it would split the cluster.
func isComment(line string) bool {
	text := visibleText(line)
	mayBeGenerated := len(line) >= minSecretLen && !strings.ContainsAny(text, " \t") && !plainWords.MatchString(text)
	return strings.HasPrefix(text, "#") && !mayBeGenerated
}

func visibleText(line string) string { return strings.TrimSpace(encodingBytes.Replace(line)) }

// Comments describes the comments in a node's secrets. Line numbers are 0 where there is no such line.
type Comments struct {
	Path      string
	Line      int  // of the first comment that is long enough to be taken for a secret
	Only      bool // there is no other line
	Ambiguous int  // the first line that counts as a secret beside others, but may be meant as a comment
}

func describeComments(path string, comments, secrets []secretLine) Comments {
	c := Comments{Path: path, Only: len(secrets) == 0}
	if len(comments) > 0 {
		c.Line = comments[0].number
	}

	isAmbiguous := func(l secretLine) bool { return commentStart.MatchString(visibleText(l.text)) }
	if i := slices.IndexFunc(secrets, isAmbiguous); i >= 0 && len(secrets) > 1 {
		c.Ambiguous = secrets[i].number
	}
	return c
}

// legacyState is what Credentials keep about the legacy reading.
type legacyState struct {
	accepted    atomic.Bool
	lastRefusal atomic.Pointer[time.Time] // with ErrComment
	unproved    atomic.Pointer[time.Time] // the last call of a legacy node; nil once one has proved a secret
}

// awaitProof suspects a legacy caller of running on a comment until its handshake succeeds. If it has another secret
// below the comment, it refuses this node first, and never shows its own key. That refusal may also come only after the
// second for which an empty node listens for its cluster.
func (l *legacyState) awaitProof(config *tls.Config) {
	l.unproved.Store(new(time.Now()))
	verify := config.VerifyConnection
	config.VerifyConnection = func(s tls.ConnectionState) error {
		err := verify(s)
		if err == nil {
			l.unproved.Store(nil)
		}
		return err
	}
}

// Comments returns the comments that the secrets have now.
func (c *Credentials) Comments() Comments {
	if c == nil {
		return Comments{}
	}
	return c.keys.Current().comments
}

// AcceptComments sets whether comments count as secrets, which at first they do not. When they stop counting, the
// connections that were made with one are closed.
func (c *Credentials) AcceptComments(accept bool) {
	if c != nil {
		c.legacy.accepted.Store(accept)
	}
}

// AcceptsComments returns what AcceptComments has set.
func (c *Credentials) AcceptsComments() bool { return c != nil && c.legacy.accepted.Load() }

// HasRefusedComment reports whether a peer was refused with ErrComment within that time, or probably would have been.
func (c *Credentials) HasRefusedComment(within time.Duration) bool {
	if c == nil {
		return false
	}
	isRecent := func(at *time.Time) bool { return at != nil && time.Since(*at) < within }
	return isRecent(c.legacy.lastRefusal.Load()) || isRecent(c.legacy.unproved.Load())
}

// reading returns the reading of keys that is in effect.
func (c *Credentials) reading(keys *nodeKeys) *nodeKeys {
	if keys.legacy != nil && c.AcceptsComments() {
		return keys.legacy
	}
	return keys
}

// certificateFor returns what a dialling node presents to a peer that it has verified.
func (k *nodeKeys) certificateFor(peer tls.ConnectionState) *tls.Certificate {
	if shown := findKey(k.uncommented, peer.PeerCertificates); shown != nil {
		return shown
	}
	return &k.own
}
