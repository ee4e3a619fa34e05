//go:build !failpoints

package transport

const admitCopies = false
