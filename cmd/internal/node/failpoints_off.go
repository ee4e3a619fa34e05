//go:build !failpoints

package node

const bootstrapAlone = false
