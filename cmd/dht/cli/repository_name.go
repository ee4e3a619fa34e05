package cli

import (
	"path/filepath"
	"strings"
)

// RepositoryName returns the name under which the cluster tracks a backup repository. The name omits the local host
// name, because a pod's host name changes with each start.
func RepositoryName(location string) string {
	if strings.HasPrefix(location, "s3://") {
		return strings.TrimRight(location, "/")
	}
	path, err := filepath.Abs(location)
	if err != nil {
		return location
	}
	return path
}
