// Package cluster has the commands that show and administer a cluster, such as status, join, leave and config.
package cluster
