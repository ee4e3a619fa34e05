//go:build failpoints

package storage

// EnabledFailpoint is empty if there is none. Tests set it before anything runs.
var EnabledFailpoint Failpoint

func (f Failpoint) isEnabled() bool { return EnabledFailpoint == f }
