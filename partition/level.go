package partition

// Level is a feature level. A release has a new level if its nodes write something that an earlier release
// cannot read. This can be in messages, on disk or in the Raft log.
//
// Nodes of two releases can be in one cluster, because no node writes anything newer than Map.Level. For
// example, level 2 adds a field to records. A node writes the field only when Map.Level is 2. All later
// releases must also read records without the field.
type Level int

// NewestLevel is the level of this release.
const NewestLevel Level = 4

// AddLevel is the level from which on there are OpAdd and Op.KeepEnd. Log records have sums from then on.
const AddLevel Level = 2

// ZoneLevel is the level from which on the map knows the zones of its peers.
const ZoneLevel Level = 3

// SpreadLevel is the level from which on an in-sync set keeps two failure domains, and a partition whose
// in-sync replicas are given up continues from an older replica (Row.Former).
const SpreadLevel Level = 4

// CapacityLevel is the level from which on peers have weights and replica limits, settings can be changed, and
// a leave can be cancelled.
const CapacityLevel Level = 4
