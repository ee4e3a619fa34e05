package transport

import (
	"errors"
	"slices"
	"strings"

	"pipelinedht/transport/reload"
)

var errCutSecret = errors.New("the line is only the beginning of a former secret, so that secret still counts: " +
	"complete the line, or end it with a newline")

// secretFile reads the versions of one file of secrets. It guards against a file that is read in mid-write:
// the beginning of a secret would be accepted as a weaker secret, and would cut the node off from its peers.
//
// A secret needs no newline after it, so a cut is noticed only in a secret that the file had before.
type secretFile struct {
	former []string // the secrets in use
}

// parse is a reload.Parser.
func (s *secretFile) parse(files []reload.File, before **nodeKeys) (*nodeKeys, error) {
	file := files[0]
	lines := strings.Split(string(file.Text), "\n")
	last := strings.TrimSpace(lines[len(lines)-1]) // empty if the file ends with a newline
	var cut error
	if last != "" && !slices.Contains(s.former, last) {
		if i := slices.IndexFunc(s.former, func(secret string) bool { return strings.HasPrefix(secret, last) }); i >= 0 {
			lines[len(lines)-1] = s.former[i]
			file.Text, cut = []byte(strings.Join(lines, "\n")), file.Fault(len(lines), errCutSecret)
		}
	}
	keys, err := secretKeys([]reload.File{file}, before)
	if before == nil || keys != *before { // otherwise the file has no usable secret, and the former ones stay
		s.former = nil
		for _, line := range lines {
			s.former = append(s.former, strings.TrimSpace(line))
		}
	}
	return keys, errors.Join(cut, err)
}
