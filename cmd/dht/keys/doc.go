// Package keys has the commands that read and write keys: get, put, add, expire, del, keys, count, du, atomic and watch.
package keys
