package cli

import (
	"path/filepath"
	"strings"
)

// RepositoryName returns what a cluster calls the repository of a backup. It has no host, because a pod gets a new one
// with each start.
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
