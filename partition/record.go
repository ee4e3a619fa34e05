package partition

// Record is the state of one key: a value, or the tombstone of a deleted key.
//
// To add a field, change all functions whose comment says "Carries all fields of partition.Record".
// ARCHITECTURE.md lists them.
type Record struct {
	Stamp     Stamp
	Tombstone bool
	Expires   Time // when the value ends; 0: never
	Value     []byte
	// LeftOut is the length of the value in bytes if the value was left out; 0: Value has the value. Large
	// values are left out because their readers must reserve memory first.
	LeftOut int
}

// KeyState is a key with its record; Found is false if the key has none.
type KeyState struct {
	Key   []byte
	Found bool
	Record
}

// Origin says which cluster a node's own copies came from when it joined another one, and the highest stamp
// that they had there. Records with later stamps were written by the node alone.
type Origin struct {
	Cluster ClusterID
	Stamp   Stamp
}
