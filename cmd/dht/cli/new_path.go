package cli

import (
	"fmt"
	"regexp"
	"strings"
)

// shellSyntax matches the start of a path that was meant for a shell, but has not passed through one: ~/data, $HOME/data,
// or "/data" with its quotes. That happens in an environment file, in quotes, and in --flag=~/data.
var shellSyntax = regexp.MustCompile(`^(~[\w.-]*/|~$|\$[{A-Za-z]|["'])`)

// CheckNewPath returns an error if creating the directory path would put data where the user does not expect them,
// such as in a folder named ~ below the working directory. It accepts any path that exists.
func CheckNewPath(path string) error {
	switch {
	case exists(path):
	case shellSyntax.MatchString(path):
		return fmt.Errorf("%q does not exist, and no shell has expanded it: write the full path, without ~, variables or quotes", path)
	case strings.TrimSpace(path) != path:
		return fmt.Errorf("%q does not exist, and starts or ends with white space: remove that, or create the directory", path)
	}
	return nil
}
