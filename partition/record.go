package partition

// Record is the state of one key: a value, or the tombstone of a deleted key.
//
// CONTRIBUTING.md says how to add a field. The roundtrip_test.go files fail for each codec that drops it.
type Record struct {
	Timestamp Timestamp
	Tombstone bool
	Expires   Time // 0 means no expiry
	Value     []byte
	// LeftOut is the value's length in bytes if Value omits it, else 0. Large values are omitted because a reader
	// must reserve memory first.
	LeftOut int
}

// KeyState is a key with its record; Found is false if the key has none.
type KeyState struct {
	Key   []byte
	Found bool
	Record
}

// Origin describes the data that a node brings when it joins a cluster: the node's previous cluster, and its highest
// timestamp there. Records with later timestamps were written while the node was standalone.
type Origin struct {
	Cluster   ClusterID
	Timestamp Timestamp
}
